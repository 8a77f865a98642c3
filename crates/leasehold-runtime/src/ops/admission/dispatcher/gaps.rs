//! Measures the time for which a blocked thread has kept a dispatcher's task from running. That tells a late runtime from a slow
//! server. One timer serves all calls in flight, because a slow server has thousands of them.

use std::convert::Infallible;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use crate::clock::{Moment, now, sleep_until};
use crate::ops::admission::controller::MAX_QUEUEING_DELAY;
use crate::sync::Mutex;
use crate::tokio_quirks::was_blocked;

#[derive(Default)]
pub(super) struct Gaps(Mutex<Tally>);

#[derive(Default)]
struct Tally {
    watches: usize,
    awake_until: Moment,
    total: Duration,
}

/// The gaps since one call was sent.
pub(super) struct GapWatch<'a> {
    gaps: &'a Gaps,
    before: Duration,
}

impl Gaps {
    /// Afterwards, the task has to poll [`measure`](Self::measure) again.
    pub(super) fn watch(&self) -> GapWatch<'_> {
        let mut tally = self.0.lock();
        if tally.watches == 0 {
            tally.awake_until = now();
        }
        tally.watches += 1;
        GapWatch { gaps: self, before: tally.total() }
    }

    /// Wakes the task every [`MAX_QUEUEING_DELAY`] while there is a watch.
    pub(super) async fn measure(&self) -> Infallible {
        loop {
            let awake_until = poll_fn(|_| match &*self.0.lock() {
                Tally { watches: 0, .. } => Poll::Pending,
                tally => Poll::Ready(tally.awake_until),
            });
            sleep_until(awake_until.await.plus(MAX_QUEUEING_DELAY)).await;
            let mut tally = self.0.lock();
            tally.total();
            tally.awake_until = now();
        }
    }
}

impl Tally {
    /// First adds the gap that ends now, if there is one.
    fn total(&mut self) -> Duration {
        if was_blocked(self.awake_until, MAX_QUEUEING_DELAY) {
            let began = std::mem::replace(&mut self.awake_until, now());
            self.total += self.awake_until.since(began);
        }
        self.total
    }
}

impl GapWatch<'_> {
    pub(super) fn total(&self) -> Duration {
        self.gaps.0.lock().total() - self.before
    }
}

impl Drop for GapWatch<'_> {
    fn drop(&mut self) {
        self.gaps.0.lock().watches -= 1;
    }
}
