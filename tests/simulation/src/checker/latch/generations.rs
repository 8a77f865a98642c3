//! An arrival learns the outcome of its own generation, and only the last one learns that it has opened the latch. A
//! latch that is kept alive does not expire.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use leasehold_latch::LatchError;
use tokio::time::Instant;

use super::{Checker, LONGEST, field};
use crate::promises::Promise;
use crate::server::View;

/// Of how many generations a latch remembers the outcome.
const REMEMBERED: usize = 32;

/// A latch that expires no sooner than after a reset lasts this long, even if the server's clock runs fast.
const DURABLE: Duration = Duration::from_secs(55);

/// All generations that the server has had.
#[derive(Debug, Default)]
pub(super) struct Generations {
    lives: BTreeMap<i64, Life>,
    /// For each id, how many openings it has caused that no arrival has reported yet.
    unreported: BTreeMap<Vec<u8>, usize>,
    /// The last time when the latch was seen to be reset.
    reset: Option<Instant>,
}

#[derive(Debug)]
struct Life {
    from: Instant,
    /// When it was seen to be gone.
    until: Option<Instant>,
    opened: Option<Instant>,
    is_open: bool,
    is_durable: bool,
}

impl Generations {
    pub(super) fn observe(&mut self, data: &View<'_>, key: &[u8]) {
        let (now, field) = (Instant::now(), |name| field(data, key, name));
        for life in self.lives.values_mut() {
            life.until.get_or_insert(now);
        }
        if data.fields(key).next().is_none() {
            return;
        }
        let is_durable =
            u128::try_from(field("expires_ms")).is_ok_and(|ms| ms > DURABLE.as_millis());
        let fresh = Life { from: now, until: None, opened: None, is_open: false, is_durable };
        let life = self.lives.entry(field("generation")).or_insert(fresh);
        let was_open = std::mem::replace(&mut life.is_open, field("left") == 0);
        life.until = None;
        if life.is_open && !was_open {
            life.opened = Some(now);
            let ids = [key, b":ids"].concat();
            if let Some((id, _)) = data.members(&ids).max_by(|a, b| a.1.total_cmp(&b.1)) {
                *self.unreported.entry(id.to_vec()).or_default() += 1;
            }
        }
        if field("over") == 1 {
            self.reset = Some(now);
        }
    }

    /// The generations that have existed at this time or later.
    fn since(&self, since: Instant) -> Vec<&Life> {
        self.lives.values().filter(|life| life.until.is_none_or(|until| until >= since)).collect()
    }
}

impl Checker {
    /// Checks whether an arrival was right about having `opened` the latch. If its id `is_unique`, no other call can
    /// have made its count.
    pub(crate) fn arrived(&self, id: &str, is_unique: bool, opened: bool, since: Instant) {
        let mut state = self.state.lock();
        let had_two_primaries = state.excuses.had_two_primaries(since);
        let lost_data = state.excuses.lost_data(since);
        let unreported = &mut state.latch.generations.unreported;
        let openings = unreported.entry(format!("n{id}").into_bytes()).or_default();
        let has_opened = *openings > 0;
        *openings = openings.saturating_sub(opened.into());
        drop(state);
        let case = self.case(Promise::LatchOpener).excused_if(had_two_primaries);
        if opened {
            case.fails_if(
                !has_opened,
                format_args!("{id} reports more openings than it has caused"),
            );
        } else if is_unique {
            case.excused_if(lost_data).fails_if(
                has_opened,
                format_args!("{id} has opened the latch, and does not learn it"),
            );
        }
    }

    /// Checks a wait that began at `since`. Its generation is one of those that existed during the `call` that arrived.
    pub(crate) fn arrival_waited(
        &self,
        label: &str,
        call: &RangeInclusive<Instant>,
        since: Instant,
        waited: &Result<(), LatchError>,
    ) {
        let state = self.state.lock();
        let later = state.latch.generations.since(*call.start());
        let mut own = later.iter().filter(|life| life.from <= *call.end());
        let problem = match waited {
            Ok(()) => own.all(|life| life.opened.is_none()).then_some("has not opened"),
            Err(LatchError::Reset { .. }) => own.all(|life| life.is_open).then_some("has opened"),
            Err(LatchError::Forgotten { .. }) => {
                let is_recent = later.len() <= REMEMBERED && call.start().elapsed() < DURABLE;
                (is_recent && later.iter().all(|life| life.is_durable)).then_some("is recent")
            }
            Err(LatchError::TimedOut { .. }) => {
                let is_overlooked = |opened: Instant| opened.max(since).elapsed() > LONGEST;
                own.all(|life| life.opened.is_some_and(is_overlooked)).then_some("has opened")
            }
            Err(_) => None,
        };
        let is_timeout = matches!(waited, Err(LatchError::TimedOut { .. }));
        self.case(Promise::LatchOutcome)
            .excused_if(state.excuses.had_two_primaries(*call.start()))
            .excused_if(waited.is_err() && state.excuses.lost_data(*call.start()))
            .excused_if(is_timeout && state.excuses.calls_hit(label, since))
            .fails_with(
                problem.map(|it| format!("{label} gets {waited:?} although its generation {it}")),
            );
    }

    /// Checks a client that has kept the latch alive since this time.
    pub(crate) fn latch_kept(&self, label: &str, since: Instant, is_armed: bool) {
        let state = self.state.lock();
        let was_reset = state.latch.generations.reset.is_some_and(|reset| reset >= since);
        let is_excused = state.excuses.lost_data(since) || state.excuses.calls_hit(label, since);
        drop(state);
        if !was_reset {
            self.case(Promise::LatchKeptAlive).excused_if(is_excused).fails_if(
                !is_armed,
                format_args!("the latch has expired although {label} kept it alive"),
            );
        }
    }
}
