//! Holds that wait until replicas have acknowledged them.
//!
//! Redis's `WAIT` covers only the writes of its own connection, and blocks that connection. So each combination of
//! server and options has a dedicated connection. `ops/replicate.rs` renews the waiting holds on it, to have a write to
//! acknowledge, and they share one `WAIT`.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::hold_state::HoldState;
use crate::backend::{Address, Failure, Router};
use crate::mutex::Mutex;
use crate::options::Replicas;

#[derive(Default)]
pub(crate) struct Replication(Mutex<HashMap<(Address, Replicas), Arc<ReplicaWaiters>>>);

impl Replication {
    pub(crate) fn at(
        &self,
        server: Address,
        wanted: Replicas,
        router: impl FnOnce() -> Router,
    ) -> Arc<ReplicaWaiters> {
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

/// The holds that wait at one server, for the same number of replicas and with the same timeout.
pub(crate) struct ReplicaWaiters {
    pub(crate) server: Address,
    pub(crate) wanted: Replicas,
    pub(crate) router: Router,
    /// The task that holds this mutex sends the calls for all waiting holds.
    pub(crate) send_lock: tokio::sync::Mutex<()>,
    pub(crate) waiting: Mutex<Vec<ReplicationRequest>>,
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

impl ReplicaWaiters {
    /// Takes all requests whose callers still wait. One `WAIT` serves all of them.
    pub(crate) fn take_waiting(&self) -> Vec<ReplicationRequest> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().filter(|request| !request.reply.is_closed()).collect()
    }
}
