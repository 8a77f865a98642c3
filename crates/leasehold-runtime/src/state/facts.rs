//! The *facts*: what each master has last said about its ability to keep data (I31).
//!
//! `worker/facts.rs` reads them, and `ops/durability.rs` acts on them. A fact that the session can't read counts as harmless.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use super::standby::Standby;
use crate::backend::{Address, Eviction, Info, ServerHealth};
use crate::clock::{Moment, now};
use crate::error::{BackendError, BackendErrorKind};
use crate::sync::Mutex;

/// The facts of all masters.
#[derive(Default)]
pub(crate) struct FactsTable {
    sources: Mutex<FxHashMap<Address, Arc<FactsSource>>>,
    /// Notified whenever a read has ended.
    pub(crate) changed: Notify,
    /// Numbers the reads, because a read and a call may begin at the same moment.
    reads: AtomicU64,
    /// Some master has been able to evict. Until then, locks need no facts.
    may_evict: AtomicBool,
    /// A job queue has asked for facts. Until then, nobody cares for persistence and replicas.
    has_queues: AtomicBool,
    /// What the session has reported that it can't check.
    unchecked: Mutex<Vec<&'static str>>,
}

/// One master.
pub(crate) struct FactsSource {
    pub(crate) health: Arc<ServerHealth>,
    /// Notified by a caller that needs newer facts.
    pub(crate) wanted: Notify,
    pub(crate) state: Mutex<Readings>,
}

#[derive(Default)]
pub(crate) struct Readings {
    pub(crate) latest: Option<Arc<Facts>>,
    /// The number of a later read, and why it failed.
    pub(crate) failure: Option<(u64, BackendError)>,
    /// The number of the read that is under way.
    pub(crate) running: Option<u64>,
    /// Whether operators were last told that queues wait for a replica. `None` until they first do.
    pub(crate) reported_waiting: Option<bool>,
    /// The last eviction for which all holds were checked, and the earliest time for the next check.
    pub(crate) checked_holds: Option<(Option<Moment>, Moment)>,
}

/// One reply to `INFO`, and what the earlier ones of that incarnation add to it.
pub(crate) struct Facts {
    /// The number of the read, and when it was sent.
    pub(crate) read: u64,
    pub(crate) asked: Moment,
    pub(crate) incarnation: u64,
    /// Why the server has refused `INFO`.
    pub(crate) refusal: Option<BackendError>,
    pub(crate) has_log: Option<bool>,
    pub(crate) eviction: Option<Eviction>,
    /// When the session last learned of an eviction.
    pub(crate) last_eviction: Option<Moment>,
    pub(crate) standby: Standby,
    /// When `WAIT` was tried, and why it was refused. It is tried only for job queues that need it.
    pub(crate) wait_trial: Option<(Moment, Option<BackendError>)>,
    history: Option<String>,
    evicted_keys: u64,
}

impl Facts {
    pub(crate) fn new(
        info: &Info,
        (read, asked): (u64, Moment),
        incarnation: u64,
        earlier: Option<&Self>,
    ) -> Self {
        let (eviction, evicted_keys) = (info.eviction(), info.number("evicted_keys").unwrap_or(0));
        // A server that is full and has ever evicted probably does so all the time.
        let has_evicted = evicted_keys > 0
            && match earlier.filter(|it| it.incarnation == incarnation && it.refusal.is_none()) {
                Some(earlier) => evicted_keys != earlier.evicted_keys,
                None => eviction.as_ref().is_some_and(Eviction::is_full),
            };
        let same_master = earlier.filter(|it| it.history.as_deref() == info.history());
        let standby = same_master.map(|it| it.standby).unwrap_or_default();
        Self {
            read,
            asked,
            incarnation,
            refusal: None,
            has_log: info.has_log(),
            eviction,
            last_eviction: has_evicted.then(now).or(earlier.and_then(|it| it.last_eviction)),
            standby: standby.after(&info.replica_silences(), asked),
            wait_trial: same_master.and_then(|it| it.wait_trial.clone()),
            history: info.history().map(str::to_owned),
            evicted_keys,
        }
    }

    pub(crate) fn age(&self) -> Duration {
        now().since(self.asked)
    }

    /// Whether the master may have begun to evict since it was asked.
    pub(crate) fn may_have_filled(&self) -> bool {
        let time = self.eviction.as_ref().and_then(Eviction::time_to_fill);
        time.is_some_and(|time| self.age() >= time)
    }

    pub(crate) fn wait_refusal(&self) -> Option<BackendErrorKind> {
        let (_, refusal) = self.wait_trial.as_ref().filter(|_| self.standby.is_needed())?;
        refusal.as_ref().map(BackendError::kind)
    }

    /// Whether job queues wait for a replica by default.
    pub(crate) fn awaits_replica(&self) -> bool {
        self.standby.is_needed() && self.wait_refusal().is_none()
    }
}

impl FactsSource {
    /// Asks for a later read than the one with this number, unless that is under way.
    pub(crate) fn ask_after(&self, read: u64) {
        if self.state.lock().running.is_none_or(|running| running <= read) {
            self.wanted.notify_one();
        }
    }

    /// The latest facts, unless they are those of a former incarnation.
    pub(crate) fn current(&self) -> Option<Arc<Facts>> {
        let latest = self.state.lock().latest.clone();
        latest.filter(|facts| facts.incarnation == self.health.incarnation.number())
    }
}

impl FactsTable {
    pub(crate) fn of(&self, master: &Address) -> Option<Arc<FactsSource>> {
        self.sources.lock().get(master).cloned()
    }

    /// The source for a master, which is added if it is new.
    pub(crate) fn add(&self, master: &Address, health: Arc<ServerHealth>) -> Arc<FactsSource> {
        let new = || FactsSource { health, wanted: Notify::new(), state: Mutex::default() }.into();
        self.sources.lock().entry(master.clone()).or_insert_with(new).clone()
    }

    /// Forgets all but these masters. A new one goes on with the reports about a former one, which it has probably replaced.
    pub(crate) fn keep(&self, masters: &[Address], health: impl Fn(&Address) -> Arc<ServerHealth>) {
        let mut former =
            Vec::from_iter(self.sources.lock().extract_if(|it, _| !masters.contains(it)));
        for master in masters.iter().filter(|master| self.of(master).is_none()) {
            let reported = former.pop().and_then(|(_, it)| it.state.lock().reported_waiting);
            self.add(master, health(master)).state.lock().reported_waiting = reported;
        }
    }

    /// How many reads have begun.
    pub(crate) fn reads(&self) -> u64 {
        self.reads.load(Ordering::SeqCst)
    }

    /// Returns the number of a new read.
    pub(crate) fn begin_read(&self) -> u64 {
        self.reads.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub(crate) fn may_evict(&self) -> bool {
        self.may_evict.load(Ordering::Relaxed)
    }

    pub(crate) fn note_may_evict(&self) {
        self.may_evict.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_queues(&self) -> bool {
        self.has_queues.load(Ordering::Relaxed)
    }

    /// Returns whether this is the session's first call of a job queue.
    pub(crate) fn note_queue(&self) -> bool {
        !self.has_queues() && !self.has_queues.swap(true, Ordering::Relaxed)
    }

    /// Returns `true` only once for each thing that the session can't check.
    pub(crate) fn is_first_report(&self, unchecked: &'static str) -> bool {
        let mut reported = self.unchecked.lock();
        let is_first = !reported.contains(&unchecked);
        reported.extend(is_first.then_some(unchecked));
        is_first
    }
}
