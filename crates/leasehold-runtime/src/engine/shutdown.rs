//! Shutdown hooks for roles, periodic jobs and a queue's workers, whose work must stop before their lock is released.

use crate::guard::{Guard, Mode};
use crate::handle::Task;

/// Even an explicit shutdown does not end this hold, but renews it and waits until the guard is released or dropped. The holder learns
/// of the shutdown from [`pause`](super::pause). Returns `false` if a shutdown has begun already.
#[must_use]
pub fn outlast_shutdown<M: Mode>(guard: &Guard<M>) -> bool {
    guard.hold.session.core.acquisitions.spare(guard.hold.state.plan.uuid())
}

/// Runs `last` on the session's thread, and then releases the lock. A shutdown waits for both.
pub fn release_after<M: Mode>(guard: Guard<M>, last: impl Future<Output = ()> + Send + 'static) {
    let session = guard.hold.session.clone();
    session.give(Task::Finish(Box::pin(async move {
        last.await;
        drop(guard);
    })));
}
