//! Shows operators that admission control is holding acquires back. A gauge counts those acquires, and events mark the
//! start and end of an *episode*, which lasts until no throttling was reported for [`REPORT_INTERVAL`].

use std::time::Duration;

use super::controller::MAX_QUEUEING_DELAY;
use crate::clock::{Moment, now, sleep_until};
use crate::event::{Event, REPORT_INTERVAL};
use crate::handle::{SessionHandle, Task};
use crate::ops::timeout_error::health;
use crate::plan::Spec;
use crate::sync::Mutex;
use crate::telemetry::GaugeGuard;

/// When the current episode of throttling ends, unless another acquire is throttled. `None` between episodes.
#[derive(Default)]
pub(super) struct Episode(Mutex<Option<Moment>>);

impl Episode {
    pub(super) fn is_ongoing(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns when the episode ends. If that time has passed, clears the episode and returns `None`.
    fn remaining(&self) -> Option<Moment> {
        let mut end = self.0.lock();
        end.take_if(|end| end.passed());
        *end
    }
}

/// Counts an acquire as throttled until dropped: it has neither a call in flight nor a place in the queue in Redis.
pub(super) struct Throttled {
    /// [`Moment::NEVER`] if the acquire waits for the session to open or for a silent server, which is no overload.
    since: Moment,
    _gauge: GaugeGuard,
}

impl Throttled {
    pub(super) fn new(session: &SessionHandle, spec: &Spec) -> Self {
        let is_served = session.core.topology.opening.is_open()
            && health(&session.core, spec).silence() < MAX_QUEUEING_DELAY * 2;
        Self {
            since: if is_served { now() } else { Moment::NEVER },
            _gauge: GaugeGuard::throttled(spec),
        }
    }

    pub(super) fn delay(&self) -> Duration {
        now().since(self.since)
    }
}

/// Starts or extends an episode. The worker emits the events, so the user's callback runs under no lock.
pub(super) fn report_throttling(session: &SessionHandle, spec: &Spec) {
    let end = now().plus(REPORT_INTERVAL);
    if session.core.admission.episode.0.lock().replace(end).is_some() {
        return;
    }
    let core = session.core.clone();
    let started = Event::ThrottlingStarted { name: spec.name().clone() };
    session.give(Task::Run(Box::pin(async move {
        core.events.emit(&started);
        while let Some(end) = core.admission.episode.remaining() {
            sleep_until(end).await;
        }
        core.events.emit(&Event::ThrottlingEnded);
    })));
}
