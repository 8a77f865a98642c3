//! The acquire methods behind every lock. A [`Request`] acquires in one step, or returns a [`Place`] in the queue to
//! await later. Both add telemetry to `ops::acquire`, and wrap its result in a guard.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{Call, Keys, Terms};
use tokio::sync::watch;
use uuid::Uuid;

use crate::config_error::ConfigError;
use crate::error::{AcquireError, AdoptError};
use crate::guard::{Guard, Mode};
use crate::handle::Core;
use crate::ops::{self, Entered, Hold, Parked, Wait};
use crate::options::LockOptions;
use crate::owner::Owner;
use crate::plan::{Acquisition, LazyPlan, Plan, Spec};
use crate::position::{Position, PositionSender};
use crate::session::Session;
use crate::telemetry::Acquiring;

/// One way to acquire a lock: as a reader or a writer, for a number of permits, or [for an owner](Self::by).
///
/// Clones are cheap. The futures own what they need, so they can be spawned.
pub struct Request<M: Mode> {
    pub(crate) session: Session,
    pub(crate) spec: Arc<Spec>,
    pub(crate) owner: Option<Owner>,
    /// The channel on which this request's acquires publish their queue position.
    position: Option<watch::Sender<Option<u64>>>,
    mode: PhantomData<fn() -> M>,
}

impl<M: Mode> Request<M> {
    /// A request for the lock that the spec describes.
    #[doc(hidden)]
    pub fn new(session: &Session, spec: Arc<Spec>) -> Self {
        Self { session: session.clone(), spec, owner: None, position: None, mode: PhantomData }
    }

    /// The same request on behalf of this owner. While the owner holds the lock, it can acquire it again at once.
    ///
    /// Each such waiter needs its own place in Redis, so set [`max_waiters`](crate::LockOptions::max_waiters) if the
    /// lock can be overloaded.
    #[must_use]
    pub fn by(&self, owner: &Owner) -> Self {
        Self { owner: Some(owner.clone()), ..self.clone() }
    }

    /// The same request, and the position of its waits in the queue.
    ///
    /// Each such waiter needs its own place in Redis, so set [`max_waiters`](crate::LockOptions::max_waiters) if the
    /// lock can be overloaded.
    #[must_use]
    pub fn with_position(&self) -> (Self, Position) {
        let (position, shown) = watch::channel(None);
        (Self { position: Some(position), ..self.clone() }, Position(shown))
    }

    /// See `FairLock::wait_for_absent`. The scripts of other kinds do not support it.
    #[doc(hidden)]
    pub fn of_fair_lock_waiting_for_absent(&self, absence: Duration) -> Result<Self, ConfigError> {
        self.with_changed_options(|options| options.absence = absence)
    }

    /// See `FairLock::keep_turn`.
    #[doc(hidden)]
    pub fn of_fair_lock_keeping_turn(&self, up_to: Duration) -> Result<Self, ConfigError> {
        self.with_changed_options(|options| options.keep_turn = Some(up_to))
    }

    fn with_changed_options(
        &self,
        change: impl FnOnce(&mut LockOptions),
    ) -> Result<Self, ConfigError> {
        let mut spec = Spec::clone(&self.spec);
        change(&mut spec.options);
        spec.options = spec.options.with_fitting_defaults();
        spec.options.validate()?;
        Ok(self.with_spec(Arc::new(spec)))
    }

