//! Keeps tokio's cooperative budget from reordering the Redis calls of a task.

use std::future::poll_fn;
use std::pin::Pin;

/// Exempts every poll. The caller has to bound the work, or it starves other tasks.
pub(crate) use tokio::task::unconstrained;

/// Runs `future`, and exempts its first poll from the cooperative budget.
///
/// When a task has used up its budget, tokio's channels and `select!` return `Pending` although they are ready. A call
/// that is suspended like this before it is sent would be overtaken by later calls of the same task.
pub(crate) fn with_unconstrained_first_poll<F: Future + Unpin>(
    mut future: F,
) -> impl Future<Output = F::Output> {
    let mut is_first = true;
    poll_fn(move |context| match std::mem::take(&mut is_first) {
        true => Pin::new(&mut unconstrained(&mut future)).poll(context),
        false => Pin::new(&mut future).poll(context),
    })
}
