//! One circuit breaker per server, so that tries and fail-open callers need not wait during an outage.
//!
//! A timeout alone does not prove an outage: the server may have a backlog, or this process may lack CPU time. So
//! callers never open a breaker themselves. They register here, as does code that suspects an outage, and the worker
//! starts a health check (`worker/health.rs`) that probes the server and records what it finds.
//!
//! - The breaker opens (`is_down`) after two failed probes and `HEALTH_CHECK_TIMEOUT` without any reply.
//! - It closes as soon as the server answers any call of the session, or the health check ends.
//! - A server has at most one health check at a time.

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

/// The longest silence before a health check sends a probe, and how long probes must fail before the breaker opens.
pub(crate) const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The silence after which a suspected server is probed.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);

/// The circuit breakers of a session.
#[derive(Default)]
pub(crate) struct CircuitBreakers {
    watches: PruningMap<Address, CircuitBreaker>,
    /// The breakers for which the worker has yet to start a health check.
    unwatched: Mutex<Vec<Arc<CircuitBreaker>>>,
    watcher_needed: Notify,
    /// How many breakers have opened. Usually 0, and then callers skip the lookup.
    down: Arc<AtomicUsize>,
    reports: Mutex<Reports>,
}

#[derive(Default)]
struct Reports {
    last: Option<Moment>,
    unreported: u64,
}

impl CircuitBreakers {
    /// Returns the breaker of a server. Calls `health` only to create a new breaker.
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

    /// Registers a caller that waits for `lock`. A health check runs until the caller [leaves](CircuitBreaker::leave).
    pub(crate) fn enter(&self, watch: &Arc<CircuitBreaker>, lock: &Arc<Spec>, patience: Duration) {
        self.watch_for(watch, patience, |state| {
            *state.callers.entry(patience).or_default() += 1;
            state.lock = Some(lock.clone());
        });
    }

    /// Requests a health check that lasts until the server answers a call.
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

    /// Waits for a breaker that needs a health check.
    pub(crate) async fn next_unwatched(&self) -> Arc<CircuitBreaker> {
        loop {
            let next = self.unwatched.lock().pop();
            if let Some(watch) = next {
                return watch;
            }
            self.watcher_needed.notified().await;
        }
    }

    /// Counts a request that went on without its lock. If an event is due, returns the count since the last event.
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

/// The breaker of one server: the callers that wait for the server, and the result of its health check.
pub(crate) struct CircuitBreaker {
    pub(crate) server: Address,
    pub(crate) health: Arc<ServerHealth>,
    /// Wakes the callers when the breaker opens.
    pub(crate) went_down: Notify,
    /// Wakes the health check to schedule its probe earlier.
    pub(crate) hurry: Notify,
    down: Arc<AtomicUsize>,
    state: Mutex<BreakerState>,
}

#[derive(Default)]
struct BreakerState {
    /// The number of callers for each idle timeout: the time without a reply after which a caller needs a probe.
    callers: BTreeMap<Duration, usize>,
    /// The lock of the latest caller.
    lock: Option<Arc<Spec>>,
    /// An error typical of an outage has occurred in the current round of the health check.
    is_suspected: bool,
    /// The idle timeout that the health check uses. `None` if no health check is running or requested.
    patience: Option<Duration>,
    finding: Option<ProbeResult>,
}

/// What unanswered probes have shown so far. Any reply from the server invalidates it.
#[derive(Clone, Copy)]
pub(crate) struct ProbeResult {
    /// The server's last answer before the probe.
    pub(crate) last_answer: Moment,
    /// How long the health check has waited for a reply, counting only time in which its thread could have read one.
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

    /// The shortest idle timeout that was requested in the current round of the health check.
    pub(crate) fn patience(&self) -> Option<Duration> {
        self.state.lock().patience
    }

    /// Whether callers wait, or the server is suspected.
    pub(crate) fn is_wanted(&self) -> bool {
        let state = self.state.lock();
        state.is_suspected || !state.callers.is_empty()
    }

    /// Begins the next round of the health check. Returns `false` if no caller waits, and the health check has to end.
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

    /// Records the probe's result, and wakes the callers if the breaker opens. Pass `None` when probing ends.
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
