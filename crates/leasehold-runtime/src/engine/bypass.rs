//! Going on without a lock while its server is unreachable.
//!
//! A caller that has waited for a second, or has got no answer at all, has the worker probe the server. If the probe
//! finds it down, callers stop waiting for it until the probe gets an answer again. So no caller pays for finding out
//! whether an outage is over.

use std::sync::Arc;
use std::time::Duration;

use super::request::Request;
use crate::backend::Address;
use crate::clock::{jittered, now, sleep_until};
use crate::error::{AcquireError, BackendError, BackendErrorKind};
use crate::event::Event;
use crate::guard::{Guard, Mode};
use crate::handle::{Core, SessionHandle, Task};
use crate::plan::Spec;
use crate::telemetry;

/// How long a caller waits before its server is probed, and how long probes have to fail before it counts as down.
const PATIENCE: Duration = Duration::from_secs(1);

/// The pause after a failed probe.
const BETWEEN_PROBES: Duration = Duration::from_millis(250);

/// The errors of a server that accepts connections, but is not in service.
const OUT_OF_SERVICE: [&str; 3] = ["LOADING", "CLUSTERDOWN", "MASTERDOWN"];

/// Acquires a lock as [`Request::acquire`] does, but returns `None` if its server is unreachable. The caller is expected
/// to go on without the lock, so that is counted in a metric and reported as [`Event::Bypassed`].
///
/// Once the session knows of the outage, this returns at once and sends nothing.
///
/// # Errors
/// As [`Request::acquire`], except those that mean that the server is unreachable.
///
/// # Cancel safety
/// As [`Request::acquire`].
pub async fn acquire_or_bypass<M: Mode>(
    request: &Request<M>,
) -> Result<Option<Guard<M>>, AcquireError> {
    let (session, spec) = (&request.session.handle, &request.spec);
    telemetry::may_bypass(spec);
    if !is_down(&session.core, spec) {
        tokio::select! {
            biased;
            acquired = request.acquire() => match acquired {
                Err(AcquireError::Backend { source, .. }) if is_outage(&source) => {
                    start_probe(session, spec);
                }
                acquired => return acquired.map(Some),
            },
            () = until_down(session, spec) => {}
        }
    }
    telemetry::bypassed(spec);
    if let Some(requests) = session.core.outages.count_bypass() {
        session.core.events.emit(&Event::Bypassed { name: spec.name().clone(), requests });
    }
    Ok(None)
}

fn is_outage(error: &BackendError) -> bool {
    error.kind() == BackendErrorKind::Unreachable || OUT_OF_SERVICE.contains(&error.code())
}

fn is_down(core: &Core, spec: &Spec) -> bool {
    core.outages.is_down(&core.topology.master_of(spec.key()))
}

/// Resolves when the lock's server is down. A waiter in the queue gets no error in an outage, and neither does one that
/// waits forever.
async fn until_down(session: &SessionHandle, spec: &Arc<Spec>) {
    let mut next_probe = now().plus(PATIENCE);
    loop {
        let began = session.core.outages.began.notified();
        if is_down(&session.core, spec) {
            return;
        }
        tokio::select! {
            biased;
            () = began => {}
            () = sleep_until(next_probe) => {
                start_probe(session, spec);
                next_probe = now().plus(PATIENCE);
            }
        }
    }
}

fn start_probe(session: &SessionHandle, spec: &Arc<Spec>) {
    let server = session.core.topology.master_of(spec.key());
    if session.core.outages.begin_probe(&server) {
        let probe = Probe { core: session.core.clone(), spec: spec.clone(), server };
        session.give(Task::Run(Box::pin(probe.run())));
    }
}

/// The only probe of a server. A shutdown drops it, so a closed session bypasses nothing.
struct Probe {
    core: Arc<Core>,
    spec: Arc<Spec>,
    server: Address,
}

impl Probe {
    async fn run(self) {
        let outages = &self.core.outages;
        let long_enough = now().plus(PATIENCE);
        // One failure may be that of a single connection, which is replaced then.
        let mut has_failed = false;
        while self.fails().await {
            outages.set_down(&self.server, has_failed && long_enough.passed());
            has_failed = true;
            sleep_until(now().plus(jittered(BETWEEN_PROBES))).await;
        }
        outages.set_down(&self.server, false);
        // Otherwise a long queue would keep probing a healthy server without a pause.
        sleep_until(now().plus(PATIENCE)).await;
    }

    /// Inspects the lock, because the Redis user may lack the right to `PING`. After a failover, the call would go to
    /// another server, and say nothing about this one.
    async fn fails(&self) -> bool {
        let Self { core, spec, server } = self;
        if core.topology.master_of(spec.key()) != *server {
            return false;
        }
        let call = spec.verbs.inspect(spec.keys(), 0);
        let answer = core.background.call(&call, core.settings.timeouts.response).await;
        answer.is_err_and(|failure| is_outage(&failure.error))
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.core.outages.end_probe(&self.server);
    }
}
