//! Holds back calls for locks until the session is *open*, which means that its servers have passed the startup checks.
//!
//! The outcome of each attempt to open is recorded here. Calls wait for the first attempt. After a failed attempt, they
//! fail fast with its error until another attempt succeeds.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::failure::Failure;
use crate::clock::{Moment, now};
use crate::error::BackendError;
use crate::sync::Mutex;

/// The outcome of the attempts to open a session. A session that is open stays open.
pub(crate) struct Opening {
    began: Moment,
    is_open: AtomicBool,
    /// Why the latest attempt has failed.
    error: Mutex<Option<BackendError>>,
    attempt_ended: Notify,
}

impl Opening {
    pub(super) fn new() -> Self {
        Self {
            began: now(),
            is_open: false.into(),
            error: Mutex::default(),
            attempt_ended: Notify::new(),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Why the latest attempt has failed, if the session is not open.
    pub(crate) fn error(&self) -> Option<BackendError> {
        if self.is_open() { None } else { self.error.lock().clone() }
    }

    /// How long the session has tried to open. `None` if it is open, or has failed for another cause than a timeout.
    pub(crate) fn silence(&self) -> Option<Duration> {
        let is_silent = !self.is_open() && self.error().is_none_or(|error| error.is_timeout());
        is_silent.then(|| now().since(self.began))
    }

    /// Whether calls may be sent. This waits only for the first attempt, and not beyond `until`.
    pub(crate) async fn check(&self, until: Moment) -> Result<(), Failure> {
        let ended = self.attempt_ended.notified();
        if self.error().is_none() && !self.is_open() {
            timeout(until.left(), ended).await.map_err(|_| Failure::connecting_timed_out())?;
        }
        self.error().map_or(Ok(()), |error| Err(Failure::new(error)))
    }

    /// Records the outcome of an attempt.
    pub(crate) fn ended(&self, outcome: Result<(), BackendError>) {
        match outcome {
            Ok(()) => self.is_open.store(true, Ordering::Release),
            Err(error) => *self.error.lock() = Some(error),
        }
        self.attempt_ended.notify_waiters();
    }
}
