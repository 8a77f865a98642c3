//! Fetches *stray* jobs: those that a resharding has left on a node that does not own their slot.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use leasehold_lua::Reply;
use leasehold_lua::queue::numbers;
use leasehold_lua::queue::repair::{JobPage, START, Stray, stray, values};
use leasehold_runtime::BackendError;
use leasehold_runtime::engine::job_queue;
use leasehold_runtime::engine::masters::{Master, pattern_for};

use super::inventory::{Identity, Inventory, identity_of};
use super::rebuild::refill;
use super::report::RepairError;
use super::room::{self, Incoming};
use super::steps::{Repair, UNUSED_NAME, check_refusal, lock_of, needs, owner_of};

const MAX_REPLICA_WAIT: Duration = Duration::from_secs(10);

impl Repair<'_> {
    pub(super) async fn import(&mut self, node: &Master) -> Result<(), RepairError> {
        let unused_key = lock_of(self.queue, UNUSED_NAME)?.keys().holds.clone();
        let lock_keys = pattern_for(&unused_key[..unused_key.len() - UNUSED_NAME.len()]);
        self.check_importing(node).await?;
        needs("unlink", unlink(node, &unused_key).await)?;
        needs("scan", node.scan(&mut None, &lock_keys).await)?;
        let connected = needs("info", owner_of(self.queue).replicas().await)?;
        needs("wait", self.wait_for_replicas(0).await)?;

        let (strays, bytes) = needs("hscan", self.list_strays(node).await)?;
        if let Some(longest_key) = strays.0.keys().map(|(key, _)| key.len() as u64).max() {
            let incoming = Incoming { jobs: strays.0.len() as u64, bytes, longest_key };
            room::check(self.queue, incoming).await?;
        }
        let all = Vec::from_iter(strays.0.values().copied());
        let copied = self.copy(node, strays).await?;
        self.rebuild().await?;
        if !self.missing_at_owner(BTreeSet::from_iter(all)).await?.is_empty() {
            return Err(RepairError::Interrupted);
        }
        // A copy that has filled a gap in its key was not stranded.
        self.restored = self.restored.max(copied);
        // A replica that has lost its link meanwhile lacks the copies, and may still be promoted.
        let connected = owner_of(self.queue).replicas().await?.max(connected);
        self.wait_for_replicas(connected).await?;
        self.remove_stray_keys(node, &lock_keys).await
    }

    /// Stores the jobs that the owner lacks, and returns their number.
    async fn copy(
        &mut self,
        node: &Master,
        mut strays: Inventory<Identity>,
    ) -> Result<u64, RepairError> {
        let missing = self.missing_at_owner(strays.0.values().copied().collect()).await?;
        strays.0.retain(|_, identity| missing.contains(identity));
        let count = strays.0.len() as u64;
        // The newest go first, so that the rest still fit in front after half an import and a plain repair.
        let mut rest = strays.0.into_keys().rev();
        let mut batch = Vec::new();
        while let Some(fields) = refill(&mut batch, &mut rest) {
            let reply = self.ask_stray(node, Stray::Read(&fields)).await?;
            let values = values(&reply).map_err(BackendError::from)?;
            if values.is_empty() {
                return Err(RepairError::Interrupted);
            }
            let [] = self.step(|steps| steps.store(&fields, &values), numbers).await?;
            self.note_move();
            self.checked += values.len() as u64;
            batch.drain(..batch.len().min(values.len()));
        }
        Ok(count)
    }

    /// The stray jobs, and their total size.
    async fn list_strays(
        &mut self,
        node: &Master,
    ) -> Result<(Inventory<Identity>, u64), RepairError> {
        let mut bytes = 0;
        let mut strays = Inventory::new();
        let mut cursor = Some(START.to_owned());
        while let Some(after) = cursor {
            let reply = self.ask_stray(node, Stray::Scan(&after)).await?;
            let page = JobPage::decode(&reply).map_err(BackendError::from)?;
            for job in page.jobs {
                let identity = identity_of(&job);
                bytes += job.bytes + job.key.len() as u64;
                strays.insert(job.key, job.number, identity);
            }
            self.checked += page.read;
            self.report_progress();
            cursor = Some(page.cursor).filter(|next| next != START);
        }
        // Nobody writes there, so the count shows whether the scan has found everything.
        let reply = self.ask_stray(node, Stray::Count).await?;
        let [count] = numbers(&reply).map_err(BackendError::from)?;
        if count == strays.0.len() as u64 {
            Ok((strays, bytes))
        } else {
            Err(RepairError::Interrupted)
        }
    }

    /// Waits until this many of the owner's replicas have all steps so far.
    async fn wait_for_replicas(&mut self, count: u32) -> Result<(), RepairError> {
        let replicas = (count, MAX_REPLICA_WAIT);
        let session = &self.queue.shared.session;
        let asking =
            job_queue::ask_confirmed(session, replicas, Duration::MAX, self.steps.totals(None));
        let answer = Box::pin(asking).await?;
        check_refusal(&answer.reply)?;
        answer.unconfirmed.map_or(Ok(()), |error| Err(error.into()))
    }

    /// The keys of the queue's locks go too. `redis-cli --cluster fix` would give the slot to the node with the most keys.
    async fn remove_stray_keys(
        &mut self,
        node: &Master,
        lock_keys: &[u8],
    ) -> Result<(), RepairError> {
        self.check_importing(node).await?;
        let keys = Vec::from_iter(self.queue.shared.calls.keys());
        try_join_all(keys.into_iter().map(|key| unlink(node, key))).await?;
        let mut cursor = None;
        loop {
            let keys = node.scan(&mut cursor, lock_keys).await?;
            if !keys.is_empty() {
                self.check_importing(node).await?;
            }
            try_join_all(keys.iter().map(|key| unlink(node, key))).await?;
            self.checked += keys.len() as u64;
            self.report_progress();
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// If the node has become the owner, its keys are the queue itself.
    async fn check_importing(&mut self, node: &Master) -> Result<(), RepairError> {
        let key = self.queue.shared.calls.jobs_key();
        let is_importing = node.is_importing(&stray(key, Stray::Count)).await?;
        if is_importing && !node.owns(key) { Ok(()) } else { Err(RepairError::Interrupted) }
    }

    async fn ask_stray(&mut self, node: &Master, action: Stray<'_>) -> Result<Reply, BackendError> {
        node.ask_importing(&stray(self.queue.shared.calls.jobs_key(), action)).await
    }
}

async fn unlink(node: &Master, key: &[u8]) -> Result<Reply, BackendError> {
    node.ask_importing(&stray(key, Stray::Unlink)).await
}