    /// Acquires the lock if it is free and nobody waits for it; `None` if not. One round trip.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// If no reply comes within the session's response timeout, this asks once more and waits as long again. Once the
    /// session knows that Redis is down, this fails at once.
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
    /// * [`TimedOut`](AcquireError::TimedOut): the lock was busy for the whole wait, and the error says who holds it. Or
    ///   the wait ended behind a backlog of calls, while Redis was answering others.
    /// * [`Saturated`](AcquireError::Saturated): the queue is full (`max_waiters`).
    /// * [`TooManyEntries`](AcquireError::TooManyEntries): the owner has acquired it 64 times without releasing it.
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort), [`NotReplicated`](AcquireError::NotReplicated): it was
    ///   granted, but too late, or too few replicas acknowledged it. It was released again.
    /// * [`Quarantined`](AcquireError::Quarantined): the wait ended during a [quarantine](crate::SessionBuilder::quarantine).
    /// * [`Closed`](AcquireError::Closed): the session was shut down.
    /// * [`Backend`](AcquireError::Backend): Redis was unreachable, or refused the call.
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

    /// Takes a place in the queue now, and returns it. One round trip.
    ///
    /// Use it for jobs that are spawned: tasks start in any order, but places are served in the order in which they
    /// were taken. See [`Place`]. Each place costs Redis work, so set [`max_waiters`](crate::LockOptions::max_waiters)
    /// if the lock can be overloaded.
    ///
    /// # Errors
    /// As [`acquire_within`](Self::acquire_within), except those about waiting. While Redis is unreachable, this tries
    /// for as long as [`max_wait`](crate::LockOptions::max_wait).
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place.
    pub fn enqueue(&self) -> impl Future<Output = Result<Place<M>, AcquireError>> + Send + use<M> {
        let mut request = self.clone();
        async move {
            let position = Position(request.position.get_or_insert_default().subscribe());
            let session = &request.session.handle;
            let spec = &request.spec;
            request.check_process()?;
            let limit = spec.options.max_wait.unwrap_or(Duration::MAX);
            let wait = Wait { queues: true, ..Wait::up_to(limit, &session.core) };
            let acquiring = Acquiring::begin(spec);
            let plan = request.lazy_plan(None);
            let entered = acquiring.run(Box::pin(ops::enter(session, plan, wait, &acquiring)));
            match entered.await {
                Ok(entered) => {
                    Ok(Place { parked: entered.map(Parked::new), request, acquiring, position })
                }
                Err(error) => {
                    let error = ops::name_overload(&session.core, spec, error);
                    acquiring.ended(Err(&error));
                    Err(error)
                }
            }
        }
    }

    /// `option` names the option that `limit` comes from, for the timeout error.
    pub(super) fn wait(
        &self,
        limit: Option<Duration>,
        option: Option<&'static str>,
    ) -> impl Future<Output = Result<Guard<M>, AcquireError>> + Send + use<M> {
        let request = self.clone();
        let name = self.spec.name().clone();
        async move {
            let wait =
                |core: &Core| Wait { option, ..Wait::up_to(limit.unwrap_or(Duration::MAX), core) };
            let acquired = request.run(wait).await?;
            acquired.ok_or_else(|| AcquireError::busy(name, limit.unwrap_or_default()))
        }
    }

    async fn run(
        self,
        wait: impl FnOnce(&Core) -> Wait + Send,
    ) -> Result<Option<Guard<M>>, AcquireError> {
        let wait = wait(&self.session.handle.core);
        let named = |error| ops::name_overload(&self.session.handle.core, &self.spec, error);
        self.hold(wait, None).await.map_err(named)?.map(Guard::granted).transpose()
    }

    /// Acquires a hold that is not in a guard yet. Without `uuid`, each attempt gets a new one.
    pub(crate) async fn hold(
        &self,
        wait: Wait,
        uuid: Option<Uuid>,
    ) -> Result<Option<Hold>, AcquireError> {
        self.check_process()?;
        self.finish(Acquiring::begin(&self.spec), None, wait, uuid).await
    }

    pub(super) async fn finish(
        &self,
        acquiring: Acquiring,
        entered: Option<Entered>,
        wait: Wait,
        uuid: Option<Uuid>,
    ) -> Result<Option<Hold>, AcquireError> {
        let plan = || self.lazy_plan(uuid);
        // Boxed, because it would make every caller's future large.
        let call = Box::pin(ops::acquire(&self.session.handle, plan, wait, entered, &acquiring));
        let acquired = acquiring.run(call).await.map_err(|error| {
            let core = &self.session.handle.core;
            let mut error = ops::classify_error(core, &self.spec, wait, error);
            ops::share_cause(core, &self.spec, wait, &mut error);
            error
        });
        let hold = acquired.as_ref().map(Option::as_ref);
        acquiring.ended(hold.map(|hold| hold.map(|it| (&*it.state.plan, it.state.token))));
        acquired
    }

    /// Continues the hold of this request's owner. `call` makes the adopt call of its kind. One round trip.
    ///
    /// # Errors
    /// See [`AdoptError`].
    ///
    /// # Cancel safety
    /// Dropping the future releases the hold, if it was adopted already.
    #[doc(hidden)]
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

    /// Fails in a forked process. Every acquire begins with this.
    pub(crate) fn check_process(&self) -> Result<(), AcquireError> {
        let refused = |source| AcquireError::Backend { name: self.spec.name().clone(), source };
        self.session.handle.core.opener.check().map_err(refused)
    }

    /// The plan of one attempt.
    pub(crate) fn plan(&self, uuid: Option<Uuid>) -> Arc<Plan> {
        let identity = &self.session.handle.core.identity;
        let mut acquisition = Acquisition::new(uuid, identity, &self.spec, self.owner.as_ref());
        acquisition.is_plain = self.is_plain(uuid);
        acquisition.position_sender = self.position.clone().map(PositionSender::new);
        Arc::new(Plan { spec: self.spec.clone(), acquisition })
    }

    fn lazy_plan(&self, uuid: Option<Uuid>) -> LazyPlan {
        if self.is_plain(uuid) {
            LazyPlan::plain(self.spec.clone())
        } else {
            self.plan(uuid).into()
        }
    }

    pub(super) fn is_plain(&self, uuid: Option<Uuid>) -> bool {
        uuid.is_none() && self.owner.is_none() && self.position.is_none()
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

/// A place in the queue of a lock, taken by [`enqueue`](Request::enqueue). It can move to another task. Dropping it
/// leaves the queue, and releases the lock if it was granted.
///
/// The session keeps the place for as long as this value exists, but does not renew a grant that nobody awaits. So call
/// [`acquire`](Self::acquire) soon. If the turn comes before that, others wait for
/// [2 seconds](crate::SessionBuilder::grant_lease) by default. After that the turn is missed, and
/// `acquire` joins the end of the queue. `FairLock::keep_turn` keeps the turn for longer.
///
/// # Examples
/// ```no_run
/// use leasehold::{AcquireError, Mode, Request};
///
/// async fn submit<M: Mode>(lock: &Request<M>, jobs: Vec<String>) -> Result<(), AcquireError> {
///     for job in jobs {
///         let place = lock.enqueue().await?;
///         tokio::spawn(async move {
///             match place.acquire().await {
///                 Ok(_guard) => println!("running {job}"),
///                 Err(error) => eprintln!("{job} did not run: {error}"),
///             }
///         });
///     }
///     Ok(())
/// }
/// ```
#[must_use = "dropping the place leaves the queue"]
pub struct Place<M: Mode> {
    parked: Option<Parked>,
    request: Request<M>,
    acquiring: Acquiring,
    position: Position,
}

impl<M: Mode> Place<M> {
    /// How many waiters are ahead. It is `None` once the turn has come. No round trip.
    pub fn position(&self) -> Position {
        self.position.clone()
    }

    /// Waits for the lock, up to [`max_wait`](crate::LockOptions::max_wait) from now: 5 seconds unless you set it.
    ///
    /// # Errors
    /// As [`Request::acquire_within`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the place.
    pub async fn acquire(self) -> Result<Guard<M>, AcquireError> {
        let limit = self.request.spec.options.max_wait.unwrap_or(Duration::MAX);
        self.wait(limit, Some("max_wait")).await
    }

    /// Waits for the lock, up to `wait` from now. Otherwise the same as [`acquire`](Self::acquire).
    ///
    /// If the place has missed its turn, a wait under a millisecond is one [try](Request::try_acquire), and may take as long.
    ///
    /// # Errors
    /// As [`Request::acquire_within`].
    pub async fn acquire_within(self, wait: Duration) -> Result<Guard<M>, AcquireError> {
        self.wait(wait, None).await
    }

    async fn wait(
        self,
        limit: Duration,
        option: Option<&'static str>,
    ) -> Result<Guard<M>, AcquireError> {
        let Self { request, acquiring, parked, .. } = self;
        request.check_process()?;
        let entered = match parked.map_or(Ok(None), Parked::resume) {
            Ok(entered) => entered,
            Err(error) => {
                acquiring.ended(Err(&error));
                return Err(error);
            }
        };
        let wait = match entered {
            Some(_) => Wait::queued(limit),
            None => Wait::up_to(limit, &request.session.handle.core), // It has missed its turn.
        };
        let hold = request.finish(acquiring, entered, Wait { option, ..wait }, None).await?;
        Guard::granted(hold.ok_or_else(|| AcquireError::busy(request.spec.name().clone(), limit))?)
    }
}

impl<M: Mode> fmt::Debug for Place<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Place")
            .field("name", self.request.spec.name())
            .field("position", &self.position.now())
            .finish_non_exhaustive()
    }
}
