//! Keeps a latch from expiring while a job runs.

use std::convert::Infallible;
use std::time::Duration;

use leasehold_lua::latch::{self as scripts, LookReply};
use tokio::time::sleep;

use crate::error::LatchError;
use crate::latch::Latch;

/// The longest pause after a call that has failed or found no latch.
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the load that a latch with a very short life can cause.
const MIN_KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(10);

impl Latch {
    /// Restarts the expiry without counting, as a sign that a job is making progress. One round trip.
    ///
    /// The latch, armed or open, then lasts for the [`expires_after`](crate::LatchOptions::expires_after) that it was
    /// armed with. A latch that has expired or was reset does not come back.
    ///
    /// # Errors
    /// * [`NotArmed`](LatchError::NotArmed): the latch is not armed.
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// If the future is dropped, the expiry may or may not be restarted. You can repeat the call.
    pub async fn keep_alive(&self) -> Result<(), LatchError> {
        self.restart_expiry().await.map(drop)
    }

    /// Runs `work`, and [keeps the latch alive](Self::keep_alive) until it ends. Returns the result of `work`.
    ///
    /// It makes one call at once, and another whenever a third of the latch's time has passed. A call that fails is
    /// repeated within a second, and never stops the work. If the latch expires all the same, for example in a long
    /// outage, the next count reports that.
    ///
    /// The calls are made by this future, so `work` must not block its thread. Work that hangs keeps the latch alive
    /// forever, unless you give it a timeout.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and the latch expires as usual.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn import(_shard: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn work(latch: &leasehold_latch::Latch) -> Result<(), Box<dyn std::error::Error>> {
    /// latch.keep_alive_during(import("shard-7")).await?;
    /// // Now count the shard, as in the example of `Latch`.
    /// # Ok(()) }
    /// ```
    pub async fn keep_alive_during<F: Future>(&self, work: F) -> F::Output {
        tokio::select! {
            biased;
            // First, because work that is always ready would use up the budget that tokio gives a task.
            never = self.keep_alive_forever() => match never {},
            output = work => output,
        }
    }

    async fn keep_alive_forever(&self) -> Infallible {
        let mut retry = MAX_RETRY_INTERVAL;
        loop {
            let pause = match self.restart_expiry().await {
                Ok(lasts) => {
                    retry = MAX_RETRY_INTERVAL.min(lasts / 10);
                    lasts / 3
                }
                Err(_) => retry,
            };
            sleep(pause.max(MIN_KEEP_ALIVE_INTERVAL)).await;
        }
    }

    /// Returns how long the latch lasts from now on.
    async fn restart_expiry(&self) -> Result<Duration, LatchError> {
        let reply = self.ask(&scripts::keep_alive(&self.topic.keys)).await?;
        match self.read(LookReply::decode(&reply))?.lasts_ms {
            0 => Err(self.not_armed()),
            lasts_ms => Ok(Duration::from_millis(lasts_ms)),
        }
    }
}
