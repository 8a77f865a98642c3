//! Connects failed calls to the circuit breakers, and the breakers to the health of the whole session.

use std::sync::Arc;

use super::core::Core;
use crate::backend::{Address, Failure};
use crate::error::{BackendError, BackendErrorKind, HealthError};
use crate::state::{CircuitBreaker, HEALTH_CHECK_TIMEOUT};

impl Core {
    pub(crate) fn breaker_of(&self, server: &Address) -> Arc<CircuitBreaker> {
        self.breakers.for_server(server, || self.topology.health(server))
    }

    /// Requests a health check of the server if `error` is typical of an outage.
    pub(crate) fn suspect(&self, server: &Address, error: &BackendError) {
        if error.is_outage() {
            self.breakers.suspect(&self.breaker_of(server));
        }
    }

    /// Reacts to a failed call for this key. If its master has become a replica, grants are published elsewhere, so the
    /// inboxes are tested. If the master answers no other calls either, it gets a health check. If the key's slot is moving,
    /// its pushes wait apart from others.
    pub(crate) fn note_failure(&self, key: &[u8], failure: &Failure) {
        if failure.is_slot_moving() {
            self.queues.pushes.note_moving_slot(self.topology.slot_of(key));
        }
        if failure.error.kind() == BackendErrorKind::ReadOnly {
            self.inboxes.doubted.notify_waiters();
        }
        let master = self.topology.master_of(key);
        let health = self.topology.health(&master);
        if health.refuses() || health.silence() >= HEALTH_CHECK_TIMEOUT {
            self.suspect(&master, &failure.error);
        }
    }

    /// The cause of the outage, if the circuit breaker of this key's master is open. A backlog never opens the breaker.
    pub(crate) fn known_outage(&self, key: &[u8]) -> Option<BackendError> {
        if !self.breakers.may_any_be_open() {
            return None;
        }
        self.why_down(&self.breaker_of(&self.topology.master_of(key)))
    }

    /// See `Session::health`.
    pub(crate) fn health(&self) -> Result<(), HealthError> {
        let closed = |cause| HealthError { cause, servers: Vec::new() };
        self.opener.check().map_err(closed)?;
        if self.acquisitions.stopping.is_cancelled() {
            return Err(closed(BackendError::new(BackendErrorKind::Closed, "")));
        }
        let is_open = self.topology.opening.is_open();
        let connecting = || self.at_seeds(Failure::no_master("not connected yet").error);
        self.outage().or_else(|| (!is_open).then(connecting)).map_or(Ok(()), Err)
    }

    /// The masters that are down or lock the session out, or the reason why the session cannot open.
    pub(crate) fn outage(&self) -> Option<HealthError> {
        if !self.topology.opening.is_open() {
            return self.topology.opening.error().map(|cause| self.at_seeds(cause));
        }
        let masters = self.topology.masters();
        if masters.is_empty() {
            // Sentinels name the old master for a moment in every failover, so a transient failure has to last.
            let failure = self.topology.lookup_failure()?;
            let is_lasting = !failure.is_transient() || self.known_outage(b"").is_some();
            return is_lasting.then(|| self.at_seeds(failure.error));
        }
        let mut outage = None;
        for master in masters {
            let breaker = self.breaker_of(&master);
            if let Some(cause) = self.why_down(&breaker).or_else(|| breaker.lockout()) {
                let outage = outage.get_or_insert(HealthError { cause, servers: Vec::new() });
                outage.servers.push(master.to_string());
            }
        }
        outage
    }

    /// Notes whether messages arrive from a server; `None` if it is no longer a master.
    pub(crate) fn inbox_is_up(&self, server: &Address, is_up: Option<bool>) {
        self.inboxes.table.lock().set(server, is_up);
        self.report_inboxes();
    }

    /// Emits an event if messages have stopped, or arrive again. A mute server has sent none to begin with.
    pub(crate) fn report_inboxes(&self) {
        let hangs = |server: &Address| {
            self.breaker_of(server).is_down() && self.topology.abilities.why_mute(server).is_none()
        };
        let change = self.inboxes.table.lock().change(hangs);
        if let Some(event) = change {
            self.events.emit(&event);
        }
    }

    fn why_down(&self, breaker: &CircuitBreaker) -> Option<BackendError> {
        let cause = || self.topology.opening.error().or_else(|| breaker.health.last_failure());
        let cause = breaker.is_down().then(|| cause().unwrap_or_else(BackendError::timed_out))?;
        Some(self.topology.note_disagreement(&breaker.server, cause))
    }

    fn at_seeds(&self, cause: BackendError) -> HealthError {
        HealthError {
            cause,
            servers: self.topology.seeds().iter().map(Address::to_string).collect(),
        }
    }
}
