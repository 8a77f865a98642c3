//! `purge`: clears every key of a queue.

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold::{JobQueue, Session};

use super::pages::{List, Pages};
use super::target::{Target, count_jobs};
use crate::failure::Failure;
use crate::messages::say;
use crate::release::NOTHING_DONE;

/// Each can take Redis a few milliseconds, and other clients wait behind all of them.
const MAX_CLEARS_IN_FLIGHT: usize = 8;

#[derive(Args)]
#[command(
    after_help = "Pause the queue first. Producers can go on, but their new jobs may be deleted too.\n\
    Running jobs go on, and are not retried. Dead letters stay."
)]
pub(crate) struct Purge {
    #[command(flatten)]
    target: Target,
    /// Confirm that the jobs are to be deleted. This cannot be undone
    #[arg(long, required = true)]
    yes: bool,
}

impl Purge {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let queue = &self.target.open(session)?;
        let mut deleted = 0;
        let purged = purge(queue, &mut deleted).await;
        if purged.is_err() && deleted > 0 {
            say(format!(
                "the purge is unfinished, and has deleted at least {}",
                count_jobs(deleted)
            ));
        }
        purged?;
        // An empty queue is no failure, or `purge && resume` would leave it paused.
        self.target
            .print_changed(queue, "deleted", deleted, "the queue has no jobs")
            .await
            .map(|_| 0)
    }
}

/// New keys come last in the list, so this ends after as many keys as there were at first.
async fn purge(queue: &JobQueue, deleted: &mut u64) -> Result<(), Failure> {
    let mut left = usize::try_from(queue.status().await?.keys).unwrap_or(usize::MAX);
    let mut pages = Pages::of(queue, List::First);
    loop {
        let status = queue.status().await?;
        if status.resumes_in.is_none() {
            return Err(Failure::new(
                NOTHING_DONE,
                "the queue is not paused; a purge needs a pause",
            ));
        }
        let page = if left > 0 { pages.next().await? } else { None };
        let Some(mut jobs) = page else {
            if status.is_damaged {
                let text = "the queue is damaged, so jobs may be left; repair it, and purge it again before you resume";
                return Err(Failure::new(NOTHING_DONE, text));
            }
            return Ok(());
        };
        jobs.truncate(left);
        left -= jobs.len();
        let clears = stream::iter(&jobs).map(|job| queue.clear(&job.key));
        let mut clears = clears.buffer_unordered(MAX_CLEARS_IN_FLIGHT);
        while let Some(count) = clears.try_next().await? {
            *deleted += count;
        }
    }
}
