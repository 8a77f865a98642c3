//! Which servers are unreachable, for callers that do not wait for the end of an outage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::{Address, ServerHealth};
use crate::clock::{Moment, now};
use crate::event::REPORT_INTERVAL;
use crate::mutex::Mutex;
use crate::plan::Spec;
use crate::pruning_map::PruningMap;

/// The longest time without an answer before a server is probed, and how long probes have to fail before it is down.
pub(crate) const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The same time for a server that is suspected.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);

/// The outages that a session knows of.
#[derive(Default)]
pub(crate) struct CircuitBreakers {
    watches: PruningMap<Address, CircuitBreaker>,
    /// The watches that need a watcher.
    unwatched: Mutex<Vec<Arc<CircuitBreaker>>>,
    watcher_needed: Notify,
    /// How many servers were found down. Usually none was, and then there is no watch to look for.
    down: Arc<AtomicUsize>,
    reports: Mutex<Reports>,
}

#[derive(Default)]
struct Reports {
    last: Option<Moment>,
    unreported: u64,
}

impl CircuitBreakers {
    /// The watch of a server. `health` is called for a new one.
    pub(crate) fn watch(
        &self,
        server: &Address,
        health: impl FnOnce() -> Arc<ServerHealth>,
    ) -> Arc<CircuitBreaker> {
        self.watches.get_or_insert_with(server, || {
            Arc::new(CircuitBreaker {
                server: server.clone(),
                health: health(),
                went_down: Notify::new(),
                hurry: Notify::new(),
                down: self.down.clone(),
                state: Mutex::default(),
            })
        })
    }

    /// Whether any server may be down.
    pub(crate) fn are_any(&self) -> bool {
        self.down.load(Ordering::Relaxed) > 0
    }

    /// Adds a caller that waits for this lock, and has its server watched until it [leaves](CircuitBreaker::leave).
    pub(crate) fn enter(&self, watch: &Arc<CircuitBreaker>, lock: &Arc<Spec>, patience: Duration) {
        self.watch_for(watch, patience, |state| {
            *state.callers.entry(patience).or_default() += 1;
            state.lock = Some(lock.clone());
        });
    }

    /// Has a server watched until it answers a call.
    pub(crate) fn suspect(&self, watch: &Arc<CircuitBreaker>) {
        self.watch_for(watch, SUSPECT_TIMEOUT, |state| state.is_suspected = true);
    }

    fn watch_for(
        &self,
        watch: &Arc<CircuitBreaker>,
        patience: Duration,
        change: impl FnOnce(&mut BreakerState),
    ) {
        let mut state = watch.state.lock();
        change(&mut state);
        let known = state.patience;
        state.patience = Some(patience.min(known.unwrap_or(patience)));
        drop(state);
        match known {
            Some(known) if patience < known => watch.hurry.notify_one(),
            Some(_) => {}
            None => {
                self.unwatched.lock().push(watch.clone());
                self.watcher_needed.notify_one();
            }
        }
    }

    /// Waits until a server needs a watcher.
    pub(crate) async fn next_unwatched(&self) -> Arc<CircuitBreaker> {
        loop {
            let next = self.unwatched.lock().pop();
            if let Some(watch) = next {
                return watch;
            }
            self.watcher_needed.notified().await;
        }
    }

    /// Counts a bypassed request. If an event is due, returns how many there were since the last one.
    pub(crate) fn count_bypass(&self) -> Option<u64> {
        let mut reports = self.reports.lock();
        reports.unreported += 1;
        if reports.last.is_some_and(|last| !last.plus(REPORT_INTERVAL).passed()) {
            return None;
        }
        reports.last = Some(now());
        Some(std::mem::take(&mut reports.unreported))
    }
}

/// The callers that wait for one server, and what its watcher has found.
pub(crate) struct CircuitBreaker {
    pub(crate) server: Address,
    pub(crate) health: Arc<ServerHealth>,
    /// Wakes the callers.
    pub(crate) went_down: Notify,
    /// Wakes the watcher, because a caller has less patience than it knows of.
    pub(crate) hurry: Notify,
    down: Arc<AtomicUsize>,
    state: Mutex<BreakerState>,
}

#[derive(Default)]
struct BreakerState {
    /// How many callers have each patience: the time without an answer after which they need a probe.
    callers: BTreeMap<Duration, usize>,
    /// The lock of the latest caller.
    lock: Option<Arc<Spec>>,
    /// Something has failed as it would in an outage, since the watcher last went on.
    is_suspected: bool,
    /// The patience that the watcher goes by. `None` if there is no watcher.
    patience: Option<Duration>,
    finding: Option<ProbeResult>,
}

/// What a probe without an answer has shown so far. Any answer of the server voids it.
#[derive(Clone, Copy)]
pub(crate) struct ProbeResult {
    /// The server's last answer before the probe.
    pub(crate) last_answer: Moment,
    /// How long the watcher was awake and heard nothing.
    pub(crate) listened: Duration,
    pub(crate) is_down: bool,
}

impl CircuitBreaker {
    pub(crate) fn leave(&self, patience: Duration) {
        let callers = &mut self.state.lock().callers;
        match callers.get_mut(&patience) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(callers.remove(&patience)),
        }
    }

    /// The lock of the latest caller.
    pub(crate) fn lock(&self) -> Option<Arc<Spec>> {
        self.state.lock().lock.clone()
    }

    /// The least patience of any caller since the watcher last went on.
    pub(crate) fn patience(&self) -> Option<Duration> {
        self.state.lock().patience
    }

    /// Whether callers wait, or the server is suspected.
    pub(crate) fn is_wanted(&self) -> bool {
        let state = self.state.lock();
        state.is_suspected || !state.callers.is_empty()
    }

    /// The watcher goes on for the present callers. Returns `false` if there are none, and it has to end.
    pub(crate) fn go_on(&self) -> bool {
        let mut state = self.state.lock();
        state.is_suspected = false;
        state.patience = state.callers.first_key_value().map(|(patience, _)| *patience);
        state.patience.is_some()
    }

    /// What the probe has found, unless the server has answered a call since it began.
    pub(crate) fn finding(&self) -> Option<ProbeResult> {
        self.state.lock().finding.filter(|it| it.last_answer == self.health.last_answer())
    }

    pub(crate) fn is_down(&self) -> bool {
        self.finding().is_some_and(|finding| finding.is_down)
    }

    /// Records what the probe has found; `None` when it ends.
    pub(crate) fn found(&self, finding: Option<ProbeResult>) {
        let before = std::mem::replace(&mut self.state.lock().finding, finding);
        let [was_down, is_down] = [before, finding].map(|it| it.is_some_and(|it| it.is_down));
        if is_down && !was_down {
            self.down.fetch_add(1, Ordering::Relaxed);
            self.went_down.notify_waiters();
        } else if was_down && !is_down {
            self.down.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
