//! Real servers, a fault proxy and other helpers for the tests of leasehold.
//!
//! - [`scenarios`]: tests that run over every kind of lock, in simulated time and on a real server.
//! - [`Server`]: a Redis server for one test. It can be frozen, killed and restarted, its clock can be shifted
//!   ([`ServerClock`]), and it can use TLS ([`Authority`]).
//! - [`ClosedPort`]: the address of a server that cannot be reached.
//! - [`topology`]: a cluster, and a master with replicas and sentinels.
//! - [`FaultProxy`]: a proxy between a client and a server that delays, loses or breaks chosen commands and replies.
//! - [`fake`]: an address whose server can be exchanged.
//! - [`Worker`]: a process that holds a lock. It can be killed and frozen.
//! - [`scene`]: sessions and mutexes for tests, and what they leave on the server.
//! - [`session_lock`]: locks of any kind in an existing session.
//! - [`verbs`]: calls every method of every primitive, and records which calls were refused.
//! - [`acl`]: Redis users with the documented rights, or fewer.
//! - [`refused`]: code that must not compile.
//! - [`markdown`]: the code blocks of the documentation.
//! - [`observe`]: monitors commands, keys and connections of a server, and measures time.
//! - [`history`]: checks that holds did not overlap and that their tokens grew.
//! - [`units`]: `MS`, `SECOND` and so on.
//! - [`eventually`]: waits until a condition holds. Tests use it instead of sleeping.
//! - [`rounds`]: how often a long loop runs, with and without `scripts/test --soak`.
//!
//! `tests/README.md` explains how the tests are organised, and `tests/PROMISES.md` lists those of the safety promises.

#![expect(clippy::missing_panics_doc, reason = "a helper that fails also fails the test")]

pub mod acl;
mod clock_shim;
pub mod fake;
mod file_limit;
pub mod history;
pub mod job_queue;
pub mod markdown;
pub mod observe;
pub mod order;
mod poll;
pub mod proxy;
pub mod refused;
pub mod scenarios;
pub mod scene;
mod server;
pub mod session_lock;
mod soak;
pub mod topology;
pub mod units;
pub mod verbs;
mod worker;

pub use clock_shim::ServerClock;
pub use poll::eventually;
pub use proxy::{FaultProxy, Pick};
pub use server::{Authority, ClosedPort, CommandCalls, Server, ServerBuilder, free_port};
pub use soak::{is_quick, is_soak, rounds};
pub use worker::Worker;

/// Runs the examples of the main README as doc tests. The README belongs to no other package.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
pub struct Readme;
