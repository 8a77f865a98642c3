//! The errors for requests that were not served.

use std::time::Duration;

use leasehold_runtime::{AcquireError, ConfigError, Name};

/// A request got no permit, so the inner service has not seen it.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// Others had all permits for the whole wait, or too many requests were waiting. Over HTTP, answer 503 or 429.
    #[error("too many requests for \"{name}\"; try again in {retry_after:?}")]
    Overloaded {
        /// The semaphore.
        name: Name,
        /// The time until the next lease ends, which frees a permit even if its process has died. Requests usually end
        /// much sooner, so set a short [`lease`](crate::LockOptions::lease).
        ///
        /// If the request timed out during a pause, this is the time until the pause ends. If Redis has reported
        /// neither a lease nor a pause, it is the time that the request waited.
        retry_after: Duration,
    },
    /// The permit could not be acquired for another reason: Redis was unreachable, say, or the name was not valid.
    #[error(transparent)]
    Failed(AcquireError),
}

impl From<AcquireError> for LimitError {
    fn from(error: AcquireError) -> Self {
        if let AcquireError::Saturated { name, retry_after }
        | AcquireError::Quarantined { name, retry_after } = error
        {
            return Self::Overloaded { name, retry_after };
        }
        if let AcquireError::TimedOut { name, remaining, waited, holder, .. } = error {
            let pause = holder.filter(|holder| holder.paused).map(|pause| pause.remaining);
            return Self::Overloaded { name, retry_after: pause.or(remaining).unwrap_or(waited) };
        }
        Self::Failed(error)
    }
}

impl From<ConfigError> for LimitError {
    fn from(error: ConfigError) -> Self {
        Self::Failed(error.into())
    }
}

leasehold_runtime::debug_as_display!(LimitError);
