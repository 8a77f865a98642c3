//! What a server does with other servers: it passes on messages, replicates, and hands over keys.

use std::time::Duration;

use leasehold_testing::Bytes;
use tokio::time::Instant;

use super::links::Address;
use super::relay::{Message, Relay};
use super::{Role, Server, Slots};

impl Server {
    pub(crate) fn host(&self) -> String {
        self.0.lock().membership.host.clone()
    }

    /// From now on, both servers have the same clock.
    pub(crate) fn share_clock_of(&self, other: &Self) {
        let clock = other.0.lock().clock.clone();
        self.0.lock().clock = clock;
    }

    /// Changes the role. The server stops passing on messages.
    pub(crate) fn set_role(&self, role: Role) {
        let mut state = self.0.lock();
        state.redis.set_read_only(matches!(role, Role::Replica { .. }));
        state.membership.set_role(role);
        state.redis.set_replicas(0);
    }

    /// A replica no longer follows this server.
    pub fn lose_replica(&self, replica: &Self) {
        let (host, mut state) = (replica.host(), self.0.lock());
        state.membership.relays.remove(&host);
        let replicas = state.membership.relays.len();
        state.redis.set_replicas(replicas);
    }

    /// A replica attaches to this server again. Its former link is dead, which this server does not notice.
    pub(crate) fn relink(&self, replica: &Self, address: Address) {
        let host = replica.host();
        self.0.lock().membership.link_dies(&host, address);
        self.lose_replica(replica);
        replica.follow(self);
    }

    /// From now on, the subscribers at `peer` also get the messages that are published here.
    pub(crate) fn relay_to(&self, peer: &Self) {
        let (host, relay) = (peer.host(), Relay::to(peer.clone()));
        let mut state = self.0.lock();
        state.pass_on_messages();
        state.membership.relays.insert(host, relay);
    }

    /// Delays the messages to a peer that are published from now on.
    pub(crate) fn hold_messages_to(&self, peer: &Self, until: Instant) {
        let host = peer.host();
        if let Some(relay) = self.0.lock().membership.relays.get_mut(&host) {
            relay.held_until = relay.held_until.max(until);
        }
    }

    /// Sends a peer's message to the subscribers of this server.
    pub(super) async fn deliver(&self, (channel, payload): &Message) {
        self.work(&[]).await;
        let mut state = self.0.lock();
        state.redis.deliver(channel, payload);
        state.send_outputs(None);
    }

    /// Makes `INFO` show a promotion.
    pub(crate) fn note_promotion(&self) {
        let data = self.snapshot();
        let mut state = self.0.lock();
        let id = state.run_id + u64::try_from(state.redis.time().as_micros()).unwrap_or_default();
        state.redis.set_former_id(id, None);
        state.promotion = Some((id, data));
    }

    /// Makes `INFO` show a link to `primary`. The resynchronization is partial if that server was promoted with all of this
    /// one's writes.
    pub(crate) fn resynchronize_with(&self, primary: &Self) {
        let promotion = primary.0.lock().promotion.clone();
        let id = promotion.filter(|(_, data)| *data == self.snapshot()).map_or(0, |(id, _)| id);
        let followed = primary.0.lock().redis.replication_id();
        self.0.lock().redis.set_former_id(id, Some(followed));
    }

    /// Makes this server a replica. It loses its own data.
    pub fn follow(&self, primary: &Self) {
        self.resynchronize_with(primary);
        self.set_role(Role::Replica { primary: primary.clone(), lags_until: Instant::now() });
        primary.relay_to(self);
        self.0.lock().membership.is_replicated = true;
        let mut state = primary.0.lock();
        state.membership.is_replicated = true;
        let replicas = state.membership.relays.len();
        state.redis.set_replicas(replicas);
    }

    /// A replica gets nothing from its primary for a while.
    pub(crate) fn lag(&self, span: Duration) {
        self.catch_up();
        let mut state = self.0.lock();
        let Role::Replica { primary, lags_until } = &mut state.membership.role else { return };
        *lags_until = (*lags_until).max(Instant::now() + span);
        let (primary, until) = (primary.clone(), *lags_until);
        drop(state);
        primary.hold_messages_to(self, until);
    }

    /// Gives a replica the data of its primary, unless it lags. Copying after every write would be slow, so this happens
    /// only when the replica's data is needed.
    pub(crate) fn catch_up(&self) {
        let mut state = self.0.lock();
        let Role::Replica { primary, lags_until } = &state.membership.role else { return };
        if *lags_until <= Instant::now() {
            let data = primary.snapshot_with_marker();
            state.redis.clear();
            data.iter().for_each(|(key, item)| state.redis.insert(key, item));
        }
    }

    /// Changes what a node of a cluster knows about the slots.
    pub(crate) fn change_slots(&self, change: impl FnOnce(&mut Slots)) {
        if let Role::Shard(slots) = &mut self.0.lock().membership.role {
            change(slots);
        }
    }

    /// This sentinel learns the address of another one.
    pub(crate) fn meet_sentinel(&self, other: &Self, address: &str) {
        let id = other.0.lock().membership.sentinel_id();
        self.0.lock().membership.sentinels.insert(id, address.to_owned());
    }

    /// Gives this sentinel a new id, and returns it.
    pub(crate) fn change_sentinel_id(&self) -> String {
        let membership = &mut self.0.lock().membership;
        membership.replacements += 1;
        membership.sentinel_id()
    }

    /// A sentinel subscribes to the hello channel of this server.
    pub(crate) fn add_watcher(&self, host: &str) {
        self.0.lock().membership.watchers.insert(host.to_owned());
    }

    pub(crate) fn remove_watcher(&self, host: &str) {
        self.0.lock().membership.watchers.remove(host);
    }

    /// This sentinel restarts with a configuration that names a host as the primary, and lists no peers.
    pub fn restart_from_template(&self, primary: &str) {
        self.restart(Duration::ZERO);
        self.cut_off_with(primary);
        self.0.lock().membership.sentinels.clear();
    }

    /// This sentinel names a host as the primary, and reports all its peers as down.
    pub fn cut_off_with(&self, primary: &str) {
        self.set_role(Role::Sentinel { primary: primary.to_owned(), is_cut_off: true });
    }

    /// Copies a key to another server, and returns whether it exists.
    pub(crate) fn copy(&self, key: &Bytes, target: &Self) -> bool {
        let item = self.snapshot_with_marker().remove(key);
        item.inspect(|item| target.0.lock().redis.insert(key, item)).is_some()
    }

    /// Moves a key to another server in one step, as `MIGRATE` does.
    pub(crate) fn migrate(&self, key: &Bytes, target: &Self) {
        if self.copy(key, target) {
            self.0.lock().redis.remove(key);
        }
    }

    /// Stops the server's process for a while. Its machine still accepts connections and bytes.
    pub fn freeze(&self, span: Duration) {
        let mut state = self.0.lock();
        state.frozen_until = state.frozen_until.max(Instant::now() + span);
    }

    /// Whether the server is neither down nor frozen.
    pub(crate) fn is_up(&self) -> bool {
        let state = self.0.lock();
        state.down_until.max(state.frozen_until) <= Instant::now()
    }
}
