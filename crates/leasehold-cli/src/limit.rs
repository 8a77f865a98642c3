//! `limit`: shows, sets or resets the number of permits of a semaphore.

use clap::Args;
use leasehold::Semaphore;
use leasehold::semaphore::LimitError;

use crate::connect::Connection;
use crate::failure::Failure;
use crate::inventory::named;
use crate::kind::Kind;
use crate::messages::say;
use crate::pattern::FullName;
use crate::release::NOTHING_DONE;
use crate::report::{Locks, Output, table};
use crate::show::{suggest_name, warn_if_unused};
use crate::times::short;

#[derive(Args)]
pub(crate) struct Limit {
    #[command(flatten)]
    semaphore: FullName,
    /// Set this limit until --reset, whatever the services are configured with. It lasts 30 days, and then while the
    /// semaphore stays in use. Nobody loses a permit
    #[arg(value_parser = clap::value_parser!(u32).range(1..=999_999_999))]
    limit: Option<u32>,
    /// Undo a limit that was set. The lowest number of the live processes applies again. If there are
    /// none, LIMIT (by default the current limit) applies until the semaphore has been idle for a minute
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    output: Output,
}

/// Applies the requested change, if any, and prints the semaphore's resulting state.
pub(crate) async fn run(connection: &Connection, it: Limit) -> Result<u8, Failure> {
    let name = it.semaphore.read()?;
    let only_reads = it.limit.is_none() && !it.reset;
    let session =
        if only_reads { connection.open_to_read().await } else { connection.open().await }?;
    let read = async || named(&session, Some(Kind::Semaphore), &name).await;
    let stored = read().await?.pop();
    let before = stored.as_ref().and_then(|semaphore| semaphore.limit);
    let semaphore = |limit| Semaphore::new(&session, name.clone(), limit);
    match (it.limit, before) {
        (Some(limit), _) | (None, Some(limit)) if it.reset => {
            semaphore(limit)?.reset_limit().await?
        }
        (Some(limit), _) => semaphore(limit)?.set_limit(limit).await.map_err(failure)?,
        (None, _) => {}
    }
    let locks = read().await?;
    let limit = locks.first().and_then(|semaphore| semaphore.limit);
    if limit.is_none() {
        say(format!("\"{name}\" has no limit at the moment; its next use sets one"));
        suggest_name(&session, &name).await;
    } else if it.limit.is_some() {
        warn_if_unused(&session, &name, stored.as_ref(), "has this limit").await;
    } else if it.reset && limit == before {
        say(
            "the limit is the same as before; if the services want another one, name it with --reset",
        );
    }
    if let Some(left) = locks.first().and_then(|semaphore| semaphore.resumes_in_ms) {
        say(format!("\"{name}\" is paused for another {}", short(left)));
    }
    it.output.print(Locks { locks }, |found| {
        let rows =
            found.locks.iter().filter(|it| it.limit.is_some() || it.waiting > 0).map(|semaphore| {
                let [limit, used] =
                    [semaphore.limit, semaphore.used].map(|it| it.unwrap_or(0).to_string());
                [semaphore.title(), limit, used, semaphore.waiting.to_string()]
            });
        table(["NAME", "LIMIT", "IN USE", "QUEUE"], rows)
    })?;
    Ok(if limit.is_none() { NOTHING_DONE } else { 0 })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are about the number")]
fn failure(error: LimitError) -> Failure {
    match error {
        LimitError::Backend(error) => error.into(),
        other => Failure::usage(other.to_string()),
    }
}
