//! Finds the locks that are in use, with their holders and waiters.

use std::collections::HashSet;
use std::sync::Arc;

use clap::ValueEnum;
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold::latch::LatchError;
use leasehold::{Latch, LockOptions, Name, Session};
use leasehold_lua::Verbs;
use leasehold_runtime::engine::{Found, Inspect, Scan, Spec};
use serde::Serialize;

use crate::failure::Failure;
use crate::report::{Holder, Lock, Waiter};

/// How many locks are looked up at the same time.
const AT_A_TIME: usize = 32;

/// The kinds of locks. In lower case, the names are part of the Redis keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// `Mutex`
    Mutex,
    /// `FairLock`
    Fair,
    /// `RwLock`
    Rwlock,
    /// `Semaphore`
    Semaphore,
    /// `QuorumLock`, as this server sees it
    Quorum,
    /// `Latch`
    Latch,
}

/// All locks in use whose names contain `text`, sorted by name.
pub(crate) async fn all(session: &Session, text: &str) -> Result<Vec<Lock>, Failure> {
    let mut scan = Scan::begin(session).await?;
    let mut found = HashSet::new();
    while let Some(step) = scan.step().await? {
        found.extend(step.into_iter().filter(|it| it.name.to_string().contains(text)));
    }
    // Skip kinds that only later versions know.
    let known = found
        .into_iter()
        .filter_map(|Found { kind, name, .. }| Some((Kind::from_str(&kind, false).ok()?, name)));
    let looks = known.map(|(kind, name)| async move { look(session, kind, &name).await });
    let locks: Vec<_> = stream::iter(looks).buffer_unordered(AT_A_TIME).try_collect().await?;
    let mut locks = sorted(locks);
    // A free semaphore still has a limit, which only `inspect` shows.
    locks.retain(|it| it.kind == Kind::Latch || !it.holders.is_empty() || it.waiting > 0);
    Ok(locks)
}

/// The locks in use with this name. Several kinds can have the same name; `kind` selects one of them.
pub(crate) async fn named(
    session: &Session,
    kind: Option<Kind>,
    name: &Name,
) -> Result<Vec<Lock>, Failure> {
    let kinds = kind.map_or_else(|| Kind::value_variants().to_vec(), |kind| vec![kind]);
    let mut locks = Vec::new();
    for kind in kinds {
        locks.push(look(session, kind, name).await?);
    }
    Ok(sorted(locks))
}

/// Returns what can list and end the holds of a lock, or `None` for a latch, which nobody holds.
pub(crate) fn holds(
    session: &Session,
    kind: Kind,
    name: &Name,
) -> Result<Option<Inspect>, Failure> {
    let is_named = |verbs: &&Verbs| Kind::from_str(verbs.kind, false) == Ok(kind);
    let Some(verbs) = leasehold_lua::kinds().find(is_named) else { return Ok(None) };
    let spec = Spec::new(verbs, session.prefix(), name.clone(), LockOptions::default())?;
    Ok(Some(Inspect::new(session, Arc::new(spec))))
}

fn sorted(locks: Vec<Option<Lock>>) -> Vec<Lock> {
    let mut locks: Vec<_> = locks.into_iter().flatten().collect();
    locks.sort_by(|a, b| (&a.group, &a.name, a.kind).cmp(&(&b.group, &b.name, b.kind)));
    locks
}

/// Looks up one lock. Returns `None` if it is not in use.
async fn look(session: &Session, kind: Kind, name: &Name) -> Result<Option<Lock>, Failure> {
    let Some(inspect) = holds(session, kind, name)? else { return latch(session, name).await };
    let (holders, queue, usage) =
        tokio::try_join!(inspect.holders(), inspect.queue(), inspect.inspection(0))?;
    let is_semaphore = kind == Kind::Semaphore && usage.limit > 0;
    if holders.is_empty() && queue.length == 0 && !is_semaphore {
        return Ok(None);
    }
    Ok(Some(Lock {
        used: is_semaphore.then_some(usage.used),
        limit: is_semaphore.then_some(usage.limit),
        holders: holders.into_iter().map(Holder::from).collect(),
        waiting: queue.length,
        waiters: queue.waiters.into_iter().map(Waiter::from).collect(),
        ..Lock::new(kind, name)
    }))
}

async fn latch(session: &Session, name: &Name) -> Result<Option<Lock>, Failure> {
    match Latch::new(session, name.clone())?.count().await {
        Ok(count) => Ok(Some(Lock { count: Some(count), ..Lock::new(Kind::Latch, name) })),
        Err(LatchError::NotArmed { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
