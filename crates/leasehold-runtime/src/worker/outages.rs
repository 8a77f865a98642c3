//! Keeps `Session::health` current while the session is idle, and reports when an outage starts and ends.
//!
//! The circuit breakers decide whether a master is down (`health_check.rs`). They need a failed call to begin with, so a master
//! that has run no script for a while gets a probe. That also reveals a *lockout*: the server answers, but turns the
//! session away. A lockout opens no breaker, because a wrong password must not let requests fail open.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::probe::empty_probe;
use crate::backend::{Address, twice};
use crate::clock::now;
use crate::error::HealthError;
use crate::event::Event;
use crate::handle::Core;
use crate::telemetry::GaugeGuard;

/// A master that has run no script for this long is probed. While all is well, the inbox's heartbeat runs one sooner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(16);

const LOCKOUT_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Any reply can end an outage. Polling for that keeps a notification off the path of every call.
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Probes a master whenever it is idle, until this task is aborted.
pub(super) async fn watch(core: Arc<Core>, server: Address) {
    let breaker = core.breaker_of(&server);
    let mut probed = now();
    loop {
        let has_failed = breaker.is_down() || breaker.lockout().is_some();
        let interval = if has_failed { LOCKOUT_PROBE_INTERVAL } else { IDLE_TIMEOUT };
        let due = breaker.health.last_success().max(probed).plus(interval);
        if !due.passed() {
            drop(timeout(due.left(), breaker.went_down.notified()).await);
            continue;
        }
        probed = now();
        // While the server is down, its health check probes it.
        let Some(call) = empty_probe(&core, &server).filter(|_| !breaker.is_down()) else {
            continue;
        };
        let reply = twice(|| core.background.call(&call, core.settings.timeouts.response)).await;
        if let Err(failure) = reply {
            breaker.record_failed_probe();
            core.suspect(&server, &failure.error);
            core.health_changed.notify_one();
        }
    }
}

/// Emits the events of outages and sets their gauge, until this task is aborted.
pub(super) async fn report(core: Arc<Core>) {
    loop {
        let Some(HealthError { cause, servers }) = core.outage() else {
            core.health_changed.notified().await;
            continue;
        };
        let _gauge = GaugeGuard::in_outage();
        let began = now();
        // A session that has never connected has `NotConnected` and `Connected` instead.
        let is_open = core.topology.opening.is_open();
        if is_open {
            let reason = cause.to_string();
            core.events.emit(&Event::OutageStarted { kind: cause.kind(), reason, servers });
        }
        while core.outage().is_some() {
            core.report_inboxes();
            sleep(RECOVERY_POLL_INTERVAL).await;
        }
        core.report_inboxes();
        if is_open {
            core.events.emit(&Event::OutageEnded { lasted: now().since(began) });
        }
    }
}
