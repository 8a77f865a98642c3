//! Rebuilds a damaged queue from its stored jobs.
//!
//! `steps.rs` holds the lock and sends the calls. `inventory.rs` sorts the stranded jobs, `rebuild.rs` brings them back, and
//! `import.rs` first fetches them from another node. `room.rs` checks the server's memory.
//!
//! The steps find the stranded jobs, renumber them to precede their key's first job, and correct the totals and the indexes.
//! Each key's newest jobs come back first. So an unfinished repair leaves only older jobs stranded, and can be repeated.
//!
//! With `repair_from`, `import.rs` first copies the jobs that the owner lacks from the importing node. It unlinks that
//! node's keys only after a scan has found every job at the owner, and `WAIT` has succeeded.
//!
//! A job is *stranded* if it is in `:jobs`, is no dead letter, and its key's entry is missing or doesn't cover its number. The scripts
//! in `lua/repair` of `leasehold-lua` bring such jobs back, while the queue is paused and pushes go on.
//!
//! The client holds the fair lock `\xffrepair` in the queue's group, and sends one bounded *step* at a time. Each step checks the
//! pause and the lock's token. It also replaces the previous step in `:seen`, as the call `repair-<token>-<step>`. If a failover has lost
//! that one, the repair ends (I29).

mod import;
mod inventory;
mod rebuild;
mod report;
mod room;
mod steps;

use leasehold_runtime::engine::masters::Master;

pub use self::report::{RepairError, RepairEvent};
use self::steps::Repair;
use crate::queue::JobQueue;

/// Repairing damage.
impl JobQueue {
    /// Rebuilds the queue from its stored jobs, and returns how many it has brought back. Use it after an eviction or a
    /// partial copy, even if [`Status::is_damaged`](crate::Status::is_damaged) shows nothing.
    ///
    /// [Pause](Self::pause) the queue first. Once the repair has moved a job, the pause lasts for seven days, so
    /// [resume](Self::resume) the queue after a success.
    ///
    /// Producers can go on, except after keys were copied or restored from different moments. **Each push can then
    /// overwrite a stored job**, so stop them until the repair has ended.
    ///
    /// Stranded jobs go in front of their key's other jobs, in the order of their pushes. No job that could still run is
    /// deleted, and a healthy queue stays as it is. The repair needs the permission `+hscan`. It takes a few round trips
    /// for every hundred jobs, and calls `report` as it goes. Before it puts jobs in front of a running one, it waits up to
    /// a minute for that run. It ignores `max_backlog`, and keeps the keys of the jobs in memory, but not their payloads.
    ///
    /// It works on a full server that evicts nothing. **Under an `allkeys` policy, end the evictions first**, or the repair's
    /// own writes can evict all jobs. [`RepairError::NoRoom`] doesn't always prevent that.
    ///
    /// # Not guaranteed
    /// Newer jobs may have run already. Jobs that were running or half [cleared](Self::clear) at the time of the damage can
    /// run again. A job that is no longer first forgets its attempts, its backoff and its block.
    ///
    /// Lost payloads stay lost. The repair skips those at the front of a key, and workers skip and report the others. Until
    /// then, the queue counts as damaged.
    ///
    /// # Errors
    /// After any [`RepairError`], repeat the repair before you resume the queue. Half a repair would run a key's jobs out
    /// of order.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the repair unfinished, as an error does.
    ///
    /// # Examples
    /// If this fails, the queue may stay paused, so call it again.
    /// ```no_run
    /// # use std::time::Duration;
    /// # use leasehold_queue::JobQueue;
    /// async fn mend(queue: &JobQueue) -> Result<(), Box<dyn std::error::Error>> {
    ///     queue.pause(Duration::from_secs(7 * 24 * 3600)).await?;
    ///     let restored = queue.repair(|event| eprintln!("{event:?}")).await?;
    ///     println!("{restored} jobs are back");
    ///     queue.resume().await?;
    ///     Ok(())
    /// }
    /// ```
    pub async fn repair(
        &self,
        mut report: impl FnMut(RepairEvent<'_>) + Send,
    ) -> Result<u64, RepairError> {
        Box::pin(self.repair_from(None, &mut report)).await
    }

    /// For the command: also fetches the jobs of a `node` that is importing the queue's slot, and then removes them there.
    ///
    /// # Errors
    /// As for [`repair`](Self::repair).
    #[doc(hidden)]
    pub async fn repair_from(
        &self,
        node: Option<&Master>,
        report: &mut (dyn FnMut(RepairEvent<'_>) + Send),
    ) -> Result<u64, RepairError> {
        room::check_if_damaged(self).await?;
        let (mut repair, guard) = Repair::begin(self, report).await?;
        let repairing = async {
            repair.try_scan().await?;
            match node {
                Some(node) => Box::pin(repair.import(node)).await,
                None => repair.rebuild().await,
            }
        };
        let repaired = repairing.await;
        drop(guard.release().await); // If this fails, the session goes on trying.
        repaired.map(|()| repair.restored)
    }
}
