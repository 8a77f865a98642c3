//! Profiles: the proxy imitates a hosted service, as its documentation and its users describe it.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Mutex;

use super::resp::{command_of, words};

/// A way in which a service differs from a single Redis server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// One address for several shards. It refuses a script with keys of several slots, and has no `WAIT`. Its `INFO`
    /// says little.
    /// It imitates Redis Cloud and Azure Managed Redis.
    EnforcedSlots,
    /// A cluster that shows itself as one node, and whose Pub/Sub is sharded. Clients can publish. A script sees the
    /// subscribers, but cannot publish to a channel outside its slot.
    /// It imitates ElastiCache Serverless.
    ShardedMessages,
    /// One address for two shards. The scripts of one see no subscribers.
    /// It imitates Redis Cloud and Upstash.
    HiddenSubscribers,
    /// Clients and scripts are refused all of Pub/Sub.
    /// It imitates Dragonfly in cluster mode.
    NoPubSub,
    /// `HELLO` is an unknown command.
    Resp2,
    /// A proxy that speaks only RESP2, and forwards only commands with keys. It sends a script to the shard of its
    /// first key, whatever the other keys are.
    /// It imitates Envoy.
    Partitioning,
    /// The same shards behind an address that lacks nothing, so no client can tell. Locks do not work there.
    SilentShards,
}

/// Divides the hash tags between two shards. The lock of most scenarios, `lock`, is at shard 0.
const SHARD: &str = "local shard = 1 \
    for letter in string.gmatch(string.match(KEYS[1], '{(.-)}'), '.') do shard = (shard + letter:byte()) % 2 end ";

/// Sends the commands of a script through the function `instead`, which may answer them.
const INTERCEPT: &str = "local real = redis \
    local function call(...) local own = instead(...) return own and own.err and error(own) or own or real.call(...) end \
    local redis = setmetatable({ call = call, pcall = function(...) return instead(...) or real.pcall(...) end }, { __index = real }) ";

impl Profile {
    /// Whether waiters get messages.
    #[must_use]
    pub fn has_messages(self) -> bool {
        matches!(self, Self::EnforcedSlots | Self::Resp2 | Self::SilentShards)
    }

    /// Whether clients have to use `cluster_builder`.
    #[must_use]
    pub fn is_cluster(self) -> bool {
        self == Self::ShardedMessages
    }

    fn enforces_slots(self) -> bool {
        matches!(self, Self::EnforcedSlots | Self::ShardedMessages | Self::HiddenSubscribers)
    }

    /// The error for a command that the service lacks.
    fn refusal(self, name: &str, words: &[Vec<u8>]) -> Option<String> {
        let is_forwarded = ["auth", "eval", "evalsha", "set", "exists", "del"].contains(&name);
        match (self, name) {
            (Self::EnforcedSlots | Self::ShardedMessages, "wait") | (Self::Resp2, "hello") => {
                let arguments = words[1..].join(&b' ').escape_ascii().to_string();
                Some(format!("ERR unknown command '{name}', with args beginning with: {arguments}"))
            }
            (Self::NoPubSub, "subscribe" | "publish" | "pubsub") => {
                Some(format!("ERR {name} is switched off"))
            }
            (Self::Partitioning, "hello") => Some("NOPROTO unsupported protocol version".into()),
            (Self::Partitioning, _) if !is_forwarded => {
                Some(format!("ERR unsupported command '{name}'"))
            }
            _ => None,
        }
    }

    /// The Lua code that runs before each script.
    fn prelude(self) -> String {
        let instead = |body| format!("local function instead(name) {body} end {INTERCEPT}");
        match self {
            Self::EnforcedSlots | Self::Resp2 => String::new(),
            Self::ShardedMessages => instead(
                "return name == 'PUBLISH' and { err = 'ERR keys do not hash to the same slot' }",
            ),
            Self::HiddenSubscribers => {
                SHARD.to_owned() + &instead("return shard == 0 and name == 'PUBSUB' and { '', 0 }")
            }
            Self::NoPubSub => {
                instead("return name:sub(1, 3) == 'PUB' and { err = 'ERR it is switched off' }")
            }
            // Each shard is a database.
            Self::Partitioning | Self::SilentShards => {
                format!("{SHARD}redis.call('SELECT', shard) ")
            }
        }
    }
}

/// A profile at work in one proxy.
#[derive(Debug)]
pub(super) struct Imitation {
    profile: Profile,
    addr: SocketAddr,
    /// The hashes of the scripts that clients have sent, and those of the scripts that the server has got.
    hashes: Mutex<HashMap<Vec<u8>, Vec<u8>>>,
}

impl Imitation {
    pub(super) fn new(profile: Profile, addr: SocketAddr) -> Self {
        Self { profile, addr, hashes: Mutex::default() }
    }

    /// Returns the command for the server, or the service's own reply without its last line break.
    pub(super) fn translate(&self, command: &[u8]) -> Result<Vec<u8>, String> {
        let (profile, mut words) = (self.profile, words(command));
        let name = String::from_utf8_lossy(&words[0]).to_lowercase();
        if let Some(error) = profile.refusal(&name, &words) {
            return Err(format!("-{error}"));
        }
        match &*name {
            "eval" | "evalsha" if profile.enforces_slots() && has_several_tags(&words) => {
                return Err("-CROSSSLOT Keys in request don't hash to the same slot".into());
            }
            "eval" => {
                let source = [profile.prelude().as_bytes(), &words[1]].concat();
                let mut hashes = self.hashes.lock().expect("no panic inside");
                hashes.insert(hash(&words[1]), hash(&source));
                words[1] = source;
            }
            "evalsha" => {
                let hashes = self.hashes.lock().expect("no panic inside");
                words[1] = hashes.get(&words[1]).cloned().unwrap_or_else(|| hash(b"unknown"));
            }
            "info" if profile.enforces_slots() => words.push(b"server".to_vec()),
            "asking" if profile.is_cluster() => return Err("+OK".into()),
            "cluster" if profile.is_cluster() => {
                let (host, port) = (self.addr.ip(), self.addr.port());
                return Err(format!("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n+{host}\r\n:{port}"));
            }
            _ => {}
        }
        Ok(command_of(&words))
    }
}

/// Different hash tags count as different slots, which is right in all but one of 16,384 cases.
fn has_several_tags(script_call: &[Vec<u8>]) -> bool {
    let count = String::from_utf8_lossy(&script_call[2]).parse().expect("the number of keys");
    let keys = script_call[3..].iter().take(count);
    let tags = keys.map(|key| key.split(|byte| b"{}".contains(byte)).nth(1).unwrap_or(key));
    tags.collect::<HashSet<_>>().len() > 1
}

fn hash(source: &[u8]) -> Vec<u8> {
    redis::Script::new(&String::from_utf8_lossy(source)).get_hash().into()
}
