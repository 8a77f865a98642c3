//! Descriptions of a lock's holders and waiters, for operators and for error messages.
//!
//! Label, host, pid and trace come from the note that each client stores in Redis when it asks for a lock. Other
//! processes have written these notes, so correctness must never depend on them.

use std::fmt;
use std::time::Duration;

use leasehold_lua::inspect::{Listed, QueueReply, Waiting};
use leasehold_lua::reply::Occupancy;
use leasehold_lua::wire::Note;

use crate::clock::Moment;
use crate::escaped::Escaped;

/// One hold of a lock, or of permits of a semaphore.
///
/// An owner that acquired a lock again is listed once for each guard. Label, host and process id are what the holder's
/// process reports about itself. `Display` escapes control characters in them; do the same if you print the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// [`LockOptions::label`](crate::LockOptions::label) of the holder.
    pub label: String,
    /// Host name.
    pub host: String,
    /// Process id.
    pub pid: u32,
    /// Names the acquisition: the same as [`Guard::trace`](crate::Guard::trace) in the holder's process.
    pub trace: Trace,
    /// For how long it has held the lock, by the server's clock.
    pub held_for: Duration,
    /// When the hold ends if it is not renewed.
    pub remaining: Duration,
    /// Nobody else can hold the lock at the same time: it is a mutex, a fair lock, or the writer of a read-write lock.
    pub exclusive: bool,
    /// How many permits it takes; 1 for a lock.
    pub permits: u32,
    /// The lock was released earlier than [`LockOptions::hold_at_least`](crate::LockOptions::hold_at_least) allows.
    /// Nobody uses it any more, but nobody else can acquire it until `remaining` is over.
    pub cooling: bool,
    /// This is no holder, but the pause of a semaphore, which ends after `remaining`. Only
    /// [`TimedOut`](crate::AcquireError::TimedOut) reports a pause in this way.
    pub paused: bool,
    /// The random, printable id of the holder's session.
    pub(crate) session: u64,
    pub(crate) id: RedactedId,
    pub(crate) contention: Contention,
}

/// Details for the message of a timeout that names this holder. They are kept in `Holder`, because a new field in
/// `AcquireError::TimedOut` would be a breaking change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Contention {
    /// How many waiters were ahead when the caller joined the queue.
    pub(crate) first_position: u64,
    /// The limit and the usage of a semaphore; `None` for other locks.
    pub(crate) occupancy: Option<Occupancy>,
    /// How many other acquires of the lock were waiting in the process, because of an overload.
    pub(crate) held_back: usize,
}

/// A holder that Redis has named, and when the reply arrived.
pub(crate) struct Sighting {
    pub(crate) holder: Holder,
    pub(crate) at: Moment,
}

impl Sighting {
    /// The holder for the timeout of another waiter, which had `first_position` waiters ahead. `None` for a pause that
    /// has ended since.
    ///
    /// Only the time of a pause is brought up to date. A holder may have released the lock long ago, and must not seem
    /// to hang.
    pub(crate) fn report(&self, first_position: u64) -> Option<Holder> {
        let mut holder = self.holder.clone();
        holder.contention.first_position = first_position;
        if holder.paused {
            holder.remaining = self.at.plus(holder.remaining).left();
        }
        (!holder.paused || !holder.remaining.is_zero()).then_some(holder)
    }
}

/// The secret id with which an operator's call ends a hold or a wait. I19: `Debug` does not print it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RedactedId(pub(crate) Vec<u8>);

impl fmt::Debug for RedactedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("_")
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.paused {
            return write!(f, "a pause that ends in {:?}", self.remaining);
        }
        if !self.label.is_empty() {
            write!(f, "{} on ", Escaped(&self.label))?;
        }
        let host = if self.host.is_empty() { "an unknown host" } else { &self.host };
        write!(f, "{}, pid {} for {:?}", Escaped(host), self.pid, self.held_for)
    }
}

