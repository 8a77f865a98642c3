//! The pace at which waiters poll a server that sends them no messages.
//!
//! A waiter polls often if its turn seems near: it is at the front of a queue that has just moved. So a busy lock
//! changes hands quickly, while a long wait or a long queue costs little.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::clock::{Moment, jittered, now};
use crate::sync::Mutex;

/// The poll interval of the first waiter when the queue has just moved. Each waiter ahead adds as much again.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The poll interval of the first waiter grows to this while the queue stands still.
const STALLED_POLL_INTERVAL: Duration = Duration::from_millis(40);

/// The poll interval far back in a queue. Many readers can be granted a lock at once, so it does not grow further.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A session polls no more often than this, for all locks together.
const MIN_SESSION_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A lock whose poll is overdue by this much is assumed to have no waiters left.
const STALE_POLL_TIMEOUT: Duration = Duration::from_millis(250);

/// A poll asks for this many waiters. The others are checked as often as with messages.
pub(super) const MAX_WAITERS_PER_POLL: usize = 16;

/// The position of the session's first waiter for a lock, and its id.
pub(super) type Front = (u64, Uuid);

/// The locks and topics (such as latches) that a session polls.
#[derive(Default)]
pub(super) struct Pace(Mutex<PollTable>);

#[derive(Default)]
struct PollTable {
    polled: HashMap<Arc<[u8]>, Polled>,
    swept: Option<Moment>,
}

struct Polled {
    front: Option<Front>,
    /// When the front last changed.
    moved: Moment,
    due: Moment,
}

impl Pace {
    /// Whether the lock is being polled.
    pub(super) fn polls(&self, key: &[u8]) -> bool {
        self.0.lock().polled.contains_key(key)
    }

    /// Records a poll, and returns when the next one is due: at `latest`, or before.
    pub(super) fn polled(&self, key: &Arc<[u8]>, front: Option<Front>, latest: Moment) -> Moment {
        let mut table = self.0.lock();
        let at = now();
        let others = table.sweep().saturating_sub(1);
        let new = Polled { front, moved: at, due: at };
        let polled = table.polled.entry(key.clone()).or_insert(new);
        if std::mem::replace(&mut polled.front, front) != front {
            polled.moved = at;
        }
        let ahead = front.map_or(0, |(position, _)| position);
        let own = (at.since(polled.moved) / 4).clamp(MIN_POLL_INTERVAL, STALLED_POLL_INTERVAL)
            + times(MIN_POLL_INTERVAL, ahead);
        let interval =
            jittered(own.min(MAX_POLL_INTERVAL)).max(times(MIN_SESSION_POLL_INTERVAL, others));
        polled.due = at.plus(interval).min(latest);
        polled.due
    }

    /// The lock is no longer polled.
    pub(super) fn forget(&self, key: &[u8]) {
        self.0.lock().polled.remove(key);
    }
}

impl PollTable {
    /// Forgets the waits that have ended, and returns how many are left.
    fn sweep(&mut self) -> u64 {
        if self.swept.is_none_or(|swept| swept.plus(STALE_POLL_TIMEOUT).passed()) {
            self.polled.retain(|_, polled| !polled.due.plus(STALE_POLL_TIMEOUT).passed());
            self.swept = Some(now());
        }
        self.polled.len() as u64
    }
}

fn times(interval: Duration, count: u64) -> Duration {
    interval * u32::try_from(count).unwrap_or(u32::MAX)
}
