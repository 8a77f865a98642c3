//! The part that a server plays among others, and the replies that depend on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_testing::{ConnectionId, Data};
use tokio::time::Instant;

use super::relay::Relay;
use super::slots::Slots;
use super::{PORT, Server};

/// The part that a server plays.
#[derive(Debug)]
pub(crate) enum Role {
    /// A server by itself, or one with replicas.
    Primary,
    /// It has the same data as its primary, except while it lags. Then it keeps the data that it had when the lag began.
    Replica { primary: Server, lags_until: Instant },
    /// A node of a cluster.
    Shard(Slots),
    /// A sentinel, and the host that it believes to be the primary.
    Sentinel { primary: String },
}

/// A server's place among others.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) host: String,
    pub(super) role: Role,
    /// The servers that get the messages of this one, by host: its replicas, or the other nodes of its cluster.
    pub(super) relays: BTreeMap<String, Relay>,
    /// The connections whose last command was `ASKING`.
    asking: BTreeSet<ConnectionId>,
}

/// A reply in RESP, and the time when it is sent.
pub(super) type Answer = (String, Instant);

impl Membership {
    pub(super) fn new(host: &str) -> Self {
        let (relays, asking) = Default::default();
        Self { host: host.to_owned(), role: Role::Primary, relays, asking }
    }

    /// Answers a command if the reply depends on the role. Otherwise the server has to run it.
    pub(super) fn answer(
        &mut self,
        connection: ConnectionId,
        words: &[&[u8]],
        data: &Data<'_>,
    ) -> Option<Answer> {
        let is_asking = self.asking.remove(&connection);
        let reply = match (&self.role, words) {
            (Role::Primary, [b"WAIT", count, limit_ms]) if !self.relays.is_empty() => {
                return Some(self.wait(number(count)?, Duration::from_millis(number(limit_ms)?)));
            }
            (Role::Replica { .. }, [b"WAIT", ..]) => {
                "-ERR WAIT cannot be used with replica instances.\r\n".to_owned()
            }
            (Role::Replica { .. }, [b"ROLE"]) => "*1\r\n$5\r\nslave\r\n".to_owned(),
            (Role::Sentinel { primary }, [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", _]) => {
                format!("*2\r\n${}\r\n{primary}\r\n$4\r\n{PORT}\r\n", primary.len())
            }
            (Role::Shard(slots), [b"CLUSTER", b"SLOTS"]) => slots.describe(),
            (Role::Shard(_), [b"ASKING"]) => {
                self.asking.insert(connection);
                "+OK\r\n".to_owned()
            }
            (Role::Shard(slots), [b"EVAL" | b"EVALSHA", _, count, rest @ ..]) => {
                let keys = rest.get(..number(count)?)?;
                format!("-{}\r\n", slots.refusal(&self.host, keys, is_asking, data)?)
            }
            _ => return None,
        };
        Some((reply, Instant::now()))
    }

    /// `WAIT` replies as soon as enough replicas have caught up, or at its limit.
    fn wait(&self, count: usize, limit: Duration) -> Answer {
        let mut caught_up: Vec<_> = self.relays.values().map(|relay| relay.held_until).collect();
        caught_up.sort();
        let (now, enough) = (Instant::now(), caught_up.get(count.saturating_sub(1)));
        let time = enough.map_or(now + limit, |time| (*time).clamp(now, now + limit));
        (format!(":{}\r\n", caught_up.partition_point(|replica| *replica <= time)), time)
    }
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
