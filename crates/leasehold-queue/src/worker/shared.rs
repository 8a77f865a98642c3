//! What the loop and the turns of one queue or partition share.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold_runtime::engine::{self, job_queue};
use leasehold_runtime::{BackendError, Session};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::repeats::Repeats;
use crate::backoff::Backoff;
use crate::delivery::{Delivery, Failure};
use crate::error::WorkError;
use crate::queue::JobQueue;
use crate::slots::Slots;

/// A slot rests this long if its job could not start, or a large backlog would keep it spinning.
const REST_TIME: Duration = Duration::from_secs(1);

/// The handler without its type, so that the worker is compiled only once.
pub(super) type Handler = dyn Fn(Delivery) -> BoxFuture<'static, Result<(), Failure>> + Send + Sync;

pub(super) struct Worker {
    pub(super) queue: JobQueue,
    pub(super) slots: Slots,
    pub(super) handler: Arc<Handler>,
    /// Partitions share this, as they share the link.
    pub(super) repeats: Arc<Repeats>,
    /// The slot that has reported its stall holds this while it rests.
    reporter: Mutex<()>,
}

impl Worker {
    pub(super) fn new(
        queue: JobQueue,
        slots: Slots,
        handler: Arc<Handler>,
        repeats: Arc<Repeats>,
    ) -> Self {
        Self { queue, slots, handler, repeats, reporter: Mutex::new(()) }
    }

    /// Reports and counts the failure of a call, and sleeps. The server's return cuts the sleep short.
    pub(super) async fn back_off(&self, error: BackendError, failures: &mut u32) {
        self.slots.set_stalled(true);
        self.queue.report_backend(error);
        timeout(Backoff::OF_CALLS.delay(*failures), engine::reconnected(self.session())).await.ok();
        *failures = failures.saturating_add(1);
    }

    pub(super) async fn rest(&self) {
        self.slots.set_stalled(true);
        engine::pause(self.session(), REST_TIME).await.ok();
    }

    /// Rests after trouble that all slots are likely to have, so only one of them reports it at a time.
    pub(super) async fn report_and_rest(&self, stall: &WorkError) {
        let reporter = self.reporter.try_lock();
        if reporter.is_ok() && !self.is_session_closed() {
            self.queue.report(stall);
        }
        self.rest().await;
    }

    pub(super) fn session(&self) -> &Session {
        &self.queue.shared.session
    }

    /// Resolves when a drain or a shutdown begins.
    pub(super) async fn session_closed(&self) -> BackendError {
        loop {
            if let Err(closed) = engine::pause(self.session(), Duration::MAX).await {
                return closed;
            }
        }
    }

    pub(super) fn is_session_closed(&self) -> bool {
        job_queue::is_closed(self.session())
    }

    pub(super) fn may_start_jobs(&self) -> bool {
        !self.slots.is_closed() && !self.is_session_closed()
    }
}

#[expect(clippy::disallowed_methods, reason = "it times runs and turns, on which no lease depends")]
pub(super) fn now() -> Instant {
    Instant::now()
}
