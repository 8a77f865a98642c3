//! Builds the message of `AcquireError::TimedOut`: how many waiters were ahead, what blocked them, and who held the
//! lock.
//!
//! This needs no further call, because Redis describes a holder when the waiter leaves the queue. The reply does not
//! say what the first waiter wants. But that waiter would have the lock if there were room for it (I21). So it must
//! want more permits than are free, or want to write while others read.

use std::time::Duration;

use leasehold_lua::reply::Occupancy;

use crate::holder::Holder;

/// Returns the part of the message that follows the time waited.
///
/// `option` names the option that set the timeout. `is_own` says that `holder` belongs to the caller's session.
pub(super) fn details(
    option: Option<&str>,
    position: Option<u64>,
    holder: Option<&Holder>,
    is_own: bool,
) -> String {
    let ahead = position.unwrap_or(0);
    let mut clauses = vec![option.map(|option| format!(" ({option})")).unwrap_or_default()];
    match holder {
        Some(pause) if pause.paused => {
            let left = rounded(pause.remaining);
            clauses.push(format!("an operator has paused it for another {left:?}"));
        }
        Some(holder) => {
            clauses.extend(describe_queue(holder.contention.first_position, ahead));
            clauses.extend(describe_overload(holder.contention.held_back));
            clauses.extend(describe_obstacle(holder, position == Some(0)));
            clauses.push(format!("{} (trace {})", describe_holder(holder, is_own), holder.trace));
        }
        None => clauses.extend(describe_queue(ahead, ahead)),
    }
    clauses.join("; ")
}

/// Describes how many waiters were ahead when the caller joined the queue, and when it left. Waiters with equal
/// timeouts give up in order, so the final position alone would hide a long queue.
fn describe_queue(at_first: u64, at_end: u64) -> Option<String> {
    let waiters = |count| match count {
        1 => "1 waiter was ahead".to_owned(),
        _ => format!("{count} waiters were ahead"),
    };
    if at_first > at_end {
        return Some(format!("{} at first, and {at_end} at the end", waiters(at_first)));
    }
    (at_end > 0).then(|| waiters(at_end))
}

/// Describes the waiters that Redis does not see.
fn describe_overload(held_back: usize) -> Option<String> {
    (held_back > 0).then(|| format!("overloaded, with {held_back} more waiting in this process"))
}

/// Describes why a semaphore or a read-write lock had no room for the caller. `is_first`: no waiter was ahead of it.
fn describe_obstacle(holder: &Holder, is_first: bool) -> Option<String> {
    let Some(Occupancy { limit, used }) = holder.contention.occupancy else {
        let is_behind_writer = !holder.exclusive && !is_first;
        return is_behind_writer
            .then(|| "the first waiter is a writer, and nobody overtakes it".into());
    };
    let shortage = match (used < limit, is_first) {
        (false, _) => "",
        (true, true) => ", and this request needs more than the rest",
        (true, false) => ", but the first waiter needs more than the rest, and nobody overtakes it",
    };
    Some(format!("{used} of {limit} permits taken{shortage}"))
}

/// Describes the holder. "This session itself" hints at a self-deadlock, so the text for a semaphore avoids it: tasks
/// of one session routinely compete for permits.
fn describe_holder(holder: &Holder, is_own: bool) -> String {
    let is_permit = holder.contention.occupancy.is_some();
    if holder.cooling {
        let left = rounded(holder.remaining);
        let what = if is_permit { "a released permit" } else { "the released lock" };
        return format!("rate limited: hold_at_least blocks {what} for another {left:?}");
    }
    if is_permit {
        let session = if is_own { ", in this process" } else { "" };
        return format!("the oldest hold seen is by {holder}{session}");
    }
    let mode = if holder.exclusive { "" } else { " for reading" };
    let session = if is_own { "this session itself, " } else { "" };
    format!("held{mode} by {session}{holder}")
}

/// Truncates a duration for display: to seconds from 10 s on, and to milliseconds from 1 ms on.
pub(crate) fn rounded(duration: Duration) -> Duration {
    if duration.as_secs() >= 10 {
        return Duration::from_secs(duration.as_secs());
    }
    let whole = Duration::from_millis(duration.as_millis().try_into().unwrap_or(0));
    if whole.is_zero() { duration } else { whole }
}
