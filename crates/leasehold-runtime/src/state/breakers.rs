//! One circuit breaker per server, so that tries and fail-open callers need not wait during an outage.
//!
//! A timeout alone does not prove an outage: the server may have a backlog, or this process may lack CPU time. So
//! callers never open a breaker themselves. Fail-open callers register here while they wait, and a failed call or
//! subscription marks the server as suspected. The worker then starts a health check (`worker/health_check.rs`) that probes
//! the server and records what it finds.
//!
//! - The breaker opens (`is_down`) after two failed probes and `HEALTH_CHECK_TIMEOUT` without any reply.
//! - It closes when the server answers any script of the session, or the health check ends. Errors such as `LOADING`
//!   don't count as answers.
//! - A server that refuses a probe's login, has too many clients or is `BUSY` makes the session unhealthy, but its
//!   breaker stays closed.
//! - A server has at most one health check at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::{Address, ServerHealth};
use crate::clock::{Moment, now};
use crate::error::BackendError;
use crate::event::REPORT_INTERVAL;
use crate::plan::Spec;
use crate::pruning_map::PruningMap;
use crate::sync::Mutex;

/// The longest silence before a health check sends a probe, and how long probes must fail before the breaker opens.
pub(crate) const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The silence after which a suspected server is probed.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(250);

/// The circuit breakers of a session.
#[derive(Default)]
pub(crate) struct CircuitBreakers {
    by_server: PruningMap<Address, CircuitBreaker>,
    /// The breakers for which the worker has yet to start a health check.
    pending: Mutex<Vec<Arc<CircuitBreaker>>>,
    check_requested: Notify,
    /// How many breakers are recorded as open. Usually 0, and then callers skip the lookup.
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
    pub(crate) fn for_server(
        &self,
        server: &Address,
        health: impl FnOnce() -> Arc<ServerHealth>,
    ) -> Arc<CircuitBreaker> {
        self.by_server.get_or_insert_with(server, || {
            Arc::new(CircuitBreaker {
                server: server.clone(),
                health: health(),
                went_down: Notify::new(),
                timeout_shortened: Notify::new(),
                down: self.down.clone(),
                state: Mutex::default(),
            })
        })
    }

    /// Whether any server may be down.
    pub(crate) fn may_any_be_open(&self) -> bool {
        self.down.load(Ordering::Relaxed) > 0
    }

    /// Registers a caller that waits for `lock`. A health check runs until the caller [leaves](CircuitBreaker::leave).
    pub(crate) fn enter(
        &self,
        breaker: &Arc<CircuitBreaker>,
        lock: &Arc<Spec>,
        idle_timeout: Duration,
    ) {
        self.request_check(breaker, idle_timeout, |state| {
            *state.callers.entry(idle_timeout).or_default() += 1;
            state.lock = Some(lock.clone());
        });
    }

    /// Requests a health check that lasts until the server answers a call.
    pub(crate) fn suspect(&self, breaker: &Arc<CircuitBreaker>) {
        self.request_check(breaker, SUSPECT_TIMEOUT, |state| state.is_suspected = true);
    }

    fn request_check(
        &self,
        breaker: &Arc<CircuitBreaker>,
        idle_timeout: Duration,
        change: impl FnOnce(&mut BreakerState),
    ) {
        let mut state = breaker.state.lock();
        change(&mut state);
        let known = state.idle_timeout;
        state.idle_timeout = Some(idle_timeout.min(known.unwrap_or(idle_timeout)));
        drop(state);
        match known {
            Some(known) if idle_timeout < known => breaker.timeout_shortened.notify_one(),
            Some(_) => {}
            None => {
                self.pending.lock().push(breaker.clone());
                self.check_requested.notify_one();
            }
        }
    }

