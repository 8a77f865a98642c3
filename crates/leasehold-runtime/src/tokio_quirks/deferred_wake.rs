//! The moment when a thread of tokio has run its ready tasks, polls for I/O, and wakes those that have yielded.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::task::AtomicWaker;

use crate::mutex::Mutex;

/// No other thread can take over a task that has yielded. So if the next task blocks this thread, a timer ends the wait.
const YIELD_TIMEOUT: Duration = Duration::from_millis(2);

/// Waits for the next lull.
pub(crate) async fn yield_to_ready_tasks() {
    tokio::time::timeout(YIELD_TIMEOUT, tokio::task::yield_now()).await.unwrap_or_default();
}

/// Runs `wake_others` in the next lull, as a part of waking this task. Only speed depends on that.
///
/// When a task wakes several others, tokio rouses an idle thread for each of them. If the kernel puts that thread on the
/// same core, it interrupts the task, runs the one that is ready and goes back to sleep: two context switches for each.
/// In a lull, tokio collects all that are woken, and rouses another thread once. On two cores, that makes 64 tasks with
/// uncontended mutexes about 15 % faster. Semaphores, busy locks and a few tasks gain nothing.
pub(crate) async fn wake_after_ready_tasks(wake_others: impl FnOnce() + Send + 'static) {
    let work = Arc::new(Work { once: Mutex::new(Some(wake_others)), task: AtomicWaker::new() });
    let (waker, mut waiting) = (Waker::from(work.clone()), pin!(yield_to_ready_tasks()));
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
        once.into_iter().for_each(|work| work());
    }
}

impl<F: FnOnce()> Wake for Work<F> {
    fn wake(self: Arc<Self>) {
        self.run();
        self.task.wake();
    }
}
