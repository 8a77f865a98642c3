//! A tick of a job has one first run, and no run follows one that was completed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use leasehold_leader::Tick;
use tokio::time::Instant;

use super::{Checker, State};
use crate::promises::Promise;

/// The runs of a job, by the time of their tick.
#[derive(Debug, Default)]
pub(super) struct Ticks {
    begun: BTreeSet<SystemTime>,
    /// The client that completed each tick, and the time.
    completed: BTreeMap<SystemTime, (String, Instant)>,
}

impl Checker {
    /// Checks a run that begins. A completed run may be repeated only if a fault has kept it from being recorded.
    pub(crate) fn tick_begun(&self, label: &str, tick: &Tick) {
        let State { ticks, excuses, .. } = &mut *self.state.lock();
        let is_first = ticks.begun.insert(tick.time());
        self.case(Promise::FirstRun).excused_if(excuses.lost_data).fails_if(
            !is_first && !tick.is_repeat(),
            format_args!("{label} repeats a tick, but calls it the first run"),
        );
        let completed = ticks.completed.get(&tick.time());
        let since = completed.map_or(Instant::now(), |(_, completed)| *completed);
        let problem =
            |(other, _): &(String, _)| format!("{label} repeats a tick that {other} has completed");
        self.case(Promise::CompletedTick)
            .excused_if(excuses.lost_data || excuses.unhealthy_until > since)
            .excused_if(excuses.full.is_some_and(|(_, end)| end >= since))
            .fails_with(completed.map(problem));
    }

    pub(crate) fn tick_completed(&self, label: &str, tick: &Tick) {
        self.state.lock().ticks.completed.insert(tick.time(), (label.to_owned(), Instant::now()));
    }
}