impl Holder {
    /// Converts a hold that a script listed at server time `now_us`. An undecodable note yields an unknown holder.
    pub(crate) fn new(listed: Listed, now_us: u64) -> Self {
        let note = Note::decode(&listed.note).unwrap_or_default();
        let now_ms = now_us / 1000;
        // `since_ms` is 0 if Redis has lost the hold's note. The hold then shows as just begun.
        let since_ms = if listed.since_ms == 0 { now_ms } else { listed.since_ms };
        Self {
            label: note.label,
            host: note.host,
            pid: note.pid,
            trace: Trace(note.trace),
            held_for: Duration::from_millis(now_ms.saturating_sub(since_ms)),
            remaining: Duration::from_millis(listed.deadline_ms.saturating_sub(now_ms)),
            exclusive: listed.is_exclusive(),
            permits: listed.permits,
            cooling: listed.cooling,
            paused: listed.is_pause(),
            session: note.session,
            id: RedactedId(listed.id),
            contention: Contention::default(),
        }
    }
}

/// A random number that names an acquisition to people.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Trace(pub(crate) u64);

/// Uses the same digits as `Display`, so that one search finds both forms in logs.
impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Trace({self})")
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The queue of a lock at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Queue {
    /// How many are waiting in Redis, including dead ones that the server has not noticed yet. Under overload, more
    /// callers wait in their processes: see the gauge `leasehold_throttled`.
    pub length: u64,
    /// The first 128 of them, in the order in which they will get the lock.
    pub waiters: Vec<Waiter>,
}

/// A waiter in the queue of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiter {
    /// How many waiters are ahead of it.
    pub position: u64,
    /// [`LockOptions::label`](crate::LockOptions::label) of the waiter.
    pub label: String,
    /// Host name.
    pub host: String,
    /// Process id.
    pub pid: u32,
    /// Names the acquisition.
    pub trace: Trace,
    /// For how long it has waited, by the server's clock.
    pub waiting_for: Duration,
    /// Its process has asked for the lock recently enough to count as alive.
    pub alive: bool,
    /// It wants the lock for itself: it waits for a mutex or a fair lock, or to write.
    pub exclusive: bool,
    /// How many permits it wants; 1 for a lock.
    pub permits: u32,
    pub(crate) id: RedactedId,
}

impl Queue {
    pub(crate) fn new(reply: QueueReply) -> Self {
        let now_us = reply.now_us;
        let waiters = (0..).zip(reply.waiting);
        let waiters = waiters.map(|(position, waiting)| Waiter::new(position, waiting, now_us));
        Self { length: reply.length, waiters: waiters.collect() }
    }
}

impl Waiter {
    pub(crate) fn new(position: u64, waiting: Waiting, now_us: u64) -> Self {
        let note = Note::decode(&waiting.note).unwrap_or_default();
        Self {
            position,
            label: note.label,
            host: note.host,
            pid: note.pid,
            trace: Trace(note.trace),
            waiting_for: Duration::from_micros(now_us.saturating_sub(waiting.ticket)),
            alive: waiting.deadline_ms > now_us / 1000,
            exclusive: waiting.is_exclusive(),
            permits: waiting.permits(),
            id: RedactedId(waiting.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_lua::wire::note;

    use super::*;

    #[test]
    fn holder_does_not_print_its_acquisition() {
        let id = b"secret|1|r|i".to_vec();
        let note = note([0, 0], 0, "", "");
        let listed =
            Listed { id, cooling: false, permits: 1, deadline_ms: 1_500, since_ms: 400, note };
        let holder = Holder::new(listed, 1_000_999);
        assert!(!format!("{holder:?} {holder}").contains("secret"), "I19");
    }

    #[test]
    fn holder_prints_on_one_line() {
        let note = note([0, 0], 0, "b\nc", "a\x1b[2J");
        let listed =
            Listed { id: vec![], cooling: false, permits: 1, deadline_ms: 0, since_ms: 0, note };
        assert_eq!(Holder::new(listed, 0).to_string(), r"a\u{1b}[2J on b\nc, pid 0 for 0ns");
    }
}
