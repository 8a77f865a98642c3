//! Pausing and resuming. `lua/lib/pause.lua` in `leasehold-lua` describes how a pause is stored.

use std::time::Duration;

use leasehold_lua::semaphore::{self as scripts, PauseReply};
use leasehold_runtime::engine::{ask, new_id};
use leasehold_runtime::{BackendError, ConfigError};

use super::Semaphore;

/// Seven days, which is the lease in the id of a pause.
const MAX_PAUSE_MS: u64 = 7 * 24 * 3_600_000;

/// For operators: stopping all grants for a while.
impl Semaphore {
    /// Stops granting permits in all processes for `duration`, or until [`resume`](Self::resume). One round trip.
    ///
    /// Holders keep their permits, and waiters keep their order and their timeouts. Pausing again replaces the end of the
    /// pause, **even with an earlier one**. A pause sets no limit, so you can pause a semaphore before its first use. It is
    /// lost if Redis loses its data.
    ///
    /// [`usage`](Self::usage) and timeouts report the pause, while [`holders`](Self::holders) and
    /// [`force_release`](Self::force_release) leave it out.
    ///
    /// During a pause, Redis refuses every call that would set a limit of 500 000 000 or more, including a first acquire.
    ///
    /// # Errors
    /// * [`Config`](PauseError::Config): `duration` is not 1 ms to 7 days.
    /// * [`TooManyPermits`](PauseError::TooManyPermits): the limit or the usage is 500 000 000 or more.
    /// * [`Backend`](PauseError::Backend): Redis was unreachable, or refused the call. The semaphore may be paused.
    ///
    /// # Cancel safety
    /// If the future is dropped, the semaphore may or may not be paused.
    ///
    /// # Examples
    /// A vendor has answered with `Retry-After`. Check for a longer pause first, or you would cut an operator's pause short:
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use leasehold::{Semaphore, semaphore::PauseError};
    ///
    /// async fn back_off(vendor: &Semaphore, retry_after: Duration) -> Result<(), PauseError> {
    ///     if vendor.usage().await?.resumes_in.unwrap_or_default() < retry_after {
    ///         vendor.pause(retry_after).await?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// A pause that begins between these two calls is still replaced. If that must never happen to an operator's pause,
    /// let each call hold permits of two semaphores: one that your program pauses, and one that operators pause.
    pub async fn pause(&self, duration: Duration) -> Result<(), PauseError> {
        let Ok(pause_ms @ 1..=MAX_PAUSE_MS) = u64::try_from(duration.as_millis()) else {
            return Err(ConfigError::new("pause", "1 ms to 7 days", format!("{duration:?}")).into());
        };
        if self.set_pause(pause_ms).await?.refused {
            return Err(PauseError::TooManyPermits);
        }
        Ok(())
    }

    /// Ends a [pause](Self::pause), if there is one, and admits the waiters that fit. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call. The pause may have ended.
    ///
    /// # Cancel safety
    /// If the future is dropped, the pause may or may not end.
    pub async fn resume(&self) -> Result<(), BackendError> {
        self.set_pause(0).await.map(drop)
    }

    /// Repeats the call until the script has done all its work (I18).
    async fn set_pause(&self, pause_ms: u64) -> Result<PauseReply, BackendError> {
        let caller = new_id();
        let call = |terms| scripts::pause(self.spec.keys(), &caller, pause_ms, terms);
        loop {
            let reply = PauseReply::decode(&ask(&self.session, call).await?)?;
            if !reply.again {
                return Ok(reply);
            }
        }
    }
}

/// [`Semaphore::pause`] failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum PauseError {
    /// The duration is not 1 ms to 7 days. Nothing was sent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The limit in force, or the number of permits in use, is 500 000 000 or more. Nothing has changed.
    #[error("a semaphore can be paused only while its limit and its usage are below 500 000 000")]
    TooManyPermits,
    /// Redis was unreachable, or refused the call. The semaphore may be paused. You can repeat the call.
    #[error("pausing the semaphore failed: {0}")]
    Backend(#[from] BackendError),
}

leasehold_runtime::debug_as_display!(PauseError);
