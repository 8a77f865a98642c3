//! The exceptions that a failover excuses: those that the guide lists under "What a failover can lose". A failover that
//! loses no write and leaves no second primary excuses none of them.

use leasehold_runtime::simulation::mark;
use tokio::time::Instant;

use super::Checker;
use crate::lock_state::{Entry, LockState};
use crate::server::View;

impl Checker {
    /// A replica that lacks some writes was promoted. This excuses overlaps with the holds whose grant or last renewal
    /// it has missed. It may also have missed tokens, releases and cancellations.
    pub(crate) fn rolled_back(&self, before: &LockState, now: LockState, data: &View<'_>) {
        let is_kept = |hold: &Entry| {
            now.holds.iter().any(|(_, kept)| kept.id == hold.id && kept.left >= hold.left)
        };
        let lost = before.holds.iter().filter(|(_, hold)| !is_kept(hold));
        let lost = lost.inspect(|_| mark("a promotion lost a grant or a renewal"));
        self.excuse_overlap(lost.map(|(label, _)| label.clone()));
        self.lost_token();
        self.lost_marks();
        self.latch_rolled_back(data);
        self.holds_vanished(before, &now);
        self.state.lock().lock = now;
    }

    /// A former primary accepts writes until this time. All of them will be lost.
    pub(crate) fn two_primaries_until(&self, end: Instant) {
        self.lost_token();
        self.lost_marks();
        self.state.lock().excuses.two_primaries_until = Some(end);
    }

    /// Excuses overlaps with the holds at a former primary, because the new one hears nothing of their grants and
    /// renewals.
    pub(crate) fn deposed_changed(&self, lock: LockState) {
        if !lock.holds.is_empty() {
            mark("a former primary had a hold");
        }
        self.note_taken_away(&lock);
        for (_, hold) in &lock.holds {
            self.state.lock().limits.entry(hold.owner.clone()).or_insert(lock.limit);
        }
        let labels = lock.holds.into_iter().map(|(label, _)| label);
        self.excuse_overlap(labels.clone());
        self.state.lock().excuses.deposed.extend(labels);
    }

    /// Whether a former primary may have answered a call that began at this time.
    pub(super) fn had_two_primaries_since(&self, since: Instant) -> bool {
        self.state.lock().excuses.two_primaries_until.is_some_and(|end| since <= end)
    }
}
