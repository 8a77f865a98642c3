//! Holds, and calls of job queues, that wait until replicas have acknowledged them.
//!
//! Redis's `WAIT` covers only the writes of its own connection, and blocks that connection. So each combination of
//! server and options has a dedicated connection. `ops/replicate_holds.rs` renews the waiting holds on it, to have a write to
//! acknowledge, and they share one `WAIT`. `ops/replicate_calls.rs` does the same with calls, on other connections.

use std::collections::HashMap;
use std::sync::Arc;

use leasehold_lua::{Call, Reply};
use tokio::sync::oneshot;

use super::hold_state::HoldState;
use crate::backend::{Address, Failure, Router};
use crate::clock::Moment;
use crate::options::Replicas;
use crate::sync::Mutex;

/// Requests of the type `R`, by server and options.
pub(crate) struct Replication<R>(Mutex<WaitersByServer<R>>);

type WaitersByServer<R> = HashMap<(Address, Replicas), Arc<ReplicaWaiters<R>>>;

impl<R> Default for Replication<R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R> Replication<R> {
    pub(crate) fn at(
        &self,
        server: Address,
        wanted: Replicas,
        router: impl FnOnce() -> Router,
    ) -> Arc<ReplicaWaiters<R>> {
        let mut all = self.0.lock();
        let made = |key: &(Address, Replicas)| {
            let server = key.0.clone();
            let waiting = Mutex::default();
            let send_lock = tokio::sync::Mutex::default();
            Arc::new(ReplicaWaiters { server, wanted, router: router(), send_lock, waiting })
        };
        all.entry((server, wanted)).or_insert_with_key(made).clone()
    }
}

/// The requests that wait at one server, for the same number of replicas and with the same timeout.
pub(crate) struct ReplicaWaiters<R> {
    pub(crate) server: Address,
    pub(crate) wanted: Replicas,
    pub(crate) router: Router,
    /// The task that holds this mutex sends the calls for all waiting requests.
    pub(crate) send_lock: tokio::sync::Mutex<()>,
    pub(crate) waiting: Mutex<Vec<R>>,
}

pub(crate) struct ReplicationRequest {
    pub(crate) state: Arc<HoldState>,
    /// The renewal has to ask for more than this, or it would write nothing.
    pub(crate) left_ms: u64,
    pub(crate) reply: oneshot::Sender<Result<Acknowledged, Failure>>,
}

pub(crate) enum Acknowledged {
    /// Acknowledged by this many replicas.
    By(u64),
    /// The server does not have the hold any more.
    Lost,
    /// The hold had this much left, which is more than its lease, so there was no write to acknowledge.
    Unchanged { left_ms: u64 },
}

/// A call of a job queue.
pub(crate) struct CallRequest {
    pub(crate) call: Arc<Call>,
    /// The server has forgotten the script.
    pub(crate) needs_source: bool,
    /// The call must not be sent later, even if its caller is not polled.
    pub(crate) until: Moment,
    pub(crate) reply: oneshot::Sender<CallOutcome>,
}

/// The reply to a call, and whether enough replicas have the state that it came from.
pub(crate) type CallOutcome = Result<(Reply, Result<(), Failure>), Failure>;

impl<R> ReplicaWaiters<R> {
    /// Takes all requests. One `WAIT` serves all of them.
    pub(crate) fn take_waiting(&self) -> Vec<R> {
        std::mem::take(&mut *self.waiting.lock())
    }
}
