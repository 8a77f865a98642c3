//! The queue that a subcommand is about, and the output that the subcommands share.

use clap::Args;
use leasehold::queue::Status;
use leasehold::{ConfigError, JobQueue, Session};
use leasehold_runtime::engine::in_quotes;

use super::rows::{Changed, QueueRow, Queues};
use crate::failure::Failure;
use crate::messages::say;
use crate::release::NOTHING_DONE;
use crate::report::Output;
use crate::spelling::{quoted, unescaped};

#[derive(Args)]
pub(crate) struct Target {
    /// Name of the queue
    pub(super) queue: String,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Target {
    pub(super) fn open(&self, session: &Session) -> Result<JobQueue, ConfigError> {
        JobQueue::new(session, &self.queue)
    }

    pub(super) async fn print_status(&self, queue: &JobQueue) -> Result<u8, Failure> {
        let queues = vec![QueueRow::of(&self.queue, &queue.status().await?)];
        self.output.print(Queues { queues }, Queues::table)
    }

    pub(super) async fn print_changed(
        &self,
        queue: &JobQueue,
        verb: &str,
        changed: u64,
        why_none: &str,
    ) -> Result<u8, Failure> {
        if changed == 0 {
            say(why_none);
            self.hint_if_empty(queue).await;
        }
        self.output.print(Changed { changed }, |_| format!("{verb} {}", count_jobs(changed)))?;
        Ok(if changed == 0 { NOTHING_DONE } else { 0 })
    }

    /// Redis cannot tell an empty queue from one that never existed. Programs that poll for JSON get no hint.
    pub(super) async fn hint_if_empty(&self, queue: &JobQueue) {
        if !self.output.is_json() && queue.status().await.is_ok_and(|it| it == Status::default()) {
            say(format!(
                "nothing is stored for the queue {}: it is empty or partitioned, or its name or --prefix is mistyped",
                in_quotes(&self.queue)
            ));
            suggest_spelling("queue", &self.queue);
        }
    }
}

pub(super) fn count_jobs(count: u64) -> String {
    format!("{count} {}", if count == 1 { "job" } else { "jobs" })
}

/// Says what to type if `given` looks as if it was pasted from a table.
pub(super) fn suggest_spelling(what: &str, given: &str) {
    if let Some(name) = unescaped(given) {
        say(format!("for the {what} that tables show as {given}, type {}", quoted(&name)));
    }
}
