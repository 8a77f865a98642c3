//! Passing permits: a process passes a permit from one request to the next, without a call to Redis.
//!
//! Equal requests wait in a local queue, which belongs to a [`Pool`]. Tasks on the session's thread *ask* Redis for
//! ordinary permits, and each permit serves one request at a time. So the limit is as exact as that of a plain semaphore.
//!
//! 1. A permit is passed on only during its *turn*, which includes the ask's wait in Redis. So one turn after a waiter has
//!    joined the queue there, each permit and each ask ahead of it serves at most one more request.
//! 2. Once Redis has queued an ask, a pool sends only one at a time. That puts it behind plain processes, which have a place
//!    for each waiter. But it can't tell those from other pools, and pools that outbid each other would spend every turn in
//!    the queue. Asks belong to no request, so a request that gives up has nothing to cancel.
//! 3. A permit that nobody wants stays for a tenth of a turn, but only if Redis had permits to spare.
//! 4. Whatever a pool cannot serve takes the *plain path*: the request calls Redis itself.
//!
//! Between two requests, a permit is a hold without a guard. So a drain takes it back, and its loss alarms nobody.
//!
//! This file finds a request's pool. `pool` is the requests' side of it, `ask` the side of Redis, and `state` has the
//! rules without I/O. `timeout` explains why a request got no permit.

mod ask;
mod pool;
mod state;
mod timeout;

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use leasehold_lua::Share;

pub(crate) use self::pool::Pool;
pub(crate) use self::state::PooledPermit;
use self::timeout::InspectionBudget;
use super::retry::check_runtime;
use crate::handle::SessionHandle;
use crate::options::LockOptions;
use crate::plan::Spec;
use crate::sync::Mutex;

/// Requests that would need another pool take the plain path. That bounds the memory, and also the work of the session's
/// thread, which has to renew leases too.
const MAX_POOLS: usize = 4096;

/// The pools of a session. Each lasts only while it has a request, an ask or a permit.
#[derive(Default)]
pub(crate) struct PermitPools {
    by_key: Mutex<HashMap<Key, Weak<Pool>>>,
    inspections: InspectionBudget,
}

/// The pool for requests of this spec; `None` if they take the plain path.
pub(crate) fn pool_of(
    session: &SessionHandle,
    spec: &Arc<Spec>,
    turn: Duration,
) -> Option<Arc<Pool>> {
    if turn.is_zero() || !may_share(spec) || check_runtime().is_err() {
        return None;
    }
    // The turn ends before the first renewal is due, so every request begins with most of a lease.
    let turn = turn.min(session.core.settings.turn(&spec.options) / 4);
    let key = Key { spec: spec.clone(), turn };
    let mut pools = session.core.permit_pools.by_key.lock();
    if let Some(pool) = pools.get(&key).and_then(Weak::upgrade) {
        return Some(pool);
    }
    if pools.len() >= MAX_POOLS {
        return None;
    }
    let pool = Arc::new(Pool::new(session, &key));
    pools.insert(key, Arc::downgrade(&pool));
    Some(pool)
}

impl PermitPools {
    /// Forgets a pool that has ended, unless a new one has taken its key.
    fn remove(&self, key: &Key) {
        let mut pools = self.by_key.lock();
        if pools.get(key).is_some_and(|pool| pool.strong_count() == 0) {
            pools.remove(key);
        }
    }
}

/// Whether one permit may serve several such requests. The options are listed in full, so that a new one forces a decision.
fn may_share(spec: &Spec) -> bool {
    let LockOptions {
        // These count from each grant, or can refuse each single request.
        renewed,
        hold_at_least,
        max_waiters,
        replicas,
        // These are part of the key.
        lease: _,
        hold_at_most: _,
        class: _,
        given: _,
        // These may differ between the requests of a pool.
        max_wait: _,
        label: _,
        // Only a fair lock has these.
        absence: _,
        keep_turn: _,
    } = &spec.options;
    let is_permit = matches!(spec.share(), Share::Weight(_));
    is_permit && *renewed && hold_at_least.is_zero() && max_waiters.is_none() && replicas.is_none()
}

/// Requests with equal keys share a pool.
#[derive(Clone)]
struct Key {
    spec: Arc<Spec>,
    turn: Duration,
}

impl Key {
    fn parts(&self) -> impl Eq + Hash {
        (self.spec.key(), self.turn, self.spec.terms_of_grant())
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.parts().hash(state);
    }
}
