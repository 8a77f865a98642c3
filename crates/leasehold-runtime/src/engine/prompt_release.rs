//! Releases a request's permit before its client can send the next request.
//!
//! The worker releases a dropped guard over a connection of its own, so the next acquire may overtake that release. That
//! is harmless if the acquire queues. But a limit that lets nobody wait would refuse it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Fuse;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::guard::{Guard, Mode};
use crate::handle::Task;
use crate::ops::{MIN_WAIT, check_runtime};
use crate::options::LockOptions;
use crate::sync::Mutex;
use crate::tokio_quirks::{for_others, spawn_for_others, unconstrained};

/// A response waits at most this long for the release of its permit.
const MAX_RESPONSE_DELAY: Duration = Duration::from_millis(50);

/// Ends a guard for the tower layer. If its options let callers wait, this only drops it, and returns `None`.
///
/// Otherwise the release is sent ahead of all later acquires of this runtime. The returned future waits for the reply,
/// for at most 50 ms from now. The release goes on if that future is dropped, and only events report its outcome.
pub fn release_promptly<M: Mode>(
    guard: Guard<M>,
) -> Option<impl Future<Output = ()> + Send + Sync + use<M>> {
    if lets_callers_wait(guard.hold.state.plan.options()) || check_runtime().is_err() {
        return None;
    }
    let finished = start_release(guard);
    Some(timeout(MAX_RESPONSE_DELAY, finished.cancelled_owned()).map(drop))
}

fn lets_callers_wait(options: &LockOptions) -> bool {
    options.max_wait.is_none_or(|wait| wait >= MIN_WAIT) && options.max_waiters != Some(0)
}

/// Puts the release on the caller's connection. The returned token is cancelled when the release has finished.
fn start_release<M: Mode>(guard: Guard<M>) -> CancellationToken {
    let session = guard.hold.session.clone();
    let finished = CancellationToken::new();
    let on_finish = finished.clone().drop_guard();
    let mut release = for_others(guard.release().map(|_| drop(on_finish))).boxed().fuse();
    if unconstrained(&mut release).poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready() {
        return finished;
    }
    let release = Arc::new(Mutex::new(release));
    let unfinished = Arc::downgrade(&release);
    let polling = poll_fn(move |context| release.lock().poll_unpin(context));
    let token = finished.clone();
    spawn_for_others(async move {
        tokio::select! {
            biased;
            () = polling => {}
            () = token.cancelled() => {}
        }
    });
    // Nobody may drive the caller's runtime after the response. Dropping the future leaves the release to the worker.
    let response_timeout = session.core.settings.timeouts.response;
    let token = finished.clone();
    session.give(Task::Run(Box::pin(async move {
        if timeout(response_timeout, token.cancelled()).await.is_err()
            && let Some(release) = unfinished.upgrade()
        {
            *release.lock() = Fuse::terminated();
        }
    })));
    finished
}
