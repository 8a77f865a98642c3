//! A task that makes calls for other tasks of its runtime.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task;

tokio::task_local! {
    static FOR_OTHERS: ();
}

/// Spawns such a task. Its calls keep their order among those of every other task.
pub(crate) fn spawn_for_others(task: impl Future<Output = ()> + Send + 'static) {
    #[expect(clippy::disallowed_methods, reason = "it has to use the connection of this runtime")]
    drop(tokio::spawn(crate::simulation::here(FOR_OTHERS.scope((), task))));
    vacate_lifo_slot();
}

/// Lets any thread run the task that was just woken.
///
/// Tokio keeps the latest such task for the thread that has woken it. If that thread blocks, so does the task, and all
/// that depend on it. An empty task takes its place.
pub(crate) fn vacate_lifo_slot() {
    let has_threads = |it: &Handle| it.runtime_flavor() != RuntimeFlavor::CurrentThread;
    if let Some(runtime) = Handle::try_current().ok().filter(has_threads) {
        drop(runtime.spawn(async {}));
    }
}

/// The running task, if its calls are its own.
pub(crate) fn own_task() -> Option<task::Id> {
    task::try_id().filter(|_| FOR_OTHERS.try_with(|()| ()).is_err())
}
