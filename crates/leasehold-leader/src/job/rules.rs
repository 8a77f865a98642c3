//! Decides what the holder of a job's lock does next. There is no I/O here, and no clock but that of the record.

use leasehold_lua::job::{Outcome, Record, Run};
use leasehold_lua::latch::{LookReply, State};

use crate::schedule::Schedule;

/// A rolling deployment can interrupt a long run several times, so this is not smaller.
pub(super) const MAX_ATTEMPTS: u32 = 10;

/// A latch cannot last longer.
pub(super) const MAX_LATCH_LIFETIME_MS: u64 = 7 * 24 * 3_600_000;

/// How long the latch of a tick outlives the next tick.
const MARGIN_MS: u64 = 60_000;

/// A tick is begun only this long before its latch could have expired, because reading the latch takes time too.
const MIN_LATCH_REMAINING_MS: u64 = MARGIN_MS / 2;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing is due.
    Rest,
    /// Begin this attempt.
    Begin(Run),
    /// A latch knows more than the record.
    Adopt(Run),
    /// The tick was interrupted too often.
    GiveUp(Run),
    /// The tick was interrupted or never begun, and its latch is or may be gone. Only that latch would show its completion.
    Forget(Run),
    /// The clock was set back to before this tick.
    Ignore(Run),
}

/// How long the latch of a tick lasts after each change. All releases have to agree on this time.
pub(super) fn latch_life_ms(tick_ms: u64, next_ms: u64) -> u64 {
    next_ms.saturating_sub(tick_ms).saturating_add(MARGIN_MS).min(MAX_LATCH_LIFETIME_MS)
}

/// Whether the record shows something to do for a holder of the lock.
pub(super) fn needs_holder(record: &Record, schedule: &Schedule) -> bool {
    let is_open = |run: Run| run.outcome == Outcome::Unfinished || run.tick_ms > record.now_ms;
    record.last.is_some_and(is_open)
        || due_tick(record, schedule).is_some()
        || is_owed(record, schedule)
}

/// Whether a process has seen a tick of this schedule come that the record has no run of.
fn is_owed(record: &Record, schedule: &Schedule) -> bool {
    let Record { due_ms, now_ms, last, .. } = *record;
    last.map_or(0, |run| run.tick_ms) < due_ms
        && due_ms <= now_ms
        && schedule.around(due_ms).0 == due_ms
}

/// The ticks whose latches [`decide`] needs, the latest first.
pub(super) fn ticks_in_doubt(record: &Record, schedule: &Schedule) -> Vec<u64> {
    match record.last {
        Some(run) if run.tick_ms > record.now_ms => Vec::new(),
        Some(run) if run.outcome == Outcome::Unfinished => vec![run.tick_ms],
        Some(_) | None => unrecorded(record, schedule).map(|(tick_ms, _)| tick_ms).collect(),
    }
}

/// The caller holds the lock. So a tick that is begun but not done belonged to a process that has lost it.
pub(super) fn decide(record: &Record, schedule: &Schedule, latches: &[(u64, LookReply)]) -> Step {
    let known = latches.iter().find(|(_, latch)| matches!(latch.state, State::Waits | State::Open));
    let is_done = known.is_some_and(|(_, latch)| latch.state == State::Open);
    let attempt =
        |tick_ms, attempts| Run { tick_ms, attempts, began_ms: record.now_ms, ..Run::default() };
    match (record.last, known) {
        (Some(run), _) if run.tick_ms > record.now_ms => Step::Ignore(run),
        (Some(run), known) if run.outcome == Outcome::Unfinished => {
            let abandoned = Run { outcome: Outcome::Abandoned, ..run };
            match known {
                None => Step::Forget(abandoned),
                Some(_) if is_done => Step::Adopt(Run { outcome: Outcome::Completed, ..run }),
                Some(_) if run.attempts >= MAX_ATTEMPTS => Step::GiveUp(abandoned),
                Some(_) => Step::Begin(attempt(run.tick_ms, run.attempts + 1)),
            }
        }
        // A process has begun it, but has not written the record.
        (_, Some((tick_ms, latch))) => Step::Adopt(Run {
            outcome: if is_done { Outcome::Completed } else { Outcome::Unfinished },
            began_ms: latch.generation / 1000, // A generation is the time when the latch was armed.
            ..attempt(*tick_ms, 1)
        }),
        (_, None) => match due_tick(record, schedule) {
            Some(tick_ms) => Step::Begin(attempt(tick_ms, 1)),
            None if is_owed(record, schedule) => {
                Step::Forget(Run { outcome: Outcome::Abandoned, ..attempt(record.due_ms, 0) })
            }
            None => Step::Rest,
        },
    }
}

/// I23: the latest tick that a process has seen come, if the record has no run of it and its latch would show one.
fn due_tick(record: &Record, schedule: &Schedule) -> Option<u64> {
    let due_ms = if record.due_ms > record.now_ms { 0 } else { record.due_ms };
    let (tick_ms, known_until_ms) = unrecorded(record, schedule).find(|it| it.0 <= due_ms)?;
    (record.now_ms + MIN_LATCH_REMAINING_MS < known_until_ms).then_some(tick_ms)
}

/// The ticks after the record's run whose latches cannot have expired yet, the latest first, each with the time until
/// which that holds.
fn unrecorded(record: &Record, schedule: &Schedule) -> impl Iterator<Item = (u64, u64)> {
    let (now_ms, after_ms) = (record.now_ms, record.last.map_or(0, |run| run.tick_ms));
    let earlier =
        |&(tick_ms, _): &(u64, u64)| Some((schedule.around(tick_ms.checked_sub(1)?).0, tick_ms));
    std::iter::successors(Some(schedule.around(now_ms)), earlier)
        .map(|(tick_ms, next_ms)| (tick_ms, tick_ms + latch_life_ms(tick_ms, next_ms)))
        .take_while(move |&(tick_ms, until_ms)| tick_ms > after_ms && until_ms > now_ms)
}
