//! For operators: talks to one master, whether or not it owns the keys. That finds what a resharding has left behind.

use std::fmt;

use futures_util::stream::{FuturesUnordered, StreamExt};
use leasehold_lua::{Call, Reply};

use crate::backend::{Address, CLUSTER_SLOTS, Info, REPLICATION, claims_slot, twice};
pub use crate::backend::{NodeList, OpenSlot};
use crate::error::BackendError;
use crate::session::Session;

/// How many keys one step of a scan visits. That takes the server less than a millisecond.
const KEYS_PER_STEP: &[u8] = b"1000";

/// How many fields `MEMORY USAGE` measures. Its default of five would miss a few large values among small ones.
const MEMORY_SAMPLES: &[u8] = b"10000";

/// A master. `Display` prints its address.
#[derive(Debug, Clone)]
pub struct Master {
    session: Session,
    address: Address,
}

/// The hash slot of a key; `None` unless the session uses a cluster.
pub fn slot_of(session: &Session, key: &[u8]) -> Option<u16> {
    let topology = &session.handle.core.topology;
    topology.is_cluster().then(|| topology.slot_of(key))
}

/// A pattern for the keys that begin with these bytes.
pub fn pattern_for(start: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::new();
    for &byte in start {
        if matches!(byte, b'*' | b'?' | b'[' | b']' | b'\\') {
            pattern.push(b'\\');
        }
        pattern.push(byte);
    }
    pattern.push(b'*');
    pattern
}

#[expect(
    clippy::missing_errors_doc,
    reason = "each fails if Redis refuses its call or does not answer"
)]
impl Master {
    /// Looks up the masters that own slots.
    pub(super) async fn owners(session: &Session) -> Result<Vec<Self>, BackendError> {
        let core = &session.handle.core;
        core.check_open().await.map_err(|failure| failure.error)?;
        let masters = core.background.masters().await.map_err(|failure| failure.error)?;
        Ok(masters.into_iter().map(|address| Self { session: session.clone(), address }).collect())
    }

    /// The same, and a cluster's masters without slots if the user may list them.
    pub async fn all(session: &Session) -> Result<Vec<Self>, BackendError> {
        let mut masters = Self::owners(session).await?;
        if session.handle.core.topology.is_cluster() {
            for address in empty_masters(&masters).await {
                if masters.iter().all(|known| known.address != address) {
                    masters.push(Self { session: session.clone(), address });
                }
            }
        }
        Ok(masters)
    }

    /// The owner of a key, as far as the session knows.
    pub fn of(session: &Session, key: &[u8]) -> Self {
        Self { session: session.clone(), address: session.handle.core.topology.master_of(key) }
    }

