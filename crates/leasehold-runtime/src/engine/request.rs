//! Requests: how a lock is acquired.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{Call, Keys, Terms};
use tokio::sync::watch;
use uuid::Uuid;

use crate::error::{AcquireError, AdoptError};
use crate::guard::{Guard, Mode};
use crate::handle::Core;
use crate::ops::{self, Hold, Wait};
use crate::owner::Owner;
use crate::plan::{Acquisition, Plan, Spec};
use crate::position::{Position, Seat};
use crate::session::Session;
use crate::telemetry::Acquiring;

/// One way to acquire a lock: as a reader or a writer, for a number of permits, or [for an owner](Self::by).
///
/// Clones are cheap. The futures own what they need, so they can be spawned.
pub struct Request<M: Mode> {
    pub(crate) session: Session,
    pub(crate) spec: Arc<Spec>,
    pub(crate) owner: Option<Owner>,
    /// Where its waits publish their position.
    position: Option<watch::Sender<Option<u64>>>,
    mode: PhantomData<fn() -> M>,
}

impl<M: Mode> Request<M> {
    /// A request for the lock that the spec describes.
    pub fn new(session: &Session, spec: Arc<Spec>) -> Self {
        Self { session: session.clone(), spec, owner: None, position: None, mode: PhantomData }
    }

    /// The same request on behalf of this owner. While the owner holds the lock, it can acquire it again at once.
    #[must_use]
    pub fn by(&self, owner: &Owner) -> Self {
        Self { owner: Some(owner.clone()), ..self.clone() }
    }

    /// The same request, and the position of its waits in the queue.
    #[must_use]
    pub fn with_position(&self) -> (Self, Position) {
        let (position, shown) = watch::channel(None);
        (Self { position: Some(position), ..self.clone() }, Position(shown))
    }

    /// Acquires the lock if it is free and nobody waits for it; `None` if not. One round trip.
    ///
    /// If no reply comes within the session's response timeout, this asks once more and waits as long again.
    ///
    /// # Errors
    /// As [`acquire_within`](Self::acquire_within), except those about waiting.
    ///
    /// # Cancel safety
    /// As [`acquire_within`](Self::acquire_within).
    pub fn try_acquire(
        &self,
    ) -> impl Future<Output = Result<Option<Guard<M>>, AcquireError>> + Send + use<M> {
        self.clone().run(Wait::trying)
    }

    /// Acquires the lock, waiting up to `wait`. A wait under a millisecond is one attempt.
    ///
    /// If the lock is free, this takes one round trip. Otherwise the caller joins the queue, and the release of the
    /// present holder hands the lock over.
    ///
    /// # Errors
    /// * [`TimedOut`](AcquireError::TimedOut): the lock was busy for the whole wait. The error says who holds it.
    /// * [`Saturated`](AcquireError::Saturated): the queue is full (`max_waiters`).
    /// * [`TooManyEntries`](AcquireError::TooManyEntries): the owner has acquired it 64 times without releasing it.
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort), [`NotReplicated`](AcquireError::NotReplicated): it was
    ///   granted, but too late, or too few replicas confirmed it. It was released again.
    /// * [`Closed`](AcquireError::Closed): the session was shut down.
    /// * [`Backend`](AcquireError::Backend): Redis was unreachable for the whole wait, or refused the call.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place in the queue. If the lock was granted in that moment, it is released
    /// again.
    pub fn acquire_within(
        &self,
        wait: Duration,
    ) -> impl Future<Output = Result<Guard<M>, AcquireError>> + Send + use<M> {
        self.wait(Some(wait), None)
    }

    /// Acquires the lock, waiting up to [`max_wait`](crate::LockOptions::max_wait): 5 seconds unless you set it.
    ///
    /// Round trips, errors and cancel safety are those of [`acquire_within`](Self::acquire_within).
    ///
    /// # Errors
    /// As [`acquire_within`](Self::acquire_within).
    pub fn acquire(&self) -> impl Future<Output = Result<Guard<M>, AcquireError>> + Send + use<M> {
        self.wait(self.spec.options.max_wait, Some("max_wait"))
    }

    /// `option` is the option that has set the limit.
    pub(super) fn wait(
        &self,
        limit: Option<Duration>,
        option: Option<&'static str>,
    ) -> impl Future<Output = Result<Guard<M>, AcquireError>> + Send + use<M> {
        let (request, name) = (self.clone(), self.spec.name().clone());
        async move {
            let wait =
                |core: &Core| Wait { option, ..Wait::up_to(limit.unwrap_or(Duration::MAX), core) };
            let acquired = request.run(wait).await?;
            acquired.ok_or(AcquireError::busy(name, limit.unwrap_or_default()))
        }
    }

    async fn run(
        self,
        wait: impl FnOnce(&Core) -> Wait + Send,
    ) -> Result<Option<Guard<M>>, AcquireError> {
        let wait = wait(&self.session.handle.core);
        Ok(self.hold(wait, None).await?.map(Guard::new))
    }

    /// Acquires a hold that is not in a guard yet. Without `uuid`, each attempt gets a new one.
    pub(crate) async fn hold(
        &self,
        wait: Wait,
        uuid: Option<Uuid>,
    ) -> Result<Option<Hold>, AcquireError> {
        let acquiring = Acquiring::begin(&self.spec);
        // Boxed, because it would make every caller's future large.
        let call = Box::pin(ops::acquire(&self.session.handle, || self.plan(uuid), wait));
        let acquired = acquiring.run(call).await;
        let token = |hold: &Option<Hold>| hold.as_ref().map(|hold| hold.state.token);
        acquiring.ended(acquired.as_ref().map(token));
        acquired
    }

    /// Continues the hold of this request's owner. `call` makes the adopt call of its kind. One round trip.
    ///
    /// # Errors
    /// See [`AdoptError`].
    ///
    /// # Cancel safety
    /// Dropping the future releases the hold, if it was adopted already.
    pub async fn adopt(
        &self,
        call: impl FnOnce(&Keys, leasehold_lua::Acquisition<'_>, Terms) -> Call,
    ) -> Result<Guard<M>, AdoptError> {
        let plan = self.plan(None);
        Box::pin(ops::adopt(&self.session.handle, plan, call)).await.map(Guard::new)
    }

    /// A request of any mode for another spec, by the same owner.
    pub(crate) fn with_spec<N: Mode>(&self, spec: Arc<Spec>) -> Request<N> {
        Request {
            session: self.session.clone(),
            spec,
            owner: self.owner.clone(),
            position: self.position.clone(),
            mode: PhantomData,
        }
    }

    /// The plan of one attempt.
    pub(crate) fn plan(&self, uuid: Option<Uuid>) -> Arc<Plan> {
        let identity = &self.session.handle.core.identity;
        let uuid = uuid.unwrap_or_else(|| identity.new_uuid());
        let mut acquisition = Acquisition::new(uuid, identity, &self.spec, self.owner.as_ref());
        acquisition.seat = self.position.clone().map(Seat::new);
        Arc::new(Plan { spec: self.spec.clone(), acquisition })
    }
}

impl<M: Mode> Clone for Request<M> {
    fn clone(&self) -> Self {
        self.with_spec(self.spec.clone())
    }
}

impl<M: Mode> fmt::Debug for Request<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("spec", &self.spec)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}
