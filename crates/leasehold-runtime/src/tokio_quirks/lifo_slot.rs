//! Supports a task that sends Redis calls on behalf of other tasks, as the dispatcher of admission control does.
//!
//! Such a task must not get stuck in the LIFO slot of a blocked thread. It is also flagged with a task-local, because
//! batching preserves the order of calls per task, and this task's calls may belong to any task.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task;

tokio::task_local! {
    static FOR_OTHERS: ();
}

/// Spawns a task that sends calls for other tasks. Its calls for a lock stay in order with those of every other task.
pub(crate) fn spawn_for_others(task: impl Future<Output = ()> + Send + 'static) {
    #[expect(clippy::disallowed_methods, reason = "it has to use the connection of this runtime")]
    drop(tokio::spawn(crate::simulation::here(for_others(task))));
    vacate_lifo_slot();
}

/// Keeps the calls of `future` for a lock in order with those of every task.
pub(crate) fn for_others<F: Future>(future: F) -> impl Future<Output = F::Output> {
    FOR_OTHERS.scope((), future)
}

/// Lets any thread run the task that was just woken.
///
/// Tokio keeps the most recently woken task in the waking thread's LIFO slot, where no other thread can steal it. If
/// that thread blocks, the task stalls. Spawning an empty task pushes it out into the normal run queue.
pub(crate) fn vacate_lifo_slot() {
    let has_threads = |it: &Handle| it.runtime_flavor() != RuntimeFlavor::CurrentThread;
    if let Some(runtime) = Handle::try_current().ok().filter(has_threads) {
        drop(runtime.spawn(async {}));
    }
}

/// Whether this runs within [`for_others`].
pub(crate) fn is_for_others() -> bool {
    FOR_OTHERS.try_with(|()| ()).is_ok()
}

/// The id of the running task. `None` outside a task, and within [`for_others`].
pub(crate) fn own_task() -> Option<task::Id> {
    task::try_id().filter(|_| !is_for_others())
}
