//! Routine checks give way to the calls that end waits, such as releases.
//!
//! Thousands of busy names need thousands of checks a second. If those delayed the releases, the waits would grow and need
//! even more checks. So while a nearby server has a backlog (`backend/backlog.rs`), the worker skips checks for as long as the
//! waiters' heartbeat allows. It only sets their timers again, so no queue of checks builds up.
//!
//! That applies only to *routine* checks, which are unlikely to find anything. A check with a cause, such as a reminder, a
//! failure or a new subscription, is always sent. So are the checks of a waiter that knows that it is first, because it watches
//! for the end of a lease or pause (I25). With short holds, few waiters of a busy lock ever learn that they are first.
//! The tables of waiters record the causes. The poll of a latch counts as a check here.

use std::sync::Arc;
use std::time::Duration;

use super::grants::Grants;
use crate::clock::{Moment, jittered, now};
use crate::plan::Plan;

/// A session that waits for at most this many locks, as for roles and periodic jobs, checks all of them on time. Topics
/// count separately. With a higher number, 64 sessions on 500 busy names begin to collapse.
const MAX_NAMES_ALWAYS_CHECKED: usize = 48;

/// A check stops giving way once a waiter has gone unchecked for this long.
const MAX_UNCHECKED: Duration = Duration::from_secs(6);

/// It also stops this long before a waiter's deadline, which leaves time for two attempts. A share of the deadline would not
/// do, because a short deadline makes no reply faster.
const MIN_HEARTBEAT_MARGIN: Duration = Duration::from_secs(4);

/// Users choose such a short lease for a quick take-over.
const MAX_SHORT_LEASE: Duration = Duration::from_secs(2);

/// The poll of a topic that expires this soon doesn't give way. Otherwise a latch could open and then expire unnoticed.
pub(super) const EXPIRY_LOOKAHEAD_MS: u64 = 10_000;

/// Decides whether the check of these waiters gives way. If so, returns when to decide again.
pub(super) fn postpone_check(grants: &Grants, key: &[u8], plans: &[Arc<Plan>]) -> Option<Moment> {
    let acquisitions = &grants.core.acquisitions;
    let has_few = acquisitions.count_awaited_locks() <= MAX_NAMES_ALWAYS_CHECKED;
    if has_few || plans.iter().any(|plan| expects_expiry(plan)) {
        return None;
    }
    postpone(grants, key, acquisitions.oldest_confirmation(plans)?)
}

/// The same for the poll of a topic.
pub(super) fn postpone_poll(grants: &Grants, key: &[u8]) -> Option<Moment> {
    let topics = &grants.core.topics;
    if topics.count_awaited() <= MAX_NAMES_ALWAYS_CHECKED {
        return None;
    }
    postpone(grants, key, topics.last_confirmation(key)?)
}

fn postpone(grants: &Grants, key: &[u8], confirmed: Moment) -> Option<Moment> {
    let core = &grants.core;
    let max_age =
        core.settings.waiter_deadline.saturating_sub(MIN_HEARTBEAT_MARGIN).min(MAX_UNCHECKED);
    let latest = confirmed.plus(max_age);
    if latest.passed() || !grants.gets_messages(key) {
        return None;
    }
    let is_admitted = core.topology.health(&core.topology.master_of(key)).admit_routine_check();
    (!is_admitted).then(|| now().plus(jittered(core.settings.check_every)).min(latest))
}

/// Whether the holds of this lock are likely to expire, which only a check notices. Its holders probably have the same options
/// as this waiter.
fn expects_expiry(plan: &Plan) -> bool {
    let options = plan.options();
    !options.hold_at_least.is_zero() || options.lease <= MAX_SHORT_LEASE
}
