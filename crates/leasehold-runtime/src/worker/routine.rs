//! Routine checks give way to the calls that end waits, such as releases.
//!
//! Thousands of busy names need thousands of checks a second. If those delayed the releases, the waits would grow and need
//! even more checks. So while a nearby or strained server has a backlog (`backend/backlog.rs`), the worker skips checks for as long as the
//! waiters' heartbeat allows. It only sets their timers again, so no queue of checks builds up.
//!
//! That applies only to *routine* checks, which are unlikely to find anything. A check with a cause, such as a reminder, a
//! failure or a new subscription, is always sent. So are the checks of a waiter that knows that it is first, because it watches
//! for the end of a lease or pause (I25). With short holds, few waiters of a busy lock ever learn that they are first.
//!
//! More checks give way at a server that is slow for its load (`backend/saturation.rs`): those of first waiters, and those of a
//! session that waits for few names or has short leases. A grant whose message is lost may then be missed. A first waiter with
//! `hold_at_least` still checks, because nothing else ends a cool-down.
//!
//! The checks of a waiter that polls, or has `wait_for_absent`, never give way.
//!
//! The tables of waiters record the causes. The poll of a latch counts as a check here.

use std::sync::Arc;
use std::time::Duration;

use super::grants::Grants;
use crate::backend::ServerHealth;
use crate::clock::{Moment, jittered, now};
use crate::handle::Core;
use crate::plan::Plan;

/// A session that waits for at most this many locks, as for roles and periodic jobs, checks all of them on time. Topics
/// count separately. With a higher number, 64 sessions on 500 busy names begin to collapse.
const MAX_NAMES_ALWAYS_CHECKED: usize = 48;

/// A check stops giving way once a waiter has gone unchecked for this long.
const MAX_UNCHECKED: Duration = Duration::from_secs(6);

/// It also stops this long before a waiter's deadline, or the end of a grant whose message was lost. That leaves time for two
/// attempts. A share of those times would not do, because a short one makes no reply faster.
const MIN_MARGIN: Duration = Duration::from_secs(4);

/// The poll of a topic that expires this soon doesn't give way. Otherwise a latch could open and then expire unnoticed.
pub(super) const EXPIRY_LOOKAHEAD_MS: u64 = 10_000;

/// Decides whether the check of these waiters gives way. If so, returns when to decide again.
pub(super) fn postpone_check(grants: &Grants, key: &[u8], plans: &[Arc<Plan>]) -> Option<Moment> {
    let Core { acquisitions, settings, .. } = &*grants.core;
    let has_few = acquisitions.count_awaited_locks() <= MAX_NAMES_ALWAYS_CHECKED;
    let spares = !health(&grants.core, key).is_too_busy_for_checks();
    // Only a check notices the end of a cool-down. The holders probably have the same options as the waiters.
    let cools_down = plans.iter().any(|plan| !plan.options().hold_at_least.is_zero());
    if spares && (has_few || cools_down) {
        return None;
    }
    let grant = plans.iter().map(|plan| settings.first_lease(plan.options())).min()?;
    let grant = if spares { grant } else { Duration::MAX };
    // One slow reply is no reason to miss the end of a hold.
    let spares_first = spares || cools_down || !health(&grants.core, key).is_strained();
    let confirmed = acquisitions.oldest_confirmation(plans, spares_first)?;
    postpone(grants, key, confirmed, grant, has_few)
}

/// The same for the poll of a topic.
pub(super) fn postpone_poll(grants: &Grants, key: &[u8]) -> Option<Moment> {
    let topics = &grants.core.topics;
    let has_few = topics.count_awaited() <= MAX_NAMES_ALWAYS_CHECKED;
    if has_few && !health(&grants.core, key).is_too_busy_for_checks() {
        return None;
    }
    let next = postpone(grants, key, topics.last_confirmation(key)?, Duration::MAX, has_few)?;
    topics.give_way(key).then_some(next)
}

/// A session with many names still sends some checks, as probes. Otherwise all of its checks would be due at once. A session
/// with few names sends no probes, because in a fleet of such sessions nearly every check would be one.
fn postpone(
    grants: &Grants,
    key: &[u8],
    confirmed: Moment,
    grant: Duration,
    has_few: bool,
) -> Option<Moment> {
    let core = &grants.core;
    let max_age =
        core.settings.waiter_deadline.min(grant).saturating_sub(MIN_MARGIN).min(MAX_UNCHECKED);
    let latest = confirmed.plus(max_age);
    let is_probe = || !has_few && health(core, key).admit_routine_check();
    if latest.passed() || !grants.gets_messages(key) || is_probe() {
        return None;
    }
    mark!("a routine check gave way");
    Some(now().plus(jittered(core.settings.check_every)).min(latest))
}

fn health(core: &Core, key: &[u8]) -> Arc<ServerHealth> {
    core.topology.health(&core.topology.master_of(key))
}
