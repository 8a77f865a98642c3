//! The part that a server plays among others, and the replies that depend on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_runtime::simulation::mark;
use leasehold_testing::{ConnectionId, Data};
use tokio::time::Instant;

use super::links::{Address, DeadLinks};
use super::relay::Relay;
use super::slots::Slots;
use super::{PORT, Server, bulk};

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
    Sentinel { primary: String, is_cut_off: bool },
}

/// A server's place among others.
#[derive(Debug)]
pub(super) struct Membership {
    /// Its first address, which remains its name if it moves.
    pub(super) host: String,
    pub(super) role: Role,
    /// The servers that get the messages of this one, by host: its replicas, or the other nodes of its cluster.
    pub(super) relays: BTreeMap<String, Relay>,
    pub(super) dead_links: DeadLinks,
    /// How often a sentinel was replaced, which gives it a new id.
    pub(super) replacements: u32,
    /// The hosts of the sentinels that watch this server.
    pub(super) watchers: BTreeSet<String>,
    /// For a sentinel, the latest address of each other one, by id.
    pub(super) sentinels: BTreeMap<String, String>,
    /// It has, or had, a primary or replicas.
    pub(super) is_replicated: bool,
    /// The connections whose last command was `ASKING`.
    asking: BTreeSet<ConnectionId>,
    waiting: BTreeMap<ConnectionId, Blocked>,
}

/// A connection that `WAIT` blocks.
#[derive(Debug, Clone, Copy)]
struct Blocked {
    /// For how many links it waits, and until when.
    count: usize,
    until: Instant,
    /// How many links have acknowledged its write, and then died.
    dead: usize,
    /// The server has changed its role since, even if it has the old one again.
    is_interrupted: bool,
}

/// The state of a `WAIT`.
pub(super) enum Wait {
    /// Its reply, in RESP.
    Over(String),
    /// Ask again at this time.
    Until(Instant),
}

/// A `WAIT` notices this soon that the replicas or the role have changed.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

impl Membership {
    pub(super) fn new(host: &str) -> Self {
        let (relays, dead_links, asking, waiting) = Default::default();
        Self {
            host: host.to_owned(),
            role: Role::Primary,
            is_replicated: false,
            replacements: 0,
            watchers: BTreeSet::new(),
            sentinels: BTreeMap::new(),
            relays,
            dead_links,
            asking,
            waiting,
        }
    }

    /// Ends all links to other servers. As in Redis, every `WAIT` fails: the write behind it may be gone.
    pub(super) fn set_role(&mut self, role: Role) {
        self.role = role;
        self.relays.clear();
        self.dead_links = DeadLinks::default();
        self.waiting.values_mut().for_each(|blocked| blocked.is_interrupted = true);
    }

    /// Answers a command if the reply depends on the role. Otherwise the server has to run it. The answer to a `WAIT` is
    /// empty: see [`wait`](Self::wait).
    pub(super) fn answer(
        &mut self,
        connection: ConnectionId,
        words: &[&[u8]],
        data: &Data<'_>,
    ) -> Option<String> {
        let is_asking = self.asking.remove(&connection);
        let reply = match (&self.role, words) {
            (Role::Primary, [b"WAIT", ..]) if !self.is_replicated => return None,
            (Role::Primary | Role::Shard(_), [b"WAIT", count, limit_ms]) => {
                let until = Instant::now() + Duration::from_millis(number(limit_ms)?);
                let blocked =
                    Blocked { count: number(count)?, until, dead: 0, is_interrupted: false };
                self.waiting.insert(connection, blocked);
                String::new()
            }
            (Role::Replica { .. }, [b"WAIT", ..]) => {
                "-ERR WAIT cannot be used with replica instances.\r\n".to_owned()
            }
            (Role::Replica { .. }, [b"ROLE"]) => "*1\r\n$5\r\nslave\r\n".to_owned(),
            (_, [b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"]) => {
                format!("*2\r\n{}:{}\r\n", bulk("__sentinel__:hello"), self.watchers.len())
            }
            (Role::Sentinel { primary, .. }, [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", _]) => {
                format!("*2\r\n${}\r\n{primary}\r\n$4\r\n{PORT}\r\n", primary.len())
            }
            (Role::Sentinel { .. }, [b"SENTINEL", b"MYID"]) => bulk(&self.sentinel_id()),
            (Role::Sentinel { is_cut_off, .. }, [b"SENTINEL", b"SENTINELS", _]) => {
                self.describe_sentinels(if *is_cut_off { "s_down,sentinel" } else { "sentinel" })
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
        Some(reply)
    }

    pub(super) fn sentinel_id(&self) -> String {
        format!("{}-{}", self.host, self.replacements)
    }

    fn describe_sentinels(&self, flags: &str) -> String {
        let port = PORT.to_string();
        let mut reply = format!("*{}\r\n", self.sentinels.len());
        for (id, address) in &self.sentinels {
            let fields = ["ip", address, "port", &port, "runid", id, "flags", flags];
            reply += &format!("%4\r\n{}", fields.map(bulk).concat());
        }
        reply
    }

    /// A replica has given up its link, and this server does not notice. What it has acknowledged still counts.
    pub(super) fn link_dies(&mut self, host: &str, returns_at: Address) {
        if self.relays.get(host).is_some_and(|relay| relay.held_until <= Instant::now()) {
            self.waiting.values_mut().for_each(|blocked| blocked.dead += 1);
        }
        self.dead_links.add(host, returns_at);
    }

    /// `WAIT` replies as soon as enough links have caught up, or at its limit. `None` if the connection is not blocked.
    pub(super) fn wait(&mut self, connection: ConnectionId) -> Option<Wait> {
        let (now, Blocked { count, until, dead, is_interrupted }) =
            (Instant::now(), *self.waiting.get(&connection)?);
        let lagging = self.relays.values().map(|relay| relay.held_until).filter(|end| *end > now);
        let caught_up = if let Role::Shard(slots) = &self.role {
            usize::from(slots.replicas.contains_key(&self.host)) // Its relays are the cluster bus.
        } else {
            self.relays.len() - lagging.clone().count() + dead
        };
        let reply = if is_interrupted {
            "-UNBLOCKED force unblock from blocking operation, instance state changed\r\n".into()
        } else if caught_up < count && now < until {
            return Some(Wait::Until(lagging.fold(until.min(now + LOOK_AGAIN), Instant::min)));
        } else {
            if caught_up >= count && caught_up - dead < count {
                mark("WAIT counted a replica twice");
            }
            format!(":{caught_up}\r\n")
        };
        self.waiting.remove(&connection);
        Some(Wait::Over(reply))
    }
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
