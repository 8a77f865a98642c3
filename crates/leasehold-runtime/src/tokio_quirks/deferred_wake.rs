//! Defers work until the current thread has run its ready tasks. Batching uses this to collect calls and deliver
//! replies.
//!
//! Tokio does not wake a task that calls `yield_now` at once. The thread first runs its ready tasks and polls for I/O,
//! and then calls the deferred wakers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::task::AtomicWaker;

use crate::sync::Mutex;

/// No other thread can steal a task that has yielded. So if the next task blocks this thread, a timer ends the wait.
const YIELD_TIMEOUT: Duration = Duration::from_millis(2);

/// Yields until this thread has run its ready tasks, or until [`YIELD_TIMEOUT`] is over.
pub(crate) async fn yield_to_ready_tasks() {
    tokio::time::timeout(YIELD_TIMEOUT, tokio::task::yield_now()).await.unwrap_or_default();
}

/// Yields, and runs `wake_others` from inside this task's deferred waker. This is only an optimisation.
///
/// When a task wakes several others, tokio unparks an idle thread for each of them. If the kernel puts that thread on
/// the same core, it preempts the waking task, runs the woken task and parks again: two context switches per task.
/// While tokio calls deferred wakers, it collects all woken tasks and unparks another thread only once. On two cores,
/// that makes 64 tasks with uncontended mutexes about 15 % faster. Semaphores, contended locks and small numbers of
/// tasks gain nothing.
pub(crate) async fn wake_after_ready_tasks(wake_others: impl FnOnce() + Send + 'static) {
    let work = Arc::new(Work { once: Mutex::new(Some(wake_others)), task: AtomicWaker::new() });
    let waker = Waker::from(work.clone());
    let mut waiting = pin!(yield_to_ready_tasks());
    poll_fn(|context| {
        work.task.register(context.waker());
        waiting.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await;
    work.run(); // Something else may have woken the task first.
}

/// A waker that does some work before it wakes its task.
struct Work<F> {
    once: Mutex<Option<F>>,
    task: AtomicWaker,
}

impl<F: FnOnce()> Work<F> {
    fn run(&self) {
        let once = self.once.lock().take();
        if let Some(work) = once {
            work();
        }
    }
}

impl<F: FnOnce()> Wake for Work<F> {
    fn wake(self: Arc<Self>) {
        self.run();
        self.task.wake();
    }
}
