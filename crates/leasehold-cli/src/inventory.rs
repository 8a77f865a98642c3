//! Reads locks, with their holders and waiters, for subcommands such as `ls`, `top` and `inspect`.
//!
//! [`Search`] scans the keys for names, and [`read`] fetches the state of many locks together. Long lists of holders
//! and waiters are truncated there; [`complete`] fetches them in full.

use std::collections::HashSet;
use std::sync::Arc;

use clap::ValueEnum;
use leasehold::{LockOptions, Name, Session};
use leasehold_runtime::engine::{Inspect, Scan, Spec, Surveyed, survey};

use crate::failure::Failure;
use crate::kind::Kind;
use crate::pattern::Pattern;
use crate::report::{Holder, Lock, Waiter};
use crate::times::millis;

/// Identifies a lock to read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    pub(crate) name: Name,
}

impl Entry {
    /// The sort key: group, name, kind.
    pub(crate) fn order(&self) -> impl Ord {
        (self.name.group(), self.name.as_bytes(), self.kind)
    }
}

/// Finds the locks whose names match a pattern, each once, without reading them.
pub(crate) struct Search<'a> {
    scan: Scan,
    pattern: &'a Pattern,
    seen: HashSet<Entry>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(scan: Scan, pattern: &'a Pattern) -> Self {
        Self { scan, pattern, seen: HashSet::new() }
    }

    /// Scans for one round trip, and returns the new matches. Returns `None` once the scan is complete.
    pub(crate) async fn step(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        let Some(found) = self.scan.step().await? else { return Ok(None) };
        let wanted = found.into_iter().filter(|it| self.pattern.matches(&it.name));
        let known =
            wanted.filter_map(|it| Some(Entry { kind: Kind::of(&it.kind)?, name: it.name }));
        let mut unseen = Vec::new();
        for entry in known {
            if self.seen.insert(entry.clone()) {
                unseen.push(entry);
            }
        }
        Ok(Some(unseen))
    }
}

/// Reads the state of each entry, in order. A lock that has no state on the server yields `None`.
pub(crate) async fn read(
    session: &Session,
    entries: &[Entry],
) -> Result<Vec<Option<Lock>>, Failure> {
    let objects: Vec<_> = entries.iter().map(|it| (it.kind.as_str(), &it.name)).collect();
    let states = survey(session, &objects).await?;
    Ok(entries.iter().zip(states).map(|(entry, state)| describe(entry, state)).collect())
}

/// The locks with this name. Several kinds can have the same name; `kind` selects one of them.
pub(crate) async fn named(
    session: &Session,
    kind: Option<Kind>,
    name: &Name,
) -> Result<Vec<Lock>, Failure> {
    let kinds = Kind::value_variants().iter().filter(|it| kind.is_none_or(|kind| kind == **it));
    let entries: Vec<_> = kinds.map(|&kind| Entry { kind, name: name.clone() }).collect();
    Ok(read(session, &entries).await?.into_iter().flatten().collect())
}

/// Replaces a lock's truncated lists of holders and waiters with the full lists.
pub(crate) async fn complete(
    session: &Session,
    name: &Name,
    lock: &mut Lock,
) -> Result<(), Failure> {
    let Some(inspect) = inspector(session, lock.kind, name)? else { return Ok(()) };
    if lock.holders_omitted > 0 {
        lock.holders = inspect.all_holders().await?.into_iter().map(Holder::from).collect();
        lock.holders_omitted = 0;
    }
    if lock.waiters_omitted > 0 {
        lock.waiters = inspect.all_waiters().await?.into_iter().map(Waiter::from).collect();
        lock.waiting = lock.waiters.len() as u64;
        lock.waiters_omitted = 0;
    }
    Ok(())
}

/// Returns a handle that lists and force-releases the holds of a lock, or `None` for a latch, which has no holders.
pub(crate) fn inspector(
    session: &Session,
    kind: Kind,
    name: &Name,
) -> Result<Option<Inspect>, Failure> {
    let verbs = leasehold_lua::kinds().find(|verbs| verbs.kind == kind.as_str());
    let Some(verbs) = verbs else { return Ok(None) };
    let spec = Spec::new(verbs, session.prefix(), name.clone(), LockOptions::default())?;
    Ok(Some(Inspect::new(session, Arc::new(spec))))
}

fn describe(Entry { kind, name }: &Entry, state: Surveyed) -> Option<Lock> {
    match state {
        Surveyed::Latch(count) => count.map(|_| Lock { count, ..Lock::new(*kind, name) }),
        Surveyed::Lock { holders, holders_omitted, queue, used, limit, resumes_in } => {
            let is_semaphore = *kind == Kind::Semaphore && limit > 0;
            let is_in_use = !holders.is_empty() || queue.length > 0 || resumes_in.is_some();
            (is_semaphore || is_in_use).then(|| Lock {
                resumes_in_ms: resumes_in.map(millis),
                used: is_semaphore.then_some(used),
                limit: is_semaphore.then_some(limit),
                holders: holders.into_iter().map(Holder::from).collect(),
                holders_omitted,
                waiters_omitted: queue.length.saturating_sub(queue.waiters.len() as u64),
                waiting: queue.length,
                waiters: queue.waiters.into_iter().map(Waiter::from).collect(),
                ..Lock::new(*kind, name)
            })
        }
    }
}
