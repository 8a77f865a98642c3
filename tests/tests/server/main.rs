//! Tests that need a real server, a real process or a real runtime. Everything else runs in simulated time, in
//! `tests/simulated`.
//!
//! All tests run in one process at the same time, so they must not change any global state.

mod admission;
mod basics;
mod blocked;
mod cancelled_work;
mod causes;
mod configuration;
mod connections;
mod durability;
mod environment;
mod events;
mod forks;
mod input;
mod job_queue;
mod jobs;
mod metrics;
mod preflight;
mod processes;
mod replicas;
mod rights;
mod rollout;
mod runtimes;
mod scenarios;
mod several_masters;
mod stalled_log;
mod tls;
mod tools;
mod unheard;
mod writable_replicas;

use leasehold::{Session, SessionBuilder};
use leasehold_tests::units::{MS, SECOND};

/// A session that checks its queues more often, which makes tests faster.
fn quick_session(url: &str) -> SessionBuilder {
    let builder = Session::builder(url).expect("a URL");
    builder.connect_timeout(5 * SECOND).check_every(300 * MS).waiter_deadline(SECOND)
}
