//! Warns a command that waits for a lock that an enclosing command holds, as in `leasehold lock x -- leasehold lock x`.
//!
//! A *trace* is the public id of a hold. Each `leasehold` process appends its trace to an environment variable that its
//! command inherits. A nested `leasehold` that has to wait searches the lock's holders for these traces, so the same
//! name with another kind, prefix or server causes no warning. The nested process keeps waiting after the warning,
//! because it may be running in the background and outlive the enclosing command.

use leasehold::{BackendError, Name, Trace};
use leasehold_runtime::engine::Inspect;

use crate::messages::say;

pub(super) const TRACES: &str = "LEASEHOLD_TRACES";

/// The value of [`TRACES`] for a program that runs under this hold.
pub(super) fn traces_with(own: Trace) -> String {
    std::env::var(TRACES).map_or_else(|_| own.to_string(), |outer| format!("{outer} {own}"))
}

/// Warns if enclosing commands hold so many permits that `permits` more exceed the limit. A lock counts as one permit.
/// That is right even for readers: a queued reader is behind a writer, which waits for the enclosing reader.
pub(super) async fn warn_of_deadlock(
    lock: &Inspect,
    name: &Name,
    permits: u32,
    ahead: u64,
) -> Result<(), BackendError> {
    let Ok(traces) = std::env::var(TRACES) else { return Ok(()) };
    let mut enclosing = lock.all_holders().await?;
    enclosing.retain(|holder| !holder.cooling && traces.contains(&holder.trace.to_string()));
    let Some(holder) = enclosing.first() else { return Ok(()) };
    let held: u32 = enclosing.iter().map(|holder| holder.permits).sum();
    // Nobody overtakes a waiter, so this request is also stuck if one ahead of it is.
    let waiters = lock.queue().await?.waiters;
    let waiters = waiters.iter().take(ahead.try_into().unwrap_or(usize::MAX));
    let needed = waiters.map(|waiter| waiter.permits).fold(permits, u32::max);
    if held + needed > lock.inspection(0).await?.limit {
        say(format!(
            "probable deadlock: \"{name}\" is held by the leasehold command that started this one (pid {}); \
             waiting anyway",
            holder.pid
        ));
    }
    Ok(())
}
