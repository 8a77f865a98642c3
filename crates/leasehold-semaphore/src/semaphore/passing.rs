//! A semaphore whose permits pass from request to request within a process.

use std::fmt;
use std::time::Duration;

use leasehold_runtime::engine::{PassingPermit, PassingRequest};
use leasehold_runtime::{AcquireError, ConfigError, Request};

use super::{Permits, Semaphore};

impl Semaphore {
    /// Lets this process pass each permit from one request to the next for a `turn`, without asking Redis. No round trip.
    ///
    /// The limit stays exact, because each permit is an ordinary one and serves one request at a time. Processes with and
    /// without `passing` can use the same semaphore.
    ///
    /// **A good turn is 100 ms.** Use at most half of the shortest [`max_wait`](crate::LockOptions::max_wait) of any user
    /// of the semaphore. A turn of zero passes nothing. A turn is capped at a quarter of the lease, and at 500 ms. If you set the
    /// session's [`grant_lease`](crate::SessionBuilder::grant_lease), a quarter of that replaces the 500 ms.
    ///
    /// # When to use it
    /// `passing` is for replicas with similar loads. A full semaphore is shared equally between the processes that pass permits,
    /// whatever they need, and a busy process without `passing` gets more than they do.
    ///
    /// * Roll it out while the limit has room.
    /// * Leave it off in a process that needs more than an equal share, such as a service beside several workers.
    /// * With dozens of busy processes, it saves few calls.
    ///
    /// # Prices
    /// * A pause or a lower limit takes effect up to one turn later. **After a data loss or a forced release, new requests
    ///   can exceed the limit for a turn.**
    /// * Other users can wait one turn longer, and an idle permit can make their tries fail. Beside hundreds of overloaded
    ///   processes, a quiet one gets far less. The guide's page *Limit concurrent requests* has the rule.
    /// * Requests that outlast the turn gain little, and one that has its semaphore to itself is a little slower. A burst can
    ///   wait a few round trips.
    /// * Requests are served in order of arrival only within a process, and a request that is slow to wake up can be overtaken once.
    /// * A future that is polled too late can miss its permit. It then asks Redis itself, and may exceed its wait by 250 ms for that.
    ///   If the semaphore was last seen busy, it asks only if it is over 100 ms late for a permit that it was offered.
    /// * A permit that nobody wants stays idle for a tenth of a turn. A request can get it even if Redis has just gone down.
    /// * [`usage`](Self::usage) and the other listings count idle permits as held, and a waiting process as about one waiter. That
    ///   place can stay for two seconds after the last request has given up.
    /// * The session opens one more connection to each master.
    ///
    /// # Which requests share permits
    /// Those of one session that have the same name, weight, limit and turn, even if they come from different handles.
    ///
    /// | Option | Effect |
    /// |---|---|
    /// | `lease`, `class` | must be equal too |
    /// | `hold_at_most`, `hold_forever` | must be equal too; it counts for each request anew |
    /// | `max_wait`, `wait_forever` | may differ; each request has its own wait |
    /// | `label` | may differ; operators see the label of an earlier request |
    /// | `hold_at_least`, `fixed`, `max_waiters`, `wait_replicas`, a wait of zero | nothing is passed |
    /// | [`by`](Request::by) or [`with_position`](Request::with_position), in a tower layer | nothing is passed |
    ///
    /// If nothing is passed, a request asks Redis as it does without this method. So a rate limit stays in force.
    /// A session passes permits for at most 4,096 combinations of name and options at a time. Further ones ask Redis too.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn render(session: &leasehold_semaphore::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use leasehold::Semaphore;
    ///
    /// let renders = Semaphore::new(session, "renders", 4)?.passing(Duration::from_millis(100));
    ///
    /// let permit = renders.acquire().await?;
    /// permit.while_held(async { /* render a page */ }).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn passing(&self, turn: Duration) -> PassingSemaphore {
        PassingSemaphore { semaphore: self.clone(), request: self.one.clone(), turn }
    }
}

/// A [`Semaphore`] whose permits pass from request to request within this process. See [`Semaphore::passing`].
///
/// Clones are cheap. The futures own what they need, so they can be spawned.
#[derive(Clone)]
#[must_use = "only the acquires of this handle pass permits"]
pub struct PassingSemaphore {
    semaphore: Semaphore,
    request: Request<Permits>,
    turn: Duration,
}

impl PassingSemaphore {
    /// Acquires a permit, waiting up to [`max_wait`](crate::LockOptions::max_wait): 5 seconds by default. No round trip if
    /// another request of this process passes one on.
    ///
    /// # Errors
    /// As [`Semaphore::acquire`]. A timeout has no position, because the request waits in this process.
    ///
    /// # Cancel safety
    /// If the future is dropped, a permit that was meant for it goes to the next request.
    pub fn acquire(
        &self,
    ) -> impl Future<Output = Result<PassingPermit, AcquireError>> + Send + use<> {
        let request = self.request();
        async move { request.acquire(None).await }
    }

    /// Acquires a permit, waiting up to `wait`. Otherwise the same as [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    pub fn acquire_within(
        &self,
        wait: Duration,
    ) -> impl Future<Output = Result<PassingPermit, AcquireError>> + Send + use<> {
        let request = self.request();
        async move { request.acquire(Some(wait)).await }
    }

    /// Takes an idle permit of this process. If there is none, this is [`Semaphore::try_acquire`], and its permit is not
    /// passed on.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// # Errors
    /// As [`Semaphore::try_acquire`].
    ///
    /// # Cancel safety
    /// If a permit was granted, dropping the future releases it again.
    pub fn try_acquire(
        &self,
    ) -> impl Future<Output = Result<Option<PassingPermit>, AcquireError>> + Send + use<> {
        let request = self.request();
        async move { request.try_acquire().await }
    }

    /// Returns a handle whose acquires take several permits, all or none. See [`Semaphore::many`].
    ///
    /// # Errors
    /// [`ConfigError`] if `permits` is not 1 to 999 999 999.
    pub fn many(&self, permits: u32) -> Result<Self, ConfigError> {
        let request = self.semaphore.many(permits)?;
        Ok(Self { semaphore: self.semaphore.clone(), request, turn: self.turn })
    }

    fn request(&self) -> PassingRequest<Permits> {
        PassingRequest { request: self.request.clone(), turn: self.turn }
    }
}

impl fmt::Debug for PassingSemaphore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PassingSemaphore")
            .field("request", &self.request)
            .field("turn", &self.turn)
            .finish_non_exhaustive()
    }
}
