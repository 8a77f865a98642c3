//! A tick of a job has one first run, and no run follows one that was completed.

use std::collections::BTreeMap;
use std::time::SystemTime;

use leasehold_leader::Tick;
use leasehold_runtime::simulation::mark;
use tokio::time::Instant;

use super::latch::field;
use super::{Checker, State};
use crate::lock_state::LOCK;
use crate::primitive::Primitive;
use crate::promises::Promise;
use crate::server::View;

/// The last run of each tick that was begun, by its time in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Ticks(BTreeMap<u128, Run>);

#[derive(Debug)]
struct Run {
    /// The key of the tick's latch.
    key: Vec<u8>,
    latch: Latch,
    /// The request that completed the run, and the time.
    completed: Option<(String, Instant)>,
}

/// What the server knows about a tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Latch {
    /// A fault has removed the latch, or put it back.
    Lost,
    Armed,
    /// It has opened during the present hold, whose process may have read it before.
    Open,
    /// It was open when the present hold began.
    Final,
}

impl Latch {
    fn read(data: &View<'_>, key: &[u8]) -> Self {
        match data.fields(key).next().map(|_| field(data, key, "left")) {
            None => Self::Lost,
            Some(0) => Self::Open,
            // I15: without its ids, a closed latch counts as not armed.
            Some(_) if data.members(&[key, b":ids"].concat()).next().is_none() => Self::Lost,
            Some(_) => Self::Armed,
        }
    }
}

impl Ticks {
    pub(super) fn changed(&mut self, data: &View<'_>) {
        for run in self.0.values_mut().filter(|run| run.latch == Latch::Armed) {
            run.latch = run.latch.max(Latch::read(data, &run.key));
        }
    }

    pub(super) fn hold_began(&mut self) {
        for run in self.0.values_mut().filter(|run| run.latch == Latch::Open) {
            run.latch = Latch::Final;
        }
    }

    /// A latch lasts for a minute after its last change. So it may expire before its tick comes again, if the clock was set
    /// back by more than that.
    pub(super) fn upset(&mut self, data: &View<'_>, now_ms: u128) {
        for (tick_ms, run) in &mut self.0 {
            if Latch::read(data, &run.key) < run.latch.min(Latch::Open)
                || *tick_ms > now_ms + 60_000
            {
                run.latch = Latch::Lost;
            }
        }
    }
}

fn time_ms(tick: &Tick) -> u128 {
    tick.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis()
}

impl Checker {
    /// Checks a run that begins. A completed run may be repeated only if the server has lost its latch, or if a fault has
    /// kept its process from opening the latch in time.
    pub(crate) fn tick_begun(&self, label: &str, tick: &Tick, data: &View<'_>) {
        let key = Primitive::Latch.key(&format!("{LOCK}@{}", time_ms(tick))).into_bytes();
        let run = Run { latch: Latch::read(data, &key), key, completed: None };
        let State { ticks, excuses, .. } = &mut *self.state.lock();
        let last = ticks.0.insert(time_ms(tick), run);
        let latch = last.as_ref().map(|last| last.latch);
        let is_split = excuses.began(label).is_some_and(|began| excuses.had_two_primaries(began));
        let is_unknown = latch == Some(Latch::Lost) || is_split;
        if tick.is_repeat() {
            mark("a tick was repeated");
        }
        self.case(Promise::FirstRun).excused_if(is_unknown).fails_if(
            last.is_some() && !tick.is_repeat(),
            format_args!("{label} repeats a tick, but calls it the first run"),
        );

        let case = self.case(Promise::CompletedTick).excused_if(is_unknown);
        // A request that has lost its hold unawares may have read the latch long ago.
        let case = case.excused_if(excuses.forgotten.contains(label));
        match last.and_then(|last| last.completed) {
            _ if latch == Some(Latch::Final) => {
                case.fails_with(Some(format!("{label} repeats a tick that is recorded as done")));
            }
            Some((other, at)) => {
                mark("a completed tick was not recorded in time");
                case.excused_if(
                    excuses.calls_hit(&other, at) || excuses.forgotten.contains(&other),
                )
                .excused_if(excuses.was_full(at))
                .fails_with(Some(format!("{label} repeats a tick that {other} has completed")));
            }
            None => case.fails_with(None),
        }
    }

    pub(crate) fn tick_completed(&self, label: &str, tick: &Tick) {
        if let Some(run) = self.state.lock().ticks.0.get_mut(&time_ms(tick)) {
            run.completed = Some((label.to_owned(), Instant::now()));
        }
    }
}
