//! Decides whether a client may hold a lock, and computes its fencing token.

use leasehold_lua::Share;

use super::{FENCE_MS, Hold, Kind, LIMIT_MS, Lock};
use crate::client::Client;

/// If a client reports a token that is further ahead of the server's clock than this, the server ignores it.
const DAY_US: u64 = 86_400_000_000;

/// Whether another client can hold the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    Free,
    Taken,
    /// The client asks for more permits than the limit.
    Never,
}

impl Lock {
    pub(crate) fn held(&self, client: &Client) -> Option<Hold> {
        let is_it = |hold: &&Hold| hold.client.number == client.number && !hold.cools;
        self.holds.iter().find(is_it).copied()
    }

    pub(crate) fn cools(&self, client: &Client) -> bool {
        self.holds.iter().any(|hold| hold.client.number == client.number && hold.cools)
    }

    pub(super) fn drop_hold(&mut self, client: &Client) {
        self.holds.retain(|hold| hold.client.number != client.number);
    }

    pub(super) fn held_by(&self, owner: u32) -> Vec<Hold> {
        let own = self.holds.iter().filter(|hold| hold.client.owner == owner && !hold.cools);
        own.copied().collect()
    }

    fn someone_writes(&self) -> bool {
        self.holds.iter().any(|hold| hold.client.writes())
    }

    pub(super) fn used(&self) -> u32 {
        self.holds.iter().map(|hold| hold.weight).sum()
    }

    /// Whether the lock is free for this client. A writer excludes everybody except its owner's readers, and permits
    /// must not exceed the limit.
    pub(super) fn room(&self, client: &Client) -> Room {
        let own = self.held_by(client.owner).len();
        let fits = match (self.kind, client.share) {
            (Kind::Semaphore, _) => match self.limit {
                Some(limit) if client.weight() > limit => return Room::Never,
                // If the limit was lost, the next call that contains one sets it again.
                limit => limit.is_some_and(|limit| self.used() + client.weight() <= limit),
            },
            (Kind::ReadWrite, Share::Read) => !self.someone_writes(),
            (Kind::ReadWrite, _) if own > 0 => {
                own == self.holds.len() && own < self.most_entries && !self.someone_writes()
            }
            (Kind::ReadWrite | Kind::Exclusive, _) => self.holds.is_empty(),
        };
        if fits && self.pause.is_none() { Room::Free } else { Room::Taken }
    }

    /// Whether the client's owner already holds the lock, so that it need not queue.
    pub(super) fn may_join(&self, client: &Client) -> bool {
        let own = self.held_by(client.owner).len();
        let fits = match self.kind {
            Kind::Exclusive => true,
            Kind::ReadWrite => !client.writes() || self.someone_writes() || own == self.holds.len(),
            Kind::Semaphore => false,
        };
        own > 0 && fits
    }

    pub(super) fn is_crowded(&self, client: &Client) -> bool {
        self.held_by(client.owner).len() >= self.most_entries
    }

    pub(super) fn take(&mut self, client: &Client, lease_ms: u64) {
        let (token, since_ms, weight) = (self.token_for(client), self.now_ms(), client.weight());
        let until_ms = since_ms + lease_ms;
        self.add(Hold { client: *client, since_ms, until_ms, token, weight, cools: false });
    }

    pub(super) fn add(&mut self, hold: Hold) {
        self.keep_limit(hold.until_ms.max(self.now_ms() + LIMIT_MS));
        self.holds.push(hold);
    }

    pub(super) fn keep_limit(&mut self, until_ms: u64) {
        self.limit_until_ms = self.limit_until_ms.max(until_ms);
    }

    /// Each writer gets a larger token, but all holds of one owner share it. A reader gets the token of the last
    /// writer.
    pub(super) fn token_for(&mut self, client: &Client) -> u64 {
        let own = self.held_by(client.owner);
        match (client.share, own.iter().find(|hold| hold.client.writes())) {
            (Share::Weight(_), _) => 0,
            (_, Some(hold)) => hold.token,
            (Share::Read, None) => self.token,
            (Share::Exclusive | Share::Passing, None) => {
                let step = if client.share == Share::Passing { 64 } else { 1 };
                let floor = if self.floor <= self.now_us + DAY_US { self.floor } else { 0 };
                self.token = self.now_us.max(self.token + step).max(floor + step);
                self.token_until_ms = self.now_ms() + FENCE_MS;
                self.token
            }
        }
    }

    /// The token of a hold. A reader that came before the first writer has none, and later reports the first one that
    /// there is.
    pub(super) fn token_of(&self, hold: &Hold) -> u64 {
        if hold.token == 0 && self.kind == Kind::ReadWrite { self.token } else { hold.token }
    }
}
