//! The only layer that talks to Redis: calls go in as values, replies and failures come out as values.
//!
//! From the top down:
//! - `router` sends each call (a request to run a script) to the master of its key. `subscription` receives the
//!   messages that scripts publish.
//! - `topology` tracks the masters: a single server, the master that sentinels name, or the nodes of a cluster
//!   (`slots`). It also holds the rest of what the session knows about its servers:
//!   - `sources`: which nodes to ask for the masters,
//!   - `sentinels`: which sentinels vote on the master,
//!   - `roster`: which nodes belong to the cluster,
//!   - `abilities`: which features a server lacks,
//!   - `health`: whether a server replies,
//!   - `incarnation` and `shards`: whether a master is new, and may grant locks yet,
//!   - `moved_slots`: which slots have just changed their master,
//!   - `opening`: whether the startup checks have passed.
//! - `node` sends calls to one server, over one of its `connections` per tokio runtime. `batching` orders and combines
//!   concurrent acquires and releases, `script` encodes calls, and `resend` lists the calls that may be resent early.
//!   A `connection_id` shows that a connection was replaced, and a `spare` carries renewals until then.
//! - `connect` opens a connection to an `endpoint`, which has an `address` and may have rotating `credentials`.
//!   `resolver` looks up its host name, and `identity` checks that the expected server has answered.
//!   `slow_handshakes` extends the timeout of TLS handshakes that keep timing out.
//! - `greeting` asks a new connection for its master's role and incarnation, and `screening` lets calls pass accordingly.
//! - `info` reads `INFO`, `usage` judges its statistics, and `node_list` reads `CLUSTER NODES` for operators.
//! - `failure` classifies errors. `tls` and `diagnosis` find the causes that redis-rs does not report.

mod abilities;
mod address;
mod backlog;
mod batching;
mod connect;
mod connection_id;
mod connections;
mod cork;
#[cfg(feature = "token-based-authentication")]
mod credentials;
mod diagnosis;
mod endpoint;
mod failure;
mod greeting;
mod health;
mod identity;
mod incarnation;
mod info;
mod moved_slots;
mod node;
mod node_list;
mod opening;
mod resend;
mod resolver;
mod restart;
mod roster;
mod router;
mod saturation;
mod screening;
mod script;
mod sentinels;
mod shards;
mod slots;
mod slow_handshakes;
mod sources;
mod spare;
mod subscription;
mod tls;
mod topology;
mod usage;

pub(crate) use address::Address;
pub(crate) use connect::Timeouts;
pub(crate) use connection_id::ConnectionId;
#[cfg(feature = "token-based-authentication")]
pub(crate) use credentials::Credentials;
pub(crate) use failure::{Failure, ReplyFuture};
pub(crate) use health::{MAX_HEALTHY_LATENCY, ServerHealth};
pub(crate) use incarnation::{Arrival, Incarnation, Phase};
pub(crate) use info::{Eviction, Info, REPLICATION, check_same_history, read_time};
pub(crate) use moved_slots::MovedSlots;
pub use node_list::{NodeList, OpenSlot};
pub(crate) use router::{Router, key_of, twice};
pub(crate) use saturation::{DelayCause, MAX_HARMLESS_DELAY, Pace};
pub(crate) use script::Step;
pub(crate) use shards::Shards;
pub(crate) use slots::{CLUSTER_SLOTS, claims_slot, count_masters, has_unnamed_node};
pub(crate) use subscription::{Subscription, SubscriptionEvent};
pub(crate) use topology::Topology;
pub(crate) use usage::{SPACING, Usage};
