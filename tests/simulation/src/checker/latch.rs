//! A latch opens once, not before the last count, and then all its waiters continue.

mod generations;

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::Checker;
use super::idle::LONGEST;
use crate::lock_state::LOCK;
use crate::primitive::Primitive;
use crate::promises::Promise;
use crate::server::View;
use generations::Generations;

/// The state of the latch at the server, and the clients that may have counted down.
#[derive(Debug, Default)]
pub(super) struct Latch {
    generation: Option<Generation>,
    /// The calls that counted down, by their ids. Several clients may use the same id.
    counters: BTreeMap<String, Calls>,
    /// The last time when the latch was open.
    closed: Option<Instant>,
    generations: Generations,
}

#[derive(Debug, Default)]
struct Calls {
    /// How many got no reply yet. They may still arrive.
    unanswered: usize,
    /// When the last reply came.
    answered: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct Generation {
    number: i64,
    /// `None` if any earlier call may have counted in it.
    armed: Option<Instant>,
    open_since: Option<Instant>,
}

impl Checker {
    pub(crate) fn count_down_sent(&self, counter: &str) {
        self.state.lock().latch.counters.entry(counter.to_owned()).or_default().unanswered += 1;
    }

    pub(crate) fn count_down_answered(&self, counter: &str) {
        let mut state = self.state.lock();
        let calls = state.latch.counters.entry(counter.to_owned()).or_default();
        calls.unanswered = calls.unanswered.saturating_sub(1);
        calls.answered = Some(Instant::now());
    }

    /// Checks the latch after a command has changed the data.
    pub(super) fn latch_changed(&self, data: &View<'_>) {
        let now = Instant::now();
        let mut state = self.state.lock();
        let latch = &mut state.latch;
        let was_open = latch.generation.and_then(|generation| generation.open_since);
        let key = Primitive::Latch.key(LOCK).into_bytes();
        latch.generations.observe(data, &key);
        if data.fields(&key).next().is_none() {
            latch.closed = was_open.map(|_| now).or(latch.closed);
            latch.generation = None;
            return;
        }
        let field = |name| field(data, &key, name);
        let number = field("generation");
        let known = latch.generation.filter(|known| known.number == number);
        let mut generation =
            known.unwrap_or(Generation { number, armed: Some(now), open_since: None });
        let is_open = field("left") == 0 && field("over") == 0;
        let opens = is_open && generation.open_since.is_none();
        generation.open_since = is_open.then(|| generation.open_since.unwrap_or(now));
        if was_open.is_some() && (opens || !is_open) {
            latch.closed = Some(now);
        }
        latch.generation = Some(generation);
        let closes = known.is_some_and(|known| known.open_since.is_some()) && field("left") != 0;
        let can_count = |calls: &&Calls| {
            calls.unanswered > 0
                || calls.answered.is_some_and(|time| Some(time) >= generation.armed)
        };
        let counters = latch.counters.values().filter(can_count).count();
        drop(state);
        let count = usize::try_from(field("count")).unwrap_or_default();
        let problem = if closes {
            Some("the latch closes without a reset".to_owned())
        } else if field("left") > field("count") {
            Some(format!("the latch waits for more than its {count} counts"))
        } else {
            (opens && counters < count)
                .then(|| format!("the latch opens after {counters} counts instead of {count}"))
        };
        self.case(Promise::LatchCounts).fails_with(problem);
    }

    /// A failover has put the latch back into an earlier state. It may be closed again, or in a generation for which
    /// any earlier call has counted.
    pub(crate) fn latch_rolled_back(&self, data: &View<'_>) {
        let (now, key) = (Instant::now(), Primitive::Latch.key(LOCK).into_bytes());
        let field = |name| field(data, &key, name);
        let latch = &mut self.state.lock().latch;
        latch.generations.observe(data, &key);
        if latch.generation.is_some_and(|known| known.open_since.is_some()) {
            latch.closed = Some(now);
        }
        let open_since = (field("left") == 0 && field("over") == 0).then_some(now);
        let generation = Generation { number: field("generation"), armed: None, open_since };
        latch.generation = data.fields(&key).next().map(|_| generation);
    }

    /// Checks a client whose wait has ended because the latch is open.
    pub(crate) fn found_open(&self, label: &str, since: Instant) {
        let state = self.state.lock();
        let is_open = state.latch.generation.is_some_and(|latch| latch.open_since.is_some());
        let was_open = is_open || state.latch.closed.is_some_and(|closed| closed >= since);
        self.case(Promise::LatchWaits).excused_if(state.excuses.had_two_primaries(since)).fails_if(
            !was_open,
            format_args!("{label} stopped waiting although the latch was closed"),
        );
    }

    /// Checks a client whose wait has timed out.
    pub(crate) fn found_closed(&self, label: &str, since: Instant) {
        let state = self.state.lock();
        let open_since = state.latch.generation.and_then(|latch| latch.open_since);
        let is_disturbed = state.excuses.calls_hit(label, since);
        drop(state);
        self.case(Promise::LatchWaits).excused_if(is_disturbed).fails_if(
            open_since.is_some_and(|open_since| open_since.max(since).elapsed() > LONGEST),
            format_args!("{label} timed out although the latch was open"),
        );
    }
}

/// Reads a number from a hash, or 0.
pub(super) fn field(data: &View<'_>, key: &[u8], name: &str) -> i64 {
    let value = data.field(key, name.as_bytes()).unwrap_or_default();
    std::str::from_utf8(value).ok().and_then(|value| value.parse().ok()).unwrap_or(0)
}