    /// Whether it owns a key, as far as the session knows.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.session.handle.core.topology.master_of(key) == self.address
    }

    /// Whether it says that it owns a slot. The session may have its slot map from a node that has missed a failover.
    pub async fn claims(&self, slot: u16) -> Result<bool, BackendError> {
        Ok(claims_slot(&self.command(&CLUSTER_SLOTS).await?, &self.address, slot))
    }

    /// Whether it owns any slot, as far as the session knows.
    pub fn has_slots(&self) -> bool {
        self.session.handle.core.topology.masters().contains(&self.address)
    }

    /// What it says about itself in `CLUSTER NODES`.
    pub async fn node_list(&self) -> Result<NodeList, BackendError> {
        NodeList::read(&self.text(&[b"CLUSTER", b"NODES"]).await?, &self.address)
            .ok_or(BackendError::unexpected("CLUSTER NODES does not list the node itself"))
    }

    /// How many replicas are connected to it.
    pub async fn replicas(&self) -> Result<u32, BackendError> {
        let info = Info::read(&self.command(&REPLICATION).await?);
        info.connected_replicas()
            .ok_or(BackendError::unexpected("INFO does not count the replicas"))
    }

    /// How many bytes of data fit into it, if it is known to evict jobs.
    pub async fn capacity_for_jobs(&self) -> Result<Option<u64>, BackendError> {
        let reply = unless_refused(self.command(&[b"INFO"]).await)?;
        Ok(reply.and_then(|reply| Info::read(&reply).capacity_for_jobs()))
    }

    /// The number of fields in a hash and an estimate of its bytes, unless the master refuses to measure them.
    pub async fn hash_size(&self, key: &[u8]) -> Result<Option<(u64, u64)>, BackendError> {
        let fields = unless_refused(self.size(&[b"HLEN", key]).await)?;
        let bytes = self.size(&[b"MEMORY", b"USAGE", key, b"SAMPLES", MEMORY_SAMPLES]).await;
        Ok(fields.zip(unless_refused(bytes)?))
    }

    /// Whether it has any key of this slot.
    pub async fn has_keys_in(&self, slot: u16) -> Result<bool, BackendError> {
        let slot = slot.to_string();
        Ok(self.command(&[b"CLUSTER", b"COUNTKEYSINSLOT", slot.as_bytes()]).await? != Reply::Int(0))
    }

    /// Takes one step of `SCAN`. The cursor is `None` before the first step, and after the last one.
    pub async fn scan(
        &self,
        cursor: &mut Option<Vec<u8>>,
        pattern: &[u8],
    ) -> Result<Vec<Vec<u8>>, BackendError> {
        let from = cursor.as_deref().unwrap_or(b"0");
        let words = [b"SCAN", from, b"MATCH", pattern, b"COUNT", KEYS_PER_STEP];
        let Reply::List(parts) = self.command(&words).await? else {
            return Err(BackendError::unexpected("SCAN replied without a list"));
        };
        let Ok([Reply::Bytes(next), Reply::List(keys)]) = <[Reply; 2]>::try_from(parts) else {
            return Err(BackendError::unexpected("SCAN replied with another list"));
        };
        *cursor = Some(next).filter(|next| next != b"0");
        let bytes = |key| if let Reply::Bytes(key) = key { Some(key) } else { None };
        Ok(keys.into_iter().filter_map(bytes).collect())
    }

    /// Whether it is importing the slot of a `call` that only reads: it redirects that call, except after `ASKING`.
    pub async fn is_importing(&self, call: &Call) -> Result<bool, BackendError> {
        let is_moved = |reply: Result<Reply, BackendError>| match reply {
            Err(error) if error.code() == "MOVED" => Ok(true),
            reply => reply.map(|_| false),
        };
        self.command(&[b"ASKING"]).await?; // A refusal would look like a redirect below.
        let plain = twice(|| self.session.handle.core.commands.call_at(&self.address, call)).await;
        Ok(is_moved(plain.map_err(|failure| failure.error))?
            && !is_moved(self.ask_importing(call).await)?)
    }

    /// Sends an idempotent call for a slot that this master is importing.
    pub async fn ask_importing(&self, call: &Call) -> Result<Reply, BackendError> {
        let core = &self.session.handle.core;
        core.opener.check()?;
        let reply = twice(|| core.commands.call_asking(&self.address, call)).await;
        reply.map_err(|failure| failure.error)
    }

    async fn text(&self, words: &[&[u8]]) -> Result<String, BackendError> {
        let Reply::Bytes(text) = self.command(words).await? else {
            return Err(BackendError::unexpected("the reply is no text"));
        };
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    async fn size(&self, words: &[&[u8]]) -> Result<u64, BackendError> {
        match self.command(words).await? {
            Reply::Int(size) => Ok(size.unsigned_abs()),
            Reply::Nil => Ok(0),
            Reply::Bytes(_) | Reply::List(_) => {
                Err(BackendError::unexpected("the reply is no number"))
            }
        }
    }

    async fn command(&self, words: &[&[u8]]) -> Result<Reply, BackendError> {
        let core = &self.session.handle.core;
        core.opener.check()?;
        core.background.command(&self.address, words).await.map_err(|failure| failure.error)
    }
}

impl fmt::Display for Master {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

/// Only a transient failure stays an error.
fn unless_refused<T>(reply: Result<T, BackendError>) -> Result<Option<T>, BackendError> {
    match reply {
        Err(error) if error.is_transient() => Err(error),
        reply => Ok(reply.ok()),
    }
}

/// Takes the first answer, because some of the `owners` may be down.
async fn empty_masters(owners: &[Master]) -> Vec<Address> {
    let mut lists: FuturesUnordered<_> = owners.iter().map(Master::node_list).collect();
    while let Some(list) = lists.next().await {
        match list {
            Ok(list) => return list.empty_masters,
            Err(error) if error.is_transient() => {}
            Err(_) => break,
        }
    }
    Vec::new()
}
