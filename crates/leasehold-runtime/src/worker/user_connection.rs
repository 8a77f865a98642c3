//! Puts the connection or pool of `SessionBuilder::commands` to use, and checks that it leads to the session's database.
//!
//! A session uses only that one connection of the user's. Nothing would check a second one, which the user may have
//! switched to another database (I1). So once the first is discarded, the session opens its own.

use leasehold_lua::{Reply, trial};

use crate::backend::{Commands, Failure, twice};
use crate::error::ConnectError;
use crate::handle::Core;

/// Makes the session's calls use a connection of `commands`. No call may run until [`check`] has passed.
pub(crate) async fn install(core: &Core, commands: &Commands) -> Result<(), Failure> {
    let install = || core.commands.use_connection(commands, &core.events);
    match install().await {
        // One lost packet can cause that.
        Err(failure) if failure.has_timed_out() => install().await,
        outcome => outcome,
    }
}

/// Checks that the session's own connection finds what the user's has written.
pub(crate) async fn check(core: &Core) -> Result<(), ConnectError> {
    match is_mark_elsewhere(core).await {
        Ok(false) => Ok(()),
        Ok(true) => Err(ConnectError::OtherServer),
        Err(failure) => Err(ConnectError::Connect(failure.error)),
    }
}

async fn is_mark_elsewhere(core: &Core) -> Result<bool, Failure> {
    let key = [&core.identity.inbox, &b":mark"[..]].concat();
    let server = core.topology.master_of(b"");
    let mark = trial::mark(&key);
    twice(|| core.commands.call_at(&server, &mark)).await?;
    let is_found = core.background.command(&server, &[b"EXISTS", &key]).await? == Reply::Int(1);
    let has_lasted = core.commands.command(&server, &[b"DEL", &key]).await? == Reply::Int(1);
    if !is_found && !has_lasted {
        // A full server has evicted the mark, so nothing is known about the user's connection.
        core.commands.disconnect_all();
    }
    Ok(!is_found && has_lasted)
}
