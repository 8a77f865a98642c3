//! Brings back the jobs that the queue's own master has, and corrects the indexes.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use leasehold_lua::queue::numbers;
use leasehold_lua::queue::repair::{INDEXES, Indexed, Obstacle, Pruned, Restored, START, field};
use leasehold_runtime::{AcquireError, engine};

use super::inventory::{Identity, Inventory, Place, identity_of, newest_first};
use super::report::{RepairError, RepairEvent};
use super::steps::{MAX_JOBS_PER_STEP, PASSES, Repair};
use crate::push::JOB_OVERHEAD_BYTES;

/// A round is repeated if it has found an outdated entry, or if a dead letter has come or gone meanwhile.
const MAX_ROUNDS: u32 = 5;

/// No run begins during the pause, so all running jobs share one minute.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_POLLS: u32 = 300;

/// In place of a job's number, this asks to skip the key's lost first jobs.
const ONLY_SKIP: u64 = 0;

impl Repair<'_> {
    pub(super) async fn rebuild(&mut self) -> Result<(), RepairError> {
        // The jobs of outdated entries are stranded by the repair itself, so they don't count as brought back.
        let mut unlisted = 0;
        let mut found = BTreeSet::new();
        for _ in 0..MAX_ROUNDS {
            let unlisted_before = unlisted;
            let totals = self.step(|steps| steps.totals(None), numbers).await?;
            let (stranded, dead) = self.take_inventory(&mut found).await?;
            let floor = stranded.next_number().max(dead.next_number()) + stranded.0.len() as u64;
            let is_counted = self.list_dead_letters(dead, totals).await?;
            unlisted += self.restore(floor, &mut newest_first(stranded)).await?;
            if is_counted && unlisted == unlisted_before {
                self.restored = self.restored.saturating_sub(unlisted);
                self.index().await?;
                self.prune().await?;
                return self.confirm(found).await;
            }
        }
        Err(RepairError::Interrupted)
    }

    /// A resent step can't tell a job that it has renumbered from one that is lost. So the repair ends by looking for all
    /// jobs that it has `found` stranded. None of them can have finished, because no run begins during the pause.
    async fn confirm(&mut self, found: BTreeSet<Identity>) -> Result<(), RepairError> {
        let missing = self.missing_at_owner(found).await?;
        if missing.is_empty() { Ok(()) } else { Err(RepairError::Vanished) }
    }

    /// The stranded jobs with the times of their pushes, and the dead letters with their sizes. Adds the former to `found`.
    async fn take_inventory(
        &mut self,
        found: &mut BTreeSet<Identity>,
    ) -> Result<(Inventory<u64>, Inventory<u64>), RepairError> {
        let mut stranded = Inventory::new();
        let mut dead = Inventory::new();
        self.scan(false, |job| {
            let size = job.bytes + (job.key.len() + JOB_OVERHEAD_BYTES) as u64;
            if job.is_dead {
                dead.insert(job.key, job.number, size);
            } else {
                found.insert(identity_of(&job));
                stranded.insert(job.key, job.number, job.pushed_us);
            }
            ControlFlow::Continue(())
        })
        .await?;
        Ok((stranded, dead))
    }

    /// Gets their totals from before the scan. Returns whether the totals agree with the scan now.
    async fn list_dead_letters(
        &mut self,
        dead: Inventory<u64>,
        [old_jobs, old_bytes]: [u64; 2],
    ) -> Result<bool, RepairError> {
        let jobs = dead.0.len() as u64;
        let bytes = dead.0.values().sum();
        let count = [old_jobs, old_bytes, jobs, bytes, dead.next_number()];
        let totals = self.step(|steps| steps.totals(Some(count)), numbers).await?;
        let mut rest = dead.0.into_keys();
        let mut batch = Vec::new();
        while let Some(fields) = refill(&mut batch, &mut rest) {
            let [done] = self.step(|steps| steps.dead_letters(&fields), numbers).await?;
            batch.drain(..batch.len().min(done.try_into().unwrap_or(usize::MAX)));
        }
        Ok(totals == [jobs, bytes])
    }

    /// Puts each job in front of its key. Returns how many other jobs it has stranded, which need another round.
    async fn restore(
        &mut self,
        floor: u64,
        jobs: &mut (dyn Iterator<Item = Place> + Send),
    ) -> Result<u64, RepairError> {
        let mut rest = jobs.peekable();
        let mut batch = Vec::new();
        let mut consent = None;
        let mut unlisted = 0;
        while let Some(fields) = refill(&mut batch, &mut rest) {
            let Restored { done, lost, obstacle } =
                self.step(|steps| steps.restore(floor, consent, &fields), Restored::decode).await?;
            let handled = batch.drain(..batch.len().min(done as usize));
            let moved = handled.filter(|(_, number)| *number != ONLY_SKIP).count();
            self.restored += moved as u64;
            if moved > 0 {
                self.note_move();
            }
            if lost > 0 {
                (self.report)(RepairEvent::Lost(lost));
            }
            consent = obstacle;
            let Some((obstacle, (key, _))) = obstacle.zip(batch.first().cloned()) else { continue };
            match obstacle {
                Obstacle::Running => self.wait_for_run(&key).await?,
                // The report comes first, so that no lost reply can hide the change.
                Obstacle::Unblocks => (self.report)(RepairEvent::Unblocked(&key)),
                Obstacle::Conflict => {
                    let [jobs] = self.step(|steps| steps.unlist(floor, &key), numbers).await?;
                    unlisted += jobs.max(1); // The duplicate of that call finds none.
                    self.note_move();
                    batch.retain(|(other, _)| *other != key);
                    while rest.next_if(|(other, _)| *other == key).is_some() {}
                }
            }
        }
        Ok(unlisted)
    }

    /// A job that is no longer first could not be finished, so it would run before and after the older jobs.
    async fn wait_for_run(&mut self, key: &str) -> Result<(), RepairError> {
        let lock = self.queue.lock(key).map_err(AcquireError::from)?;
        let polls_before = self.polls;
        while lock.is_locked().await? {
            if self.polls == MAX_POLLS {
                return Err(RepairError::StillRunning { key: key.into() });
            }
            if self.polls == polls_before {
                (self.report)(RepairEvent::Waiting(key));
            }
            self.polls += 1;
            engine::pause(&self.queue.shared.session, POLL_INTERVAL).await?;
        }
        Ok(())
    }

    async fn index(&mut self) -> Result<(), RepairError> {
        let mut cursor = START.to_owned();
        let mut passes = 0;
        while passes < PASSES {
            let page = self.step(|steps| steps.index(&cursor), Indexed::decode).await?;
            self.checked += page.read;
            self.restored += page.rescheduled;
            let mut headless = page.headless.into_iter().map(|key| (key.into(), ONLY_SKIP));
            self.restore(0, &mut headless).await?;
            cursor = page.cursor;
            passes += u32::from(cursor == START);
        }
        Ok(())
    }

    async fn prune(&mut self) -> Result<(), RepairError> {
        for index in INDEXES {
            let mut cursor = Some((0, Vec::new()));
            while let Some(after) = cursor {
                let page = self.step(|steps| steps.prune(index, &after), Pruned::decode).await?;
                self.checked += page.read;
                cursor = page.next;
            }
        }
        Ok(())
    }
}

/// Tops up the `batch`, and returns its fields unless it is empty. A call may handle only the first of them.
pub(super) fn refill(
    batch: &mut Vec<Place>,
    rest: &mut impl Iterator<Item = Place>,
) -> Option<Vec<String>> {
    batch.extend(rest.take(MAX_JOBS_PER_STEP - batch.len()));
    (!batch.is_empty()).then(|| batch.iter().map(|(key, number)| field(key, *number)).collect())
}
