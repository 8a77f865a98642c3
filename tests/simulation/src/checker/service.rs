//! An overloaded lock is still in use, starves nobody, and is not bypassed. Other locks of its sessions work.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use leasehold_runtime::{AcquireError, BackendErrorKind};
use tokio::time::Instant;

use super::{Arrival, Checker, State};
use crate::overload::Overload;
use crate::promises::Promise;

/// The share of their capacity that overloaded locks serve at least. The server is so slow that a hand-over may take as
/// long as a hold.
const LEAST_PERCENT: f64 = 30.0;

/// The calls that a waiter waits for: one that makes room for its own, its own, the last one that leaves the queue before
/// it, and the confirmation of its grant.
const CALLS_IN_A_ROW: u32 = 4;

/// When the locks of an overloaded run were in use.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// The time of each hold that has not ended before this period, and its permits.
    holds: Vec<(Range<Instant>, u32)>,
    /// Until when each lock is held, by its key. Readers that hold it together count once.
    ends: BTreeMap<String, Instant>,
}

impl Usage {
    /// The sum of the times for which each lock, or each permit, has been held since then.
    fn time_since(&self, since: Instant) -> Duration {
        let within = |held: &Range<Instant>| held.end.min(Instant::now()) - held.start.max(since);
        self.holds.iter().map(|(held, permits)| within(held) * *permits).sum()
    }
}

impl Checker {
    /// A request has got its lock, and holds it for this long.
    pub(crate) fn serves(&self, Arrival { class, .. }: &Arrival, hold: Duration) {
        let Usage { holds, ends } = &mut self.state.lock().usage;
        let (now, end) = (Instant::now(), Instant::now() + hold);
        holds.push(match class.share.parse::<u32>() {
            Ok(permits) => (now..end, permits),
            Err(_) => (ends.insert(class.key.clone(), end).unwrap_or(now).max(now)..end, 1),
        });
    }

    /// Begins a period for which [`check_use`](Self::check_use) and [`check_work`](Self::check_work) are called.
    pub(crate) fn period_begins(&self) {
        let State { usage, backlog, .. } = &mut *self.state.lock();
        usage.holds.retain(|(held, _)| held.end > Instant::now());
        backlog.acquires.clear();
        backlog.delays.clear();
    }

    /// Checks what the locks have served in the period that began at `since`.
    pub(crate) fn check_use(&self, overload: &Overload, since: Instant) {
        let capacity = since.elapsed() * overload.locks * overload.limit;
        let percent = 100.0 * self.state.lock().usage.time_since(since).div_duration_f64(capacity);
        self.log.add(format_args!("the locks were in use for {percent:.0} % of the time"));
        // A grant then goes to a waiter that has given up, but whose call to leave is still in the backlog.
        let is_wasted = overload.has_only_own_places() && self.state.lock().backlog.was_saturated();
        let is_excused = self.was_disturbed(since) || is_wasted || self.outlasts_renewals();
        self.case(Promise::InUse).excused_if(is_excused).fails_if(
            percent < LEAST_PERCENT,
            format_args!("an overloaded lock is in use for only {percent:.0} % of the time"),
        );
    }

    /// Checks a waiter without a time limit whose wait has ended. It waits at most for the requests of its session that
    /// began earlier, and then for those that have reached the server earlier. Each client has only one such waiter.
    pub(crate) fn check_patient(&self, overload: &Overload, Arrival { name, since, .. }: &Arrival) {
        let holds = overload.hold * (overload.clients + 1);
        let calls = self.state.lock().backlog.longest_delay * CALLS_IN_A_ROW;
        let (longest, took) = (overload.wait + overload.onset() + holds + calls, since.elapsed());
        self.case(Promise::NoStarving)
            .excused_if(self.was_disturbed(*since))
            .fails_if(took > longest, format_args!("{name} has no time limit, and starves"));
    }

    /// Checks a request that may go on without the lock if its server is unreachable.
    pub(crate) fn check_bypass(&self, arrival: &Arrival, is_bypassed: bool, seems_silent: bool) {
        let Arrival { name, since, .. } = arrival;
        self.case(Promise::NoBypass)
            .excused_if(seems_silent || self.calls_hit(name, *since))
            .fails_if(
                is_bypassed,
                format_args!("{name} bypasses the lock although its server runs the calls"),
            );
    }

    /// Checks a request for a free lock beside an overloaded one. It began at `since`.
    pub(crate) fn check_neighbour(
        &self,
        label: &str,
        since: Instant,
        error: Option<&AcquireError>,
    ) {
        let is_too_slow = self.outlasts_renewals();
        let is_unreachable = matches!(error, Some(AcquireError::Backend { source, .. })
            if source.kind() == BackendErrorKind::Unreachable);
        let State { excuses, quarantine, .. } = &*self.state.lock();
        self.case(Promise::Neighbours)
            .excused_if(is_too_slow)
            .excused_if(excuses.calls_hit(label, since) || excuses.was_full(since))
            .excused_if(is_unreachable && excuses.could_not_connect(label, since))
            .excused_if(quarantine.was_in_force(since))
            .fails_with(error.map(|error| format!("{label} does not get a free lock: {error}")));
    }

    /// Whether a fault may have kept a lock from serving its waiters at any moment since this time.
    pub(super) fn was_disturbed(&self, since: Instant) -> bool {
        let State { excuses, quarantine, .. } = &*self.state.lock();
        excuses.was_disturbed(since) || quarantine.was_in_force(since)
    }
}
