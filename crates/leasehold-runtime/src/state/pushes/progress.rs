//! Decides how long a push waits, from how the earlier pushes of its window have ended.

use std::time::Duration;

use crate::clock::{Moment, now};
use crate::error::{BackendError, BackendErrorKind};

/// Under a lasting overload, a push ends within this time, unless the response timeout is more than a third of it.
const MAX_PUSH_TIME: Duration = Duration::from_secs(19);

#[derive(Default)]
pub(super) struct Progress {
    last_answer: Option<Moment>,
    /// Why the latest push has failed, unless one was answered since.
    failure: Option<BackendError>,
}

impl Progress {
    pub(super) fn record(&mut self, failure: Option<&BackendError>) {
        self.failure = failure.cloned();
        if failure.is_none() {
            self.last_answer = Some(now());
        }
    }

    /// How long a push without room may sleep, or why it gives up. It waits while earlier pushes are answered.
    pub(super) fn wait_time(
        &self,
        arrived: Moment,
        call_time: Duration,
    ) -> Result<Duration, BackendError> {
        let stalls_in = self.time_to_stall(arrived, call_time)?;
        let gives_up = arrived.plus(MAX_PUSH_TIME.saturating_sub(call_time).max(call_time * 2));
        if gives_up.passed() {
            return Err(self.failure.clone().unwrap_or_else(overload));
        }
        Ok(stalls_in.max(call_time / 4).min(gives_up.left()))
    }

    /// The deadline of a push that is sent now. If earlier ones fail, its wait and its call share twice the `call_time`.
    pub(super) fn deadline(
        &self,
        arrived: Moment,
        call_time: Duration,
    ) -> Result<Moment, BackendError> {
        self.time_to_stall(arrived, call_time)?;
        let start = match self.failure {
            Some(_) => now().min(self.silent_since(arrived).plus(call_time)),
            None => now(),
        };
        Ok(start.plus(call_time))
    }

    /// Fails if only failures have been recorded for longer than a call takes.
    fn time_to_stall(
        &self,
        arrived: Moment,
        call_time: Duration,
    ) -> Result<Duration, BackendError> {
        // The pushes in flight have all ended by then, and the margin lets them say how.
        let left = self.silent_since(arrived).plus(call_time + call_time / 4).left();
        match &self.failure {
            Some(error) if left.is_zero() => Err(error.clone()),
            Some(_) | None => Ok(left),
        }
    }

    fn silent_since(&self, arrived: Moment) -> Moment {
        self.last_answer.map_or(arrived, |it| it.max(arrived))
    }
}

fn overload() -> BackendError {
    let why = "it does not keep up with the pushes of this process, or their runtime is too busy";
    BackendError::new(BackendErrorKind::Unreachable, why)
}
