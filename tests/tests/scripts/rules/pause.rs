//! The pause of a semaphore. In the model it is no hold, but a time until which nobody fits.

use leasehold_lua::inspect::Listed;
use leasehold_lua::semaphore::PauseReply;

use super::{LIMIT_MS, Lock, Mark};

pub(crate) const PAUSE_ID: &str = "pause|604800000|500000000|";

#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    pub(super) until_ms: u64,
    /// When the limit would have been forgotten, if the pause has postponed that. Otherwise 0.
    postponed_ms: u64,
}

impl Pause {
    /// What a waiter that leaves is shown in place of a holder.
    pub(super) fn listed(self) -> Listed {
        let id = PAUSE_ID.into();
        Listed {
            id,
            cooling: false,
            permits: 0,
            deadline_ms: self.until_ms,
            since_ms: 0,
            note: vec![],
        }
    }
}

/// Whether a pause keeps the limit for at least about as long as anything else does.
fn postpones(pause_until_ms: u64, limit_until_ms: u64) -> bool {
    limit_until_ms <= pause_until_ms + LIMIT_MS + 1_000
}

impl Lock {
    /// Replaces the pause by one of `pause_ms`, or by none if that is 0. A copy of an earlier call changes nothing.
    pub(crate) fn set_pause(&mut self, call: u32, pause_ms: u64) -> PauseReply {
        self.clear_remains();
        if self.marks.get(&Mark::PauseSet(call)).is_none_or(|until| *until <= self.now_ms()) {
            self.mark(Mark::PauseSet(call));
            self.resume();
            if pause_ms > 0 {
                self.pause_until(self.now_ms() + pause_ms);
            }
        }
        self.has_changed = true;
        self.settle(&[]);
        PauseReply { again: false, refused: false }
    }

    pub(crate) fn rest_of_pause_ms(&self) -> u64 {
        self.pause.map_or(0, |pause| pause.until_ms - self.now_ms())
    }

    /// When the holds and the pause end.
    pub(super) fn deadlines_ms(&self) -> impl Iterator<Item = u64> {
        self.holds.iter().map(|hold| hold.until_ms).chain(self.pause.map(|pause| pause.until_ms))
    }

    fn pause_until(&mut self, until_ms: u64) {
        let postponed_ms =
            if postpones(until_ms, self.limit_until_ms) { self.limit_until_ms } else { 0 };
        self.pause = Some(Pause { until_ms, postponed_ms });
        self.keep_limit(until_ms + LIMIT_MS);
    }

    fn resume(&mut self) {
        let Some(pause) = self.pause.take() else { return };
        if postpones(pause.until_ms, self.limit_until_ms) {
            let least_ms = pause.postponed_ms.max(self.now_ms() + self.idle_ms());
            self.limit_until_ms =
                self.limit_until_ms.min(self.deadlines_ms().fold(least_ms, u64::max));
        }
    }
}
