//! `pause` and `resume`: stop a semaphore from granting permits for a while, and let it grant them again.

use std::time::Duration;

use clap::Args;
use leasehold::semaphore::PauseError;
use leasehold::{Name, Semaphore, Session};

use crate::connect::Connection;
use crate::failure::{CONFIG, Failure};
use crate::inventory::named;
use crate::kind::Kind;
use crate::messages::say;
use crate::pattern::FullName;
use crate::release::NOTHING_DONE;
use crate::report::{Lock, Locks, Output, SUMMARY, table};
use crate::show::{suggest_name, warn_if_unused};
use crate::times;

/// `Semaphore::new` needs a limit, but neither subcommand writes it to Redis.
const UNUSED_LIMIT: u32 = 1;

#[derive(Args)]
pub(crate) struct Pause {
    #[command(flatten)]
    semaphore: FullName,
    /// How long from now, at most 7 days. It replaces an earlier pause
    #[arg(value_parser = times::parse)]
    duration: Duration,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
pub(crate) struct Resume {
    #[command(flatten)]
    semaphore: FullName,
    #[command(flatten)]
    output: Output,
}

/// Pauses the semaphore, and prints its resulting state.
pub(crate) async fn pause(connection: &Connection, it: Pause) -> Result<u8, Failure> {
    let name = it.semaphore.read()?;
    let session = connection.open().await?;
    let semaphore = Semaphore::new(&session, name.clone(), UNUSED_LIMIT)?;
    semaphore.pause(it.duration).await.map_err(failure)?;
    let locks = read(&session, &name).await?;
    warn_if_unused(&session, &name, locks.first(), "is paused").await;
    print(&it.output, locks)
}

/// Ends the pause, if any, and prints the semaphore's resulting state.
pub(crate) async fn resume(connection: &Connection, it: Resume) -> Result<u8, Failure> {
    let name = it.semaphore.read()?;
    let session = connection.open().await?;
    let semaphore = Semaphore::new(&session, name.clone(), UNUSED_LIMIT)?;
    let is_paused = semaphore.usage().await?.resumes_in.is_some();
    if is_paused {
        semaphore.resume().await?;
    } else {
        say(format!("\"{name}\" is not paused"));
        suggest_name(&session, &name).await;
    }
    print(&it.output, read(&session, &name).await?)?;
    Ok(if is_paused { 0 } else { NOTHING_DONE })
}

async fn read(session: &Session, name: &Name) -> Result<Vec<Lock>, Failure> {
    named(session, Some(Kind::Semaphore), name).await
}

fn print(output: &Output, locks: Vec<Lock>) -> Result<u8, Failure> {
    output.print(Locks { locks }, |found| table(SUMMARY, found.locks.iter().map(Lock::summary)))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are about the limit")]
fn failure(error: PauseError) -> Failure {
    match error {
        PauseError::Config(error) => error.into(),
        PauseError::Backend(error) => error.into(),
        other => Failure::new(CONFIG, other.to_string()),
    }
}
