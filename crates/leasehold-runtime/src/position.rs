//! Reports a waiting acquire's position in the lock's queue to the user, over a `watch` channel.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// How many waiters are ahead, while a call waits for a lock.
///
/// It costs no command: the reply to the acquire contains the position, and so does each check that a waiting session
/// sends anyway: once a second, or less often while Redis is behind. Dead waiters count until the server notices them, so a
/// position can also grow.
///
/// Only the waiters in Redis count. Under overload, a call may first wait in its process, where it has no position yet.
/// The gauge `leasehold_throttled` counts such calls.
///
/// It follows the waits of one request. If that request waits several times at once, it shows whichever position
/// arrived last, so create a request for each wait.
///
/// # Examples
/// ```no_run
/// # async fn run(mut position: leasehold_runtime::Position) {
/// while let Some(ahead) = position.next().await {
///     println!("{ahead} ahead of us");
/// } // the wait is over
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Position(pub(crate) watch::Receiver<Option<u64>>);

impl Position {
    /// The latest position; `None` while the request does not wait.
    pub fn now(&self) -> Option<u64> {
        *self.0.borrow()
    }

    /// Waits for the next position. Returns `None` when the request's wait is over, or when the request was dropped.
    /// After that it can follow the next wait of the same request.
    ///
    /// # Cancel safety
    /// No change is lost.
    pub async fn next(&mut self) -> Option<u64> {
        self.0.changed().await.ok()?;
        *self.0.borrow_and_update()
    }
}

/// The sending side of a [`Position`], for one wait. All waits of a request share the channel.
pub(crate) struct PositionSender {
    position: watch::Sender<Option<u64>>,
    /// Set when the wait ends, so that late updates from the session's thread are ignored. Only accessed under the
    /// channel's lock.
    over: AtomicBool,
}

impl PositionSender {
    pub(crate) fn new(position: watch::Sender<Option<u64>>) -> Self {
        Self { position, over: AtomicBool::new(false) }
    }

    pub(crate) fn publish(&self, ahead: u64) {
        self.position.send_if_modified(|shown| {
            if self.over.load(Ordering::Relaxed) {
                return false;
            }
            let previous = shown.replace(ahead);
            previous != Some(ahead)
        });
    }

    /// Publishes the end of the wait. Further calls do nothing, because the request's next wait may have begun since.
    pub(crate) fn end(&self) {
        self.position.send_if_modified(|shown| {
            let ends_now = !self.over.swap(true, Ordering::Relaxed);
            if ends_now {
                *shown = None;
            }
            ends_now
        });
    }
}
