//! Puts the connection or pool of `SessionBuilder::commands` to use, and checks that it leads to the session's database.
//!
//! A session uses only that one connection of the user's. Nothing would check a second one, which the user may have
//! switched to another database (I1). So once the first is discarded, the session opens its own.

use std::time::Duration;

use leasehold_lua::{Reply, trial};

use crate::backend::{Commands, Failure, twice};
use crate::clock::{Backoff, Moment, now};
use crate::error::{Cause, ConnectError};
use crate::handle::Core;

/// Installs and checks the user's connection for a lazy session, which may need many attempts.
pub(super) struct LazyCheck {
    commands: Commands,
    /// A refused session installs further connections. Each is lost to its pool, so the attempts in between check the previous one.
    backoff: Backoff,
    next_install: Option<Moment>,
    was_refused: bool,
}

impl LazyCheck {
    pub(super) fn new(commands: Commands) -> Self {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        Self { commands, backoff, next_install: None, was_refused: false }
    }

    /// After a refusal, only a connection of the user's can pass. The session's own always would, because it is compared with
    /// the same database.
    pub(super) async fn run(&mut self, core: &Core) -> Result<(), ConnectError> {
        let checked = self.install_and_check(core).await;
        let has_passed =
            checked.is_ok() && core.commands.has_user_supplied(&core.topology.master_of(b""));
        self.was_refused |= matches!(checked, Err(ConnectError::OtherServer));
        if self.was_refused && !has_passed { Err(ConnectError::OtherServer) } else { checked }
    }

    /// Does without a pool that has no connection to spare. Its users may be waiting for this session, so it might never have one.
    async fn install_and_check(&mut self, core: &Core) -> Result<(), ConnectError> {
        if self.next_install.is_none_or(|at| self.was_refused && at.passed()) {
            if let Err(failure) = install(core, &self.commands).await
                && failure.cause != Cause::Exhausted
            {
                return Err(ConnectError::Connect(failure.error));
            }
            self.next_install = Some(now().plus(self.backoff.next_delay()));
        }
        check(core).await
    }
}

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
