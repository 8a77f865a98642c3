//! `force-release` takes a lock away from its holder, and `cancel` removes waiters from the queue of a fair lock.
//!
//! Both can select by *trace*: the id of a holder or waiter that `inspect` and `queue` print.

use clap::{ArgGroup, Args, ValueEnum};
use leasehold::FairLock;

use crate::connect::Connection;
use crate::failure::Failure;
use crate::inventory::inspector;
use crate::kind::Kind;
use crate::messages::say;
use crate::pattern::FullName;
use crate::report::{Holder, Lock, Locks, Output, Waiter, table};
use crate::show::{Named, suggest_name};

/// The exit code if there was nothing to show, end or change.
pub(crate) const NOTHING_DONE: u8 = 1;

#[derive(Args)]
#[command(group = ArgGroup::new("which").args(["trace", "all"]).required(true))]
pub(crate) struct ForceRelease {
    #[command(flatten)]
    lock: Named,
    /// The hold to end, as `inspect` shows it. If it has ended meanwhile, the next holder keeps the lock
    #[arg(long)]
    trace: Option<String>,
    /// End all holds of this name
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Args)]
#[command(group = ArgGroup::new("which").args(["trace", "label", "all"]).required(true))]
pub(crate) struct Cancel {
    #[command(flatten)]
    lock: FullName,
    /// The waiter to remove, as `queue` shows it. A waiter that has got the lock meanwhile keeps the lock
    #[arg(long)]
    trace: Option<String>,
    /// Remove the waiters with exactly this label
    #[arg(long)]
    label: Option<String>,
    /// Remove all waiters
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: Output,
}

/// Ends holds, and prints them.
pub(crate) async fn force(connection: &Connection, force: ForceRelease) -> Result<u8, Failure> {
    let name = force.lock.name.read()?;
    let session = connection.open().await?;
    let kinds = force.lock.kind.map_or_else(|| Kind::value_variants().to_vec(), |it| vec![it]);
    let mut locks = Vec::new();
    for kind in kinds {
        let Some(inspect) = inspector(&session, kind, &name)? else { continue };
        let is_meant = |holder: &leasehold::Holder| {
            force.trace.as_ref().is_none_or(|trace| *trace == holder.trace.to_string())
        };
        let ended = inspect.force_release(is_meant).await?;
        if !ended.is_empty() {
            let holders = ended.into_iter().map(Holder::from).collect();
            locks.push(Lock { holders, ..Lock::new(kind, &name) });
        }
    }
    if locks.is_empty() {
        say("nobody holds it like that (any more)");
        suggest_name(&session, &name).await;
    }
    let code = if locks.is_empty() { NOTHING_DONE } else { 0 };
    force.output.print(Locks { locks }, |ended| {
        let holders = ended.locks.iter().flat_map(|lock| &lock.holders);
        let holders = holders.map(|holder| [holder.title()]);
        table(["RELEASED; IT MAY STILL BE WORKING FOR A MOMENT"], holders)
    })?;
    Ok(code)
}

/// Removes waiters, and prints them.
pub(crate) async fn cancel(connection: &Connection, cancel: Cancel) -> Result<u8, Failure> {
    let name = cancel.lock.read()?;
    let session = connection.open().await?;
    let lock = FairLock::new(&session, name.clone())?;
    let is_meant = |waiter: &leasehold::Waiter| {
        cancel.trace.as_ref().is_none_or(|trace| *trace == waiter.trace.to_string())
            && cancel.label.as_ref().is_none_or(|label| *label == waiter.label)
    };
    let waiters: Vec<_> = lock.cancel(is_meant).await?.into_iter().map(Waiter::from).collect();
    let (code, locks) = if waiters.is_empty() {
        say(format!(
            "no such waiter of the fair lock \"{name}\"; other kinds cannot cancel a wait"
        ));
        suggest_name(&session, &name).await;
        (NOTHING_DONE, Vec::new())
    } else {
        let waiting = lock.queue().await?.length;
        (0, vec![Lock { waiters, waiting, ..Lock::new(Kind::Fair, &name) }])
    };
    cancel.output.print(Locks { locks }, |ended| {
        let waiters = ended.locks.iter().flat_map(|lock| &lock.waiters);
        table(["CANCELLED"], waiters.map(|waiter| [waiter.title()]))
    })?;
    Ok(code)
}
