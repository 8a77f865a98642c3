//! A process that waits for its turn, however long that takes.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_mutex::{Mutex, MutexGuard};
use leasehold_runtime::{AcquireError, ConfigError, LockOptions, Name, Session, engine};
use tokio::time::timeout;

/// The pause after an error doubles from the first to the longest.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The session was shut down, so this process no longer takes part.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{name}\" has ended in this process: the session is shut down")]
pub struct Closed {
    /// The role or job.
    pub name: Name,
}

type Report = dyn Fn(&(dyn Error + 'static)) + Send + Sync;

#[derive(Clone)]
pub(crate) struct Candidate {
    pub(crate) mutex: Mutex,
    pub(crate) name: Name,
    pub(crate) session: Session,
    on_error: Option<Arc<Report>>,
}

impl Candidate {
    pub(crate) fn new(
        session: &Session,
        name: Name,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        let mutex = Mutex::with_options(session, name.clone(), options.wait_forever())?;
        Ok(Self { mutex, name, session: session.clone(), on_error: None })
    }

    pub(crate) fn on_error(
        self,
        report: impl Fn(&(dyn Error + 'static)) + Send + Sync + 'static,
    ) -> Self {
        Self { on_error: Some(Arc::new(report)), ..self }
    }

    pub(crate) fn report(&self, error: &(dyn Error + 'static)) {
        #[cfg(feature = "tracing")]
        tracing::warn!(name = %self.name, %error, "a role or job goes on after an error");
        match &self.on_error {
            Some(report) => report(error),
            #[cfg(feature = "tracing")]
            None if tracing::enabled!(tracing::Level::WARN) => {}
            None => {
                let text =
                    format!("the role or job \"{}\" goes on after an error: {error}", self.name);
                engine::report_unheard(&self.session, &text);
            }
        }
    }

    /// Waits until this process holds the mutex. A shutdown does not end the hold, so stop the work when the session is
    /// [closed](Self::closed), and then drop the guard.
    ///
    /// The mutex itself waits through outages, so an error means that Redis refused the call. That may be over soon, and
    /// nobody would start this process again.
    pub(crate) async fn acquire(&self) -> Result<MutexGuard, Closed> {
        let mut pause = MIN_BACKOFF;
        loop {
            let acquired = tokio::select! {
                biased;
                acquired = Box::pin(self.mutex.acquire()) => acquired,
                closed = self.closed() => return Err(closed),
            };
            match acquired {
                Ok(guard) if engine::outlast_shutdown(&guard) => return Ok(guard),
                Ok(_) => return Err(Closed { name: self.name.clone() }),
                Err(AcquireError::Closed { name }) => return Err(Closed { name }),
                Err(error) => self.report(&error),
            }
            // A lazy session that was refused need not sit out the pause once it has connected.
            let reconnected = timeout(pause, engine::reconnected(&self.session));
            self.unless_closed(reconnected).await?.unwrap_or_default();
            pause = (pause * 2).min(MAX_BACKOFF);
        }
    }

    /// Sleeps for `span`, unless the session is shut down.
    pub(crate) async fn pause(&self, span: Duration) -> Result<(), Closed> {
        engine::pause(&self.session, span).await.map_err(|_| Closed { name: self.name.clone() })
    }

    /// Returns when the session is shut down.
    pub(crate) async fn closed(&self) -> Closed {
        loop {
            if let Err(closed) = self.pause(Duration::MAX).await {
                return closed;
            }
        }
    }

    /// Runs `step`, unless the session is shut down.
    pub(crate) async fn unless_closed<F: Future>(&self, step: F) -> Result<F::Output, Closed> {
        tokio::select! {
            biased;
            closed = self.closed() => Err(closed),
            output = step => Ok(output),
        }
    }
}

impl fmt::Debug for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Candidate").field("mutex", &self.mutex).finish_non_exhaustive()
    }
}

leasehold_runtime::debug_as_display!(Closed);
