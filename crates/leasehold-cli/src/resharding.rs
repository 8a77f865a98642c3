//! Finds what an interrupted resharding leaves behind: open slots, and *stray* keys on a node that does not own their slot.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::{BackendError, Session};
use leasehold_lua::FoundName;
use leasehold_lua::keys::LAYOUT;
use leasehold_lua::queue::{Calls, KIND};
use leasehold_runtime::engine::in_quotes;
use leasehold_runtime::engine::masters::{Master, OpenSlot, pattern_for, slot_of};
use serde::Serialize;
use tokio::time::timeout;

use crate::failure::is_permanent;
use crate::messages::say;
use crate::spelling::quoted;

/// A command about one queue waits this long for masters that should have nothing to do with it.
const OTHER_MASTER_TIMEOUT: Duration = Duration::from_secs(1);

/// The queues that have any key at a master, by name.
pub(crate) type FoundQueues = BTreeMap<String, Usage>;

/// What the keys of a queue show. The greatest value among them counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usage {
    /// Known IDs or a pause, which can outlast all use of the queue.
    Leftovers,
    IdleWorkers,
    /// Jobs, dead letters or their indexes.
    Jobs,
}

/// When to say that a search for stray keys was incomplete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Warn {
    Never,
    /// Not if the user may not search at all, which would repeat in every run.
    UnlessRefused,
    Always,
}

/// A master that has keys of a queue, and does not own their slot.
#[derive(Serialize)]
pub(crate) struct Stray {
    pub(crate) queue: String,
    node: String,
    slot: u16,
}

impl Stray {
    /// Those of the `queues` with keys at this master whose slots it doesn't own.
    pub(crate) async fn among(
        session: &Session,
        master: &Master,
        queues: &FoundQueues,
    ) -> Vec<Self> {
        let suspected = queues.keys().filter_map(|queue| Self::suspect(session, master, queue));
        join_all(suspected.map(|it| it.confirm(master))).await.into_iter().flatten().collect()
    }

    /// A node that imports a slot can miss a failover of its owner, and the session may have its slot map from that node.
    async fn confirm(self, master: &Master) -> Option<Self> {
        let is_owner = master.claims(self.slot).await.unwrap_or(false);
        (!is_owner).then_some(self)
    }

    /// `None` if the master owns the queue's slot, according to the session's slot map.
    fn suspect(session: &Session, master: &Master, queue: &str) -> Option<Self> {
        let key = first_key(session, queue);
        let slot = slot_of(session, &key).filter(|_| !master.owns(&key))?;
        Some(Self { queue: queue.into(), node: master.to_string(), slot })
    }
}

impl fmt::Display for Stray {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { queue, node, slot } = self;
        write!(
            f,
            "the queue {} has keys on {node}, which does not own the slot {slot}; don't restart that node, and \
             don't send it SETSLOT STABLE; unless the slot is still migrating, pause the queue and run: \
             leasehold job-queue repair --from {} -- {}",
            in_quotes(queue),
            quoted(node),
            quoted(queue)
        )
    }
}

pub(crate) fn open_slot_text(master: &Master, slot: OpenSlot) -> String {
    let state = match slot {
        OpenSlot::Migrating(slot) => format!(
            "the slot {slot} is migrating from {master}, and its locks and job queues stand still until the move ends"
        ),
        OpenSlot::Importing(slot) => format!("{master} is importing the slot {slot}"),
    };
    format!(
        "{state}; if the move was interrupted, don't run `redis-cli --cluster fix` under traffic, which can strand all \
         jobs; even without traffic, it can delete them; see \"Moving a job queue\" in the guide"
    )
}

pub(crate) fn first_key(session: &Session, queue: &str) -> Arc<[u8]> {
    Calls::new(session.prefix(), queue.as_bytes()).first_key().clone()
}

/// Adds the queues that have keys at a master. It scans all keys there.
pub(crate) async fn find_queues(
    session: &Session,
    master: &Master,
    queues: &mut FoundQueues,
) -> Result<(), BackendError> {
    let prefix = session.prefix();
    let pattern = pattern_for(&[prefix, format!("{LAYOUT}:{KIND}:").as_bytes()].concat());
    let read_key = |key: &Vec<u8>| {
        let (first_key, suffix) = key.split_at(key.iter().position(|byte| *byte == b'}')? + 1);
        let usage = match suffix {
            b":seen" | b":pause" => Usage::Leftovers,
            b":idle" => Usage::IdleWorkers,
            _ => Usage::Jobs,
        };
        let found = FoundName::read(prefix, first_key)?;
        Some((String::from_utf8_lossy(&found.name).into_owned(), usage))
    };
    let mut cursor = None;
    loop {
        for (name, usage) in master.scan(&mut cursor, &pattern).await?.iter().filter_map(read_key) {
            let greatest = queues.entry(name).or_insert(usage);
            *greatest = usage.max(*greatest);
        }
        if cursor.is_none() {
            return Ok(());
        }
    }
}

/// The stray keys of one queue, as far as the masters answer. It scans only those that have keys in the queue's slot.
pub(crate) async fn strays_of(session: &Session, queue: &str, warn: Warn) -> Vec<Stray> {
    if slot_of(session, b"").is_none() {
        return Vec::new();
    }
    let search = async |master: &Master| {
        let Some(stray) = Stray::suspect(session, master, queue) else { return Ok(None) };
        let failed = |error: BackendError| format!("{master}: {error}");
        let mut queues = FoundQueues::new();
        let has_keys = timeout(OTHER_MASTER_TIMEOUT, master.has_keys_in(stray.slot)).await;
        match has_keys.map_err(|_| format!("{master} is slow"))? {
            Ok(true) => find_queues(session, master, &mut queues).await.map_err(failed)?,
            Err(error) if warn == Warn::Always || !is_permanent(&error) => {
                return Err(failed(error));
            }
            Ok(false) | Err(_) => {}
        }
        Ok(if queues.contains_key(queue) { stray.confirm(master).await } else { None })
    };
    let found = match Master::all(session).await {
        Ok(masters) => join_all(masters.iter().map(search)).await,
        Err(error) => vec![Err(error.to_string())],
    };
    if warn != Warn::Never
        && let Some(why) = found.iter().find_map(|it| it.as_ref().err())
    {
        say(format!("the search for keys on the wrong node is incomplete: {why}"));
    }
    found.into_iter().flatten().flatten().collect()
}

/// Says why a queue does not answer, if its slot is half moved.
pub(crate) async fn explain_standstill(session: &Session, queue: &str) -> Option<String> {
    let key = first_key(session, queue);
    let slot = OpenSlot::Migrating(slot_of(session, &key)?);
    let owner = Master::of(session, &key);
    let list = timeout(OTHER_MASTER_TIMEOUT, owner.node_list()).await.ok()?.ok()?;
    list.open_slots.contains(&slot).then(|| open_slot_text(&owner, slot))
}
