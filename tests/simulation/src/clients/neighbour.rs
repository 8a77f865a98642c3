//! A task that uses other locks over the same session. In a cluster they are spread over all shards. The checker does
//! not watch them: their trouble must not reach the lock that it watches.

use leasehold_mutex::Mutex;
use leasehold_runtime::{LockOptions, Name};
use tokio::time::{Instant, sleep_until};

use super::Client;
use super::request::stall;

/// In a cluster, one of about this many rounds has more locks than a session cleans up at a time.
const ROUNDS_PER_CROWD: u32 = 8;

impl Client {
    pub(super) async fn use_other_locks(mut self) {
        while Instant::now() < self.until {
            let is_crowd = self.world.cluster().is_some() && self.one_in(ROUNDS_PER_CROWD);
            let count = if is_crowd { 300 } else { self.random.usize(1..4) };
            // A crowd stays for longer, so that its shard may fail before it leaves.
            let end = Instant::now() + self.up_to(if is_crowd { 8_000 } else { 1_000 });
            let (name, group) = (self.next_label(), format!("group {}", self.random.u32(0..8)));
            let use_lock = |task: Self| task.use_other_lock(group.clone(), end);
            self.start_tasks(&name, count, use_lock).await;
            if self.one_in(3) {
                self.open_another_session().await;
            }
            self.pause(1_000).await;
        }
    }

    /// A session knows the first two nodes of a cluster. If one of them has the lock, it needs no other node to open.
    async fn open_another_session(&mut self) {
        let Some(cluster) = self.world.cluster() else { return };
        let others = self.world.other_servers();
        if cluster.nodes[..2].iter().all(|node| others.contains(node)) {
            return;
        }
        let (label, since) = (self.next_label(), Instant::now());
        let opened = self.world.deployment.session(0).connect().await;
        self.world.checker.connect_ended(&label, since, opened.as_ref().err());
    }

    async fn use_other_lock(mut self, group: String, end: Instant) {
        let replicas = u32::from(self.world.replicated().is_some());
        let options = LockOptions::default().wait_replicas(replicas, None);
        let name = Name::in_group(group, self.name.clone());
        let lock = Mutex::with_options(&self.sessions[0], name, options).expect("legal options");
        let (polls, span) = (self.random.u32(1..10), self.up_to(2_000));
        let (guard, _) = stall(polls, span, lock.try_acquire(), || ()).await;
        sleep_until(end).await;
        drop(guard);
    }
}
