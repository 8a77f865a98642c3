//! For operators: reads many locks with few calls.
//!
//! Objects are read in batches, grouped by slot if the server requires that. Mutexes first try `glance`, a cheaper
//! script for those with one holder and no waiter. The general script `list` reads the rest.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use leasehold_lua::latch::State;
use leasehold_lua::list::{Shown, glance, is_like_mutex, list};
use leasehold_lua::{Keys, ObjectName};

use super::ask;
use super::inspect::{MAX_LISTED, rest_of_pause};
use crate::error::{BackendError, BackendErrorKind};
use crate::holder::{Holder, Queue};
use crate::name::Name;
use crate::session::Session;

/// One call reads at most this many objects, which takes the server about a millisecond.
const MAX_BATCH_SIZE: usize = 100;

/// In a cluster, nearly every object needs a call of its own.
const MAX_CALLS_IN_FLIGHT: usize = 32;

/// The state of a lock or a latch.
#[derive(Debug, Clone)]
pub enum Surveyed {
    /// A lock or a semaphore, perhaps a free one.
    Lock {
        /// At most 128 holders.
        holders: Vec<Holder>,
        /// How many more there are.
        holders_omitted: u64,
        /// Its queue.
        queue: Queue,
        /// How many permits are in use.
        used: u32,
        /// How many there are; 0 if the server knows no limit.
        limit: u32,
        /// The rest of a semaphore's pause.
        resumes_in: Option<Duration>,
    },
    /// How many counts a latch still waits for; `None` if it is not armed.
    Latch(Option<u64>),
}

/// Reads these objects, each named by its kind as in its key. The results have the same order.
///
/// # Errors
/// [`BackendError`] if Redis refused a call or did not answer, or if a kind is unknown.
pub async fn survey(
    session: &Session,
    objects: &[(&str, &Name)],
) -> Result<Vec<Surveyed>, BackendError> {
    session.handle.core.check_open().await.map_err(|failure| failure.error)?;
    let topology = &session.handle.core.topology;
    let prefix = session.prefix();
    let objects: Vec<_> = objects
        .iter()
        .map(|&(kind, name)| ObjectName {
            prefix,
            kind,
            group: name.group(),
            name: name.as_bytes(),
        })
        .collect();
    let mut results = vec![None; objects.len()];
    while results.iter().any(Option::is_none) {
        let mixed_keys = topology.mixes_keys();
        let mut groups: HashMap<_, Vec<usize>> = HashMap::new();
        for at in (0..objects.len()).filter(|at| results[*at].is_none()) {
            let group = (!mixed_keys).then(|| topology.key_class_of(&Keys::new(objects[at]).holds));
            groups.entry(group).or_default().push(at);
        }
        let batches = groups.values().flat_map(|indexes| indexes.chunks(MAX_BATCH_SIZE));
        let calls = stream::iter(batches).map(|indexes| read(session, &objects, indexes));
        // Whole batches go one at a time, so that other clients are served in between.
        let mut replies = calls.buffer_unordered(if mixed_keys { 1 } else { MAX_CALLS_IN_FLIGHT });
        while let Some(reply) = replies.next().await {
            let has_learned = mixed_keys && !topology.mixes_keys();
            match reply {
                Ok(found) => {
                    for (at, surveyed) in found {
                        results[at] = Some(surveyed);
                    }
                }
                Err(error) if error.kind() == BackendErrorKind::CrossSlot && has_learned => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(results.into_iter().flatten().collect())
}

/// Reads the objects at `indexes` with one or two calls. Omits objects that have to be read again.
async fn read(
    session: &Session,
    objects: &[ObjectName<'_>],
    indexes: &[usize],
) -> Result<Vec<(usize, Surveyed)>, BackendError> {
    let batch_of = |indexes: &[usize]| indexes.iter().map(|at| objects[*at]).collect::<Vec<_>>();
    let (mutexes, mut others): (Vec<_>, Vec<_>) =
        indexes.iter().partition(|at| is_like_mutex(objects[**at].kind));
    let mut found = Vec::with_capacity(indexes.len());
    if !mutexes.is_empty() {
        let mut shown =
            Shown::decode_glance(&ask(session, |_| glance(&batch_of(&mutexes))).await?)?
                .into_iter();
        for at in mutexes {
            match shown.next().flatten() {
                Some(shown) => found.push((at, Surveyed::of(shown))),
                None => others.push(at),
            }
        }
    }
    if !others.is_empty() {
        let batch = batch_of(&others);
        let call =
            list(&batch, MAX_LISTED).ok_or(BackendError::unexpected("an unknown kind of lock"))?;
        let reply = ask(session, |_| call).await?;
        let shown = Shown::decode_all(&reply, &batch)?;
        found.extend(others.into_iter().zip(shown.into_iter().map(Surveyed::of)));
    }
    Ok(found.into_iter().filter_map(|(at, it)| Some((at, it?))).collect())
}

impl Surveyed {
    /// `None` if the script has not removed all expired holds yet.
    fn of(shown: Shown) -> Option<Self> {
        match shown {
            Shown::Latch(look) => Some(Self::Latch(
                matches!(look.state, State::Waits | State::Open).then_some(look.left),
            )),
            Shown::Lock(found, _) if found.again => None,
            Shown::Lock(found, queue) => Some(Self::Lock {
                holders_omitted: found.unlisted,
                resumes_in: rest_of_pause(&found),
                holders: found.holds.into_iter().map(|it| Holder::new(it, found.now_us)).collect(),
                queue: queue.map_or(Queue { length: 0, waiters: Vec::new() }, Queue::new),
                used: found.used,
                limit: found.limit,
            }),
        }
    }
}
