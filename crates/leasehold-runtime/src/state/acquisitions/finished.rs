//! The waiters whose release or cancellation Redis has confirmed lately.
//!
//! A failover can lose the write that ended a waiter. The new master then grants that waiter the lock, which stays idle
//! until the grant's short lease ends. So the session remembers such waiters, and gives their grants back at once.
//!
//! I1: an acquisition that the session no longer tracks may be a detached hold, and a waiter that is leaving may yet
//! keep its grant. Only a confirmed end proves that no caller relies on the grant.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{Call, Terms};
use rustc_hash::FxHashMap;
use uuid::Uuid;

use crate::clock::Moment;
use crate::plan::{Plan, Spec};

const MAX_WAITERS: usize = 4096;

/// Redis grants nothing to a waiter after its deadline, which is 10 seconds by default.
const MAX_AGE: Duration = Duration::from_secs(30);

/// The data needed to cancel a grant. A whole [`Plan`] would keep the waiter's [`Position`](crate::Position) open.
pub(crate) struct FinishedWaiter {
    spec: Arc<Spec>,
    id: Vec<u8>,
    /// The server's time of the last grant that a message has announced.
    pushed_us: Option<u64>,
}

impl FinishedWaiter {
    pub(super) fn new(plan: &Plan, pushed_us: Option<u64>) -> Self {
        Self { spec: plan.spec.clone(), id: plan.acquisition.id.clone(), pushed_us }
    }

    /// Ends a grant that nobody has held, so `hold_at_least` does not apply.
    pub(crate) fn cancel(&self, terms: Terms) -> Call {
        self.spec.verbs.release(self.spec.keys(), &self.id, false, 0, terms)
    }
}

#[derive(Default)]
pub(super) struct Finished {
    waiters: FxHashMap<Uuid, FinishedWaiter>,
    /// When each was added, the oldest first.
    added: VecDeque<(Moment, Uuid)>,
}

impl Finished {
    pub(super) fn add(&mut self, uuid: Uuid, waiter: FinishedWaiter, at: Moment) {
        self.waiters.insert(uuid, waiter);
        self.added.push_back((at, uuid));
        self.evict(at);
    }

    /// Removes a waiter that was granted the lock at `granted_us`, unless the message is a duplicate: in a cluster, a
    /// message arrives once from each master.
    pub(super) fn take(
        &mut self,
        uuid: Uuid,
        granted_us: u64,
        at: Moment,
    ) -> Option<FinishedWaiter> {
        self.evict(at);
        if self.waiters.get(&uuid)?.pushed_us == Some(granted_us) {
            return None;
        }
        self.waiters.remove(&uuid)
    }

    fn evict(&mut self, at: Moment) {
        while let Some(&(added, uuid)) = self.added.front()
            && (self.added.len() > MAX_WAITERS || at.since(added) > MAX_AGE)
        {
            self.added.pop_front();
            self.waiters.remove(&uuid);
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_lua::mutex::VERBS;

    use super::*;
    use crate::options::LockOptions;

    #[test]
    fn memory_is_bounded_in_number_and_time() {
        let spec = Arc::new(Spec::new(&VERBS, b"", "lock".into(), LockOptions::default()).unwrap());
        let mut finished = Finished::default();
        for number in (0..).take(MAX_WAITERS + 1) {
            let waiter = FinishedWaiter { spec: spec.clone(), id: Vec::new(), pushed_us: None };
            finished.add(Uuid::from_u128(number), waiter, Moment::FIRST);
        }
        let mut knows = |number, age| {
            finished.take(Uuid::from_u128(number), 1, Moment::FIRST.plus(age)).is_some()
        };
        assert!(!knows(0, Duration::ZERO));
        assert!(knows(1, MAX_AGE));
        assert!(!knows(2, MAX_AGE * 2));
        assert!(finished.waiters.is_empty());
    }
}
