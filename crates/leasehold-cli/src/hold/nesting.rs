//! Warns a command that waits for a lock that an enclosing command holds, as in `leasehold lock x -- leasehold lock x`.
//!
//! Each command adds the trace of its hold to a variable of its program. A command that has to wait looks for these traces
//! among the holders, so the same name with another kind, prefix or server causes no warning. It goes on waiting, because
//! it may run in the background, and outlive the enclosing command.

use leasehold::{BackendError, Name, Trace};
use leasehold_runtime::engine::Inspect;

use crate::messages::say;

pub(super) const TRACES: &str = "LEASEHOLD_TRACES";

/// The value of [`TRACES`] for a program that runs under this hold.
pub(super) fn traces_with(own: Trace) -> String {
    std::env::var(TRACES).map_or_else(|_| own.to_string(), |outer| format!("{outer} {own}"))
}

/// Warns if enclosing commands leave no room for `permits`. A lock counts as one permit: even a reader that has to wait is
/// behind a writer, which waits for the enclosing reader.
pub(super) async fn warn_of_deadlock(
    lock: &Inspect,
    name: &Name,
    permits: u32,
) -> Result<(), BackendError> {
    let Ok(traces) = std::env::var(TRACES) else { return Ok(()) };
    let mut enclosing = lock.all_holders().await?;
    enclosing.retain(|holder| !holder.cooling && traces.contains(&holder.trace.to_string()));
    let Some(holder) = enclosing.first() else { return Ok(()) };
    let held: u32 = enclosing.iter().map(|holder| holder.permits).sum();
    if held + permits > lock.inspection(0).await?.limit {
        say(format!(
            "probable deadlock: \"{name}\" is held by the leasehold command that started this one (pid {}); \
             waiting until that command ends",
            holder.pid
        ));
    }
    Ok(())
}
