//! The only layer that talks to Redis: calls go in as values, replies and failures come out as values.
//!
//! From the top down:
//! - `router` sends each call to the master that has its key, and `subscription` receives the grants that masters
//!   publish.
//! - `topology` knows the masters: the only server, the one that sentinels name, or the nodes of a cluster (`slots`).
//!   It also keeps what the session has learned about their `abilities`, their `health`, and how its `opening` went.
//!   It asks its `sources` for the masters, recognises its cluster by a `roster`, and gives new masters a `grace` period.
//! - `node` sends calls to one server over its `connections`, of which each runtime has its own. Acquires and releases
//!   keep their order, and travel together if they are made at the same time (`batcher`): they wait in a `queue`,
//!   leave as a `batch`, and are answered in a `yield_to_ready_tasks`. `script` sends them. A `delegate` may make them for others. A connection is replaced if one of the
//!   runtime's `threads` holds it up.
//! - `connect` opens a connection to an `endpoint`, whose `credentials` may rotate. `commands` is a connection or a pool
//!   that the user has opened. A new connection may have to prove its server's `identity`.
//! - `failure` says what an error means for the caller, `tls` what the client library does not say, `address` where a
//!   server is.

mod abilities;
mod address;
mod batching;
mod commands;
mod connect;
mod connections;
#[cfg(feature = "token-based-authentication")]
mod credentials;
mod diagnosis;
mod endpoint;
mod failure;
mod grace;
mod health;
mod identity;
mod node;
mod opening;
mod resend;
mod roster;
mod router;
mod script;
mod slots;
mod sources;
mod subscription;
mod tls;
mod topology;

pub(crate) use address::Address;
pub use commands::Commands;
pub(crate) use connect::Timeouts;
#[cfg(feature = "token-based-authentication")]
pub(crate) use credentials::Credentials;
pub(crate) use failure::{Failure, ReplyFuture};
pub(crate) use grace::Grace;
pub(crate) use health::{MAX_HEALTHY_LATENCY, ServerHealth};
pub(crate) use router::{Router, key_of, twice};
pub(crate) use script::Step;
pub(crate) use subscription::{Subscription, SubscriptionEvent};
pub(crate) use topology::Topology;