    /// Waits for a breaker that needs a health check.
    pub(crate) async fn next_pending(&self) -> Arc<CircuitBreaker> {
        loop {
            let next = self.pending.lock().pop();
            if let Some(breaker) = next {
                return breaker;
            }
            self.check_requested.notified().await;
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
    pub(crate) timeout_shortened: Notify,
    down: Arc<AtomicUsize>,
    state: Mutex<BreakerState>,
}

#[derive(Default)]
struct BreakerState {
    /// The number of callers for each idle timeout: the time without a reply after which a caller needs a probe.
    callers: BTreeMap<Duration, usize>,
    /// The lock of the latest caller, which the probe inspects.
    lock: Option<Arc<Spec>>,
    /// An error typical of an outage has occurred in the current round of the health check.
    is_suspected: bool,
    /// The idle timeout that the health check uses. `None` if no health check is running or requested.
    idle_timeout: Option<Duration>,
    probe_result: Option<ProbeResult>,
    /// When the breaker has last opened, or the probe of an idle server has failed.
    probe_failed: Option<Moment>,
}

/// What unanswered probes have shown so far. The server's next answer invalidates it.
#[derive(Clone, Copy)]
pub(crate) struct ProbeResult {
    /// The server's last answer before the probe.
    pub(crate) last_answer: Moment,
    /// How long the health check has waited for a reply, counting only time in which its thread could have read one.
    pub(crate) listened: Duration,
    pub(crate) is_down: bool,
}

impl CircuitBreaker {
    pub(crate) fn leave(&self, idle_timeout: Duration) {
        let callers = &mut self.state.lock().callers;
        match callers.get_mut(&idle_timeout) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(callers.remove(&idle_timeout)),
        }
    }

    /// The lock of the latest caller.
    pub(crate) fn lock(&self) -> Option<Arc<Spec>> {
        self.state.lock().lock.clone()
    }

    /// The shortest idle timeout that was requested in the current round of the health check.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        self.state.lock().idle_timeout
    }

    /// Whether a call has failed, and the health check has not seen an answer since.
    pub(crate) fn is_suspected(&self) -> bool {
        self.state.lock().is_suspected
    }

    /// Whether callers wait, or the server is suspected.
    pub(crate) fn is_wanted(&self) -> bool {
        let state = self.state.lock();
        state.is_suspected || !state.callers.is_empty()
    }

    /// Begins the next round of the health check: an idle timeout, and then probes if the server has not answered.
    /// Returns `false` if no caller waits, and the health check has to end.
    pub(crate) fn begin_next_round(&self) -> bool {
        let mut state = self.state.lock();
        state.is_suspected = false;
        state.idle_timeout = state.callers.first_key_value().map(|(idle_timeout, _)| *idle_timeout);
        state.idle_timeout.is_some()
    }

    /// What the probe has found, unless the server has answered a call since it began.
    pub(crate) fn probe_result(&self) -> Option<ProbeResult> {
        self.state.lock().probe_result.filter(|it| it.last_answer == self.health.last_answer())
    }

    pub(crate) fn is_down(&self) -> bool {
        self.probe_result().is_some_and(|result| result.is_down)
    }

    /// Why the server turns the session away. That needs a failed probe, because other connections may still work.
    pub(crate) fn lockout(&self) -> Option<BackendError> {
        let failed = self.state.lock().probe_failed?;
        self.health.rejection().filter(|_| self.health.last_success() < failed)
    }

    pub(crate) fn record_failed_probe(&self) {
        self.state.lock().probe_failed = Some(now());
    }

    /// Records the probe's result, and wakes the callers if the breaker opens. Pass `None` when probing ends.
    pub(crate) fn set_probe_result(&self, probe_result: Option<ProbeResult>) {
        let before = std::mem::replace(&mut self.state.lock().probe_result, probe_result);
        let [was_down, is_down] = [before, probe_result].map(|it| it.is_some_and(|it| it.is_down));
        if is_down && !was_down {
            self.record_failed_probe();
            self.down.fetch_add(1, Ordering::Relaxed);
            self.went_down.notify_waiters();
        } else if was_down && !is_down {
            self.down.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
