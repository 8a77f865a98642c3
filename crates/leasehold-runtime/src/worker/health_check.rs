//! Health checks, which open and close the circuit breakers of `state/breakers.rs`. While a server's breaker is open,
//! tries fail at once, and fail-open callers go on without their locks.
//!
//! A health check runs while fail-open callers wait or the session suspects an outage. If the server has answered
//! nothing for an idle timeout, the health check probes it. The breaker opens after two failed probes and
//! `HEALTH_CHECK_TIMEOUT` of silence. Overload must not open it, so:
//!
//! - A reply to any call of the session ends the probing, because the probe itself may be behind a backlog.
//! - Silence counts only while the worker gets the CPU time to read a reply.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_lua::Call;

use super::probe::empty_probe;
use crate::backend::{Router, Timeouts};
use crate::clock::{Moment, jittered, now, sleep_until};
use crate::handle::Core;
use crate::state::{CircuitBreaker, HEALTH_CHECK_TIMEOUT, ProbeResult};
use crate::tokio_quirks::was_blocked;

/// While a server is down and a probe hangs, a new connection is tried this often.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

/// The delay after a failed probe, and the shortest interval between routine probes while admission control throttles.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The resolution of timers, and so the shortest step in which silence is measured.
const MIN_LISTEN_INTERVAL: Duration = Duration::from_millis(1);

const MAX_LISTEN_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the requested health checks. A shutdown drops them, so a closed session never fails open.
pub(super) async fn serve(core: Arc<Core>) {
    let mut checks = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            breaker = core.breakers.next_pending() => {
                checks.push(HealthCheck { core: &core, breaker }.run());
            }
            Some(()) = checks.next() => {}
        }
    }
}

/// The only health check of a server.
struct HealthCheck<'a> {
    core: &'a Core,
    breaker: Arc<CircuitBreaker>,
}

impl HealthCheck<'_> {
    async fn run(self) {
        let breaker = &self.breaker;
        let mut probed = now();
        while let Some(idle_timeout) = breaker.idle_timeout() {
            tokio::select! {
                biased;
                () = breaker.timeout_shortened.notified() => continue,
                () = sleep_until(self.probe_due(probed, idle_timeout)) => {}
            }
            // Unanswered calls justify a probe even if their callers have given up: the next callers need the result.
            let is_wanted = breaker.is_wanted() || !breaker.health.silence().is_zero();
            if is_wanted && self.probe_due(probed, idle_timeout).passed() {
                self.until_answered().await;
                probed = now();
            }
            if !breaker.begin_next_round() {
                return;
            }
        }
    }

    /// A server is probed when it has answered nothing for `idle_timeout`. But a throttled session makes few calls, and
    /// the probes of a whole fleet would saturate the server. So such a session waits longer, unless a call is
    /// unanswered.
    fn probe_due(&self, probed: Moment, idle_timeout: Duration) -> Moment {
        let health = &self.breaker.health;
        let last_contact = health.last_answer().max(probed);
        if !self.core.admission.is_throttling() {
            return last_contact.plus(idle_timeout);
        }
        let owed_since = now().minus(health.silence()).max(probed);
        owed_since.plus(idle_timeout).min(last_contact.plus(idle_timeout.max(PROBE_INTERVAL)))
    }

    async fn until_answered(&self) {
        let has_failed_twice = AtomicBool::new(false);
        let probing = async {
            // One failure may be that of a single connection, which is replaced then.
            let mut has_failed = false;
            while self.probe_fails().await {
                has_failed_twice.store(std::mem::replace(&mut has_failed, true), Ordering::Relaxed);
                sleep_until(now().plus(jittered(PROBE_INTERVAL))).await;
            }
        };
        tokio::select! {
            biased;
            () = probing => {}
            () = self.measure_silence(&has_failed_twice) => {}
        }
        self.breaker.set_probe_result(None);
    }

    async fn probe_fails(&self) -> bool {
        let Some(call) = self.probe() else { return false };
        let answer = tokio::select! {
            biased;
            answer = self.core.background.call(&call, self.core.settings.timeouts.response) => answer,
            never = self.try_new_connections(&call) => match never {},
        };
        answer.is_err_and(|failure| failure.error.is_outage())
    }

    /// Builds the probe: a script, because the Redis user may lack the right to `PING`. It inspects a caller's lock, if
    /// any. `None` after a failover: the call would go to another server, and say nothing about this server.
    fn probe(&self) -> Option<Call> {
        let core = self.core;
        let server = &self.breaker.server;
        match self.breaker.lock().filter(|lock| core.topology.master_of(lock.key()) == *server) {
            Some(lock) => Some(lock.verbs.inspect(lock.keys(), 0, None)),
            None => empty_probe(core, server),
        }
    }

    /// Probes on new connections while the breaker is open, because a probe lost in the outage would hide the server's
    /// return for a whole timeout. These calls time out too early to prove an outage, but a reply closes the breaker.
    async fn try_new_connections(&self, call: &Call) -> Infallible {
        let timeouts = Timeouts { connect: RECONNECT_INTERVAL, response: RECONNECT_INTERVAL };
        let mut next = now().plus(PROBE_INTERVAL);
        loop {
            sleep_until(next).await;
            next = now().plus(RECONNECT_INTERVAL);
            // Redis computes a TLS handshake even if its client has given up, and a fleet's would take all of its time.
            if self.breaker.is_down()
                && !self.core.background.awaits_slow_handshakes(&self.breaker.server)
            {
                let router = Router::new(&self.core.topology, timeouts);
                drop(router.call(call, RECONNECT_INTERVAL).await);
            }
        }
    }

    /// Measures the silence of the server, until it answers a call.
    ///
    /// Silence counts only while this thread could read an answer. So the task sleeps in steps that are a fraction of
    /// the silence so far, and does not count oversleeping. A step that ends very late counts as one timer tick.
    async fn measure_silence(&self, has_failed_twice: &AtomicBool) {
        let breaker = &self.breaker;
        let mut listened = Duration::ZERO;
        let last_answer = breaker.health.last_answer();
        while breaker.health.last_answer() == last_answer {
            let is_down =
                listened >= HEALTH_CHECK_TIMEOUT && has_failed_twice.load(Ordering::Relaxed);
            breaker.set_probe_result(Some(ProbeResult { last_answer, listened, is_down }));
            if is_down {
                self.core.health_changed.notify_one();
            }
            let began = now();
            let step = (listened / 4).clamp(MIN_LISTEN_INTERVAL, MAX_LISTEN_INTERVAL);
            tokio::time::sleep(step).await;
            let planned = step + MIN_LISTEN_INTERVAL;
            let slept = now().since(began).min(planned);
            listened += if was_blocked(began, planned) { MIN_LISTEN_INTERVAL } else { slept };
        }
    }
}

/// Closes the breaker, which may stay open only while a probe can notice the server's return.
impl Drop for HealthCheck<'_> {
    fn drop(&mut self) {
        self.breaker.set_probe_result(None);
    }
}
