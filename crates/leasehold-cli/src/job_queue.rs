//! `job-queue`: shows, fills and repairs the queues of `leasehold-queue`.

mod edit;
mod list;
mod pages;
mod partitions;
mod printer;
mod purge;
mod push;
mod repair;
mod rows;
mod status;
mod target;

use std::time::Duration;

use clap::Subcommand;
use leasehold::JobQueue;
use leasehold::queue::PauseError;
use leasehold_lua::queue::partitions::read_name;
use leasehold_runtime::engine::in_quotes;

use self::target::Target;
use crate::connect::Connection;
use crate::failure::Failure;
use crate::messages::{CHECK_THE_NAME, say};
use crate::release::NOTHING_DONE;
use crate::report::Output;
use crate::times;

#[derive(Subcommand)]
pub(crate) enum QueueVerb {
    /// Show the backlog, the age of the oldest job, and how long the next key has waited for a slot
    Status {
        /// Name of the queue [default: all queues that have jobs or dead letters]
        queue: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// List the keys, each with its first job
    Keys(list::Keys),
    /// List the jobs of a key in their order
    Jobs(list::KeyJobs),
    /// List the jobs that block their keys, are dead letters, or are being retried
    Failed(list::Failed),
    /// Add a job to the end of a key
    Push(push::Push),
    /// Run failed jobs now, with all their attempts, or release suspects. A dead letter goes to the end of its key
    Retry(edit::Retry),
    /// Delete a failed job, so that the next job of its key can run, or delete all dead letters
    Delete(edit::Delete),
    /// Delete the first job of a key, even if it has not failed or is running
    Skip(edit::Skip),
    /// Delete all jobs of a key, except its dead letters
    Clear(edit::Clear),
    /// Delete all jobs of a paused queue, except its dead letters
    Purge(purge::Purge),
    /// Rebuild a damaged queue from its stored jobs, after an eviction, a partial copy or a resharding
    Repair(repair::Repair),
    /// Start no jobs for a while; running jobs finish, and pushes still work
    Pause {
        #[command(flatten)]
        target: Target,
        /// How long from now, at most 7 days. It replaces an earlier pause
        #[arg(value_parser = times::parse)]
        duration: Duration,
    },
    /// End the pause of a queue
    Resume(Target),
    /// Print the names of the partitions of a queue, for the other commands. It does not connect to Redis
    Partitions(partitions::Partitions),
}

pub(crate) async fn run(connection: &Connection, verb: QueueVerb) -> Result<u8, Failure> {
    if let QueueVerb::Partitions(it) = &verb {
        return it.run();
    }
    let only_reads = matches!(
        verb,
        QueueVerb::Status { .. } | QueueVerb::Keys(_) | QueueVerb::Jobs(_) | QueueVerb::Failed(_)
    );
    let session =
        &if only_reads { connection.open_to_read().await } else { connection.open().await }?;
    match verb {
        QueueVerb::Status { queue: Some(queue), output } => {
            status::of_one(session, &Target { queue, output }).await
        }
        QueueVerb::Status { queue: None, output } => status::of_all(session, &output).await,
        QueueVerb::Keys(it) => it.run(session).await,
        QueueVerb::Jobs(it) => it.run(session).await,
        QueueVerb::Failed(it) => it.run(session).await,
        QueueVerb::Push(it) => it.run(session).await,
        QueueVerb::Retry(it) => it.run(session).await,
        QueueVerb::Delete(it) => it.run(session).await,
        QueueVerb::Skip(it) => it.run(session).await,
        QueueVerb::Clear(it) => it.run(session).await,
        QueueVerb::Partitions(it) => it.run(),
        QueueVerb::Purge(it) => it.run(session).await,
        QueueVerb::Repair(it) => it.run(session).await,
        QueueVerb::Pause { target, duration } => {
            pause(&target.open(session)?, &target, duration).await
        }
        QueueVerb::Resume(target) => resume(&target.open(session)?, &target).await,
    }
}

async fn pause(queue: &JobQueue, target: &Target, duration: Duration) -> Result<u8, Failure> {
    match queue.pause(duration).await {
        Ok(()) => {}
        Err(PauseError::Backend(error)) => return Err(error.into()),
        Err(error) => return Err(Failure::usage(error.to_string())),
    }
    let status = queue.status().await?;
    if status.jobs == 0 && !status.is_damaged && read_name(&target.queue).is_none() {
        say(format!(
            "{} is paused, but has no jobs; {CHECK_THE_NAME}, and if it is partitioned, pause each name that \
             `job-queue partitions` prints",
            in_quotes(&target.queue)
        ));
    }
    target.print_status(queue).await
}

async fn resume(queue: &JobQueue, target: &Target) -> Result<u8, Failure> {
    let status = queue.status().await?;
    let is_paused = status.resumes_in.is_some();
    if is_paused {
        queue.resume().await?;
    } else {
        say(format!("{} is not paused", in_quotes(&target.queue)));
        target.hint_if_empty(queue).await;
    }
    if status.is_damaged {
        say(format!(
            "{} counts as damaged; after a successful repair, that ends when workers have skipped its lost jobs; \
             otherwise pause and repair it now, or its jobs can run out of order",
            in_quotes(&target.queue)
        ));
    }
    target.print_status(queue).await?;
    Ok(if is_paused { 0 } else { NOTHING_DONE })
}
