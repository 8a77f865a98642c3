//! A lock that passes from task to task within a process.
//!
//! The tasks of a process wait for each other, and only the first of them waits for the server. When the process gets
//! the lock, its tasks use it one after another. That is its turn. It ends after some time or some uses, and then the
//! lock goes to the next process. So everything in this module happens above an ordinary request and its guard.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold_lua::Share;
use tokio::runtime;
use tokio::sync::OwnedMutexGuard;

use super::request::Request;
use crate::clock::{Moment, now, sleep_until};
use crate::error::{AcquireError, BackendError, Lost, ReleaseError};
use crate::guard::{Exclusive, Guard, while_held};
use crate::handle::Task;
use crate::mutex::Mutex;
use crate::ops::{SHORTEST_WAIT, check_runtime};
use crate::position::Position;
use crate::state::HoldState;
use crate::token::FencingToken;

/// How often the lock is passed on in one turn, at most. `lib/token.lua` reserves a token for each time.
const MOST_PASSES: u64 = 63;

/// After this time, no other task of the process gets the lock.
const LONGEST_TURN: Duration = Duration::from_millis(10);

/// A lock that passes from task to task within this process, without a command to the server. Its clones share the
/// lock.
pub struct Passing<M: Exclusive> {
    request: Request<M>,
    process: Arc<Process<M>>,
}

/// What the tasks of a process share.
struct Process<M: Exclusive> {
    /// The tasks get this in the order in which they came. It contains the place in the server's queue, if the process
    /// has one.
    place: Arc<tokio::sync::Mutex<Option<Place<M>>>>,
    /// How many tasks wait.
    waiting: AtomicUsize,
    /// Another task was waiting at the last release.
    was_contended: AtomicBool,
    /// The lock, on its way from one task to the next.
    passed: Mutex<Option<Turn<M>>>,
    /// When the process began to ask the server for the lock, and its position in the queue. `None` if it has the lock.
    call: Mutex<Option<(Moment, Position)>>,
}

/// What the first task of a process owns.
type Owned<M> = OwnedMutexGuard<Option<Place<M>>>;

/// A wait in the server's queue. If the task that waits gives up, the next one continues.
struct Place<M: Exclusive> {
    /// Only the task that owns the place polls this; the mutex makes it `Sync`.
    acquiring: Mutex<BoxFuture<'static, Result<Guard<M>, AcquireError>>>,
    /// The runtime that polled it last.
    runtime: runtime::Id,
}

/// A time in which the process has the lock.
struct Turn<M: Exclusive> {
    guard: Guard<M>,
    end: Moment,
    /// How often the lock can still be passed on. The last task gets the token of the hold itself.
    passes: u64,
    place: Kept<M>,
}

/// The place of the task that has the lock. It is given up as soon as the lock is lost, even if the task goes on.
type Kept<M> = Arc<Mutex<Option<Owned<M>>>>;

impl<M: Exclusive> Passing<M> {
    /// The lock of this request.
    pub fn new(request: &Request<M>) -> Self {
        let process = Process {
            place: Arc::default(),
            waiting: AtomicUsize::new(0),
            was_contended: AtomicBool::new(false),
            passed: Mutex::default(),
            call: Mutex::default(),
        };
        Self { request: request.clone(), process: Arc::new(process) }
    }

    /// Acquires the lock, waiting up to [`max_wait`](crate::LockOptions::max_wait).
    ///
    /// # Errors
    /// As [`acquire_within`](Self::acquire_within).
    pub async fn acquire(&self) -> Result<PassingGuard<M>, AcquireError> {
        self.wait(self.request.spec.options.max_wait, Some("max_wait")).await
    }

    /// Acquires the lock if it is free and nobody waits for it, neither here nor on the server; `None` if not. One
    /// round trip, or none if another task of this process has it.
    ///
    /// # Errors
    /// As [`Request::try_acquire`].
    ///
    /// # Cancel safety
    /// If the lock was granted, dropping the future releases it again.
    pub async fn try_acquire(&self) -> Result<Option<PassingGuard<M>>, AcquireError> {
        let Ok(place) = self.process.place.clone().try_lock_owned() else { return Ok(None) };
        if place.is_some() {
            drop(place);
            self.process.clean_up();
            return Ok(None);
        }
        let guard = self.request.try_acquire().await?;
        Ok(guard.map(|guard| self.hand_out(Turn::begin(guard), place)))
    }

    /// Acquires the lock, waiting up to `wait`. A wait under a millisecond is one attempt.
    ///
    /// # Errors
    /// As [`Request::acquire_within`]. A [`TimedOut`](AcquireError::TimedOut) does not say who holds the lock.
    ///
    /// # Cancel safety
    /// Dropping the future is safe. If other tasks of this process wait, one of them takes over the place in the queue.
    pub async fn acquire_within(&self, wait: Duration) -> Result<PassingGuard<M>, AcquireError> {
        self.wait(Some(wait), None).await
    }

    /// `option` is the option that has set the limit.
    async fn wait(
        &self,
        limit: Option<Duration>,
        option: Option<&'static str>,
    ) -> Result<PassingGuard<M>, AcquireError> {
        let (began, name) = (now(), self.request.spec.name());
        let acquired = match limit {
            Some(wait) if wait < SHORTEST_WAIT => self.try_acquire().await?,
            Some(wait) => self.acquire_until(began, began.plus(wait)).await?,
            None => self.acquire_until(began, Moment::NEVER).await?,
        };
        acquired.ok_or_else(|| {
            let mut error = AcquireError::busy(name.clone(), now().since(began));
            if let AcquireError::TimedOut { option: shown, .. } = &mut error {
                *shown = option;
            }
            error
        })
    }

    /// `None` if the lock was busy until then.
    async fn acquire_until(
        &self,
        began: Moment,
        until: Moment,
    ) -> Result<Option<PassingGuard<M>>, AcquireError> {
        let process = &self.process;
        let failed =
            |source| AcquireError::Backend { name: self.request.spec.name().clone(), source };
        let too_late = || match process.is_answered(began) {
            true => Ok(None),
            false => Err(failed(BackendError::timed_out())),
        };
        check_runtime().map_err(failed)?;
        let _waiting = Waiting::begin(process);
        let place = in_time(until, process.place.clone().lock_owned()).await;
        let Some(mut place) = place else { return too_late() };
        let passed = process.passed.lock().take();
        if let Some(turn) = passed.filter(|turn| turn.guard.is_held()) {
            return Ok(Some(self.hand_out(Turn { passes: turn.passes - 1, ..turn }, place)));
        }
        // The call of the task before is bound to its runtime until it has a position.
        let runtime = runtime::Handle::current().id();
        drop(place.take_if(|place| place.runtime != runtime && process.position().is_none()));
        let queued = place.get_or_insert_with(|| self.queue(runtime));
        queued.runtime = runtime;
        let acquired = in_time(until, queued.acquiring.get_mut()).await;
        let Some(acquired) = acquired else { return too_late() };
        *place = None;
        Ok(Some(self.hand_out(Turn::begin(acquired?), place)))
    }

    fn hand_out(&self, turn: Turn<M>, place: Owned<M>) -> PassingGuard<M> {
        let (state, kept) = (turn.guard.hold.state.clone(), turn.place.clone());
        *self.process.call.lock() = None;
        *kept.lock() = Some(place);
        if !state.is_held() {
            give_up(&kept); // It was lost before.
        }
        let token = FencingToken::new(state.token.get() - turn.passes);
        PassingGuard { state, token, process: self.process.clone(), turn: Some(turn), place: kept }
    }

    fn queue(&self, runtime: runtime::Id) -> Place<M> {
        let (mut request, position) = self.request.with_position();
        if self.expects_to_pass() {
            request.spec = Arc::new(request.spec.sharing(Share::Passing));
        }
        *self.process.call.lock() = Some((now(), position));
        Place { acquiring: Mutex::new(Box::pin(request.wait(None, None))), runtime }
    }

    /// I5: only such a turn reserves tokens. A lone task could use them up faster than the server's clock advances.
    fn expects_to_pass(&self) -> bool {
        let (process, options) = (&self.process, &self.request.spec.options);
        let is_contended = process.waiting.load(Ordering::SeqCst) > 1;
        (is_contended || process.was_contended.load(Ordering::SeqCst))
            && options.renewed // Otherwise each task has a right to the full lease …
            && options.hold_at_least.is_zero() // … and here to keep others out for a while.
    }
}

impl<M: Exclusive> Turn<M> {
    fn begin(guard: Guard<M>) -> Self {
        let place = Kept::default();
        let kept = place.clone();
        guard.hold.state.on_loss(move || give_up(&kept));
        let has_tokens = guard.hold.state.plan.spec.share() == Share::Passing;
        let passes = if has_tokens { MOST_PASSES } else { 0 };
        Self { guard, end: now().plus(LONGEST_TURN), passes, place }
    }
}

/// Lets the next task go on.
fn give_up<M: Exclusive>(kept: &Kept<M>) {
    let place = kept.lock().take();
    drop(place);
}

async fn in_time<F: Future>(until: Moment, future: F) -> Option<F::Output> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = sleep_until(until) => None,
    }
}

/// A task that waits.
struct Waiting<'a, M: Exclusive>(&'a Process<M>);

impl<'a, M: Exclusive> Waiting<'a, M> {
    fn begin(process: &'a Process<M>) -> Self {
        process.waiting.fetch_add(1, Ordering::SeqCst);
        Self(process)
    }
}

impl<M: Exclusive> Drop for Waiting<'_, M> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
        self.0.clean_up();
    }
}

impl<M: Exclusive> Process<M> {
    fn position(&self) -> Option<u64> {
        self.call.lock().as_ref()?.1.now()
    }

    /// Whether the server has replied, or has had too little time to do so since a task began to wait.
    fn is_answered(&self, began: Moment) -> bool {
        let is_new = |since: Moment| now().since(since) < since.since(began);
        self.position().is_some() || self.call.lock().as_ref().is_none_or(|call| is_new(call.0))
    }

    /// Passes the lock to the next task, or returns it if nobody waits or the turn is over.
    fn pass(self: &Arc<Self>, turn: Turn<M>) -> Option<Guard<M>> {
        let (hold, end) = (&turn.guard.hold, turn.end);
        let is_contended = self.waiting.load(Ordering::SeqCst) > 0;
        self.was_contended.store(is_contended, Ordering::SeqCst);
        let may_pass = is_contended && turn.passes > 0 && hold.check_validity().is_ok();
        if !may_pass {
            return Some(turn.guard);
        }
        if turn.passes == MOST_PASSES {
            // Perhaps the next task is not polled. Then the lock must not stay here.
            let process = Arc::downgrade(self);
            hold.session.give(Task::Run(Box::pin(async move {
                sleep_until(end).await;
                if let Some(process) = process.upgrade() {
                    process.take_back(|turn| turn.end <= end);
                }
            })));
        }
        let mut passed = self.passed.lock();
        if end.passed() {
            return Some(turn.guard);
        }
        *passed = Some(turn);
        None
    }

    /// Releases the lock if it is on its way to the next task.
    fn take_back(&self, which: impl FnOnce(&mut Turn<M>) -> bool) {
        let turn = self.passed.lock().take_if(which);
        drop(turn);
    }

    /// If no task waits any more, gives up the lock and the place in the queue. This runs after each change that may
    /// leave them to nobody, so the last one notices it.
    fn clean_up(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            return;
        }
        self.take_back(|_| true);
        if let Ok(mut place) = self.place.try_lock() {
            *place = None;
        }
    }
}

/// A lock that a task of this process holds. Releasing or dropping it passes it to the next one.
///
/// It has no owner, because one hold on the server stands for all tasks. So it can't be detached or acquired again.
#[must_use = "dropping the guard releases the lock"]
pub struct PassingGuard<M: Exclusive> {
    state: Arc<HoldState>,
    token: FencingToken,
    process: Arc<Process<M>>,
    /// `None` after the release.
    turn: Option<Turn<M>>,
    place: Kept<M>,
}

impl<M: Exclusive> PassingGuard<M> {
    /// Whether the lock is still held. It is never `true` after the lease has ended on the server. No round trip.
    pub fn is_held(&self) -> bool {
        self.state.is_held()
    }

    /// How long the lock stays held even if no renewal succeeds any more. No round trip.
    pub fn remaining(&self) -> Duration {
        self.state.remaining()
    }

    /// A number larger than the token of every earlier holder. See [`FencingToken`].
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// Runs `work` as long as the lock is held. If the lock is lost, the work is dropped at its next await point.
    ///
    /// # Errors
    /// [`Lost`] if the lock was lost before the work ended, even during its last step.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. The guard keeps the lock.
    pub async fn while_held<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        while_held(&self.state, work).await
    }

    /// Passes the lock to the next task of this process. If none waits or the turn is over, releases it: one round
    /// trip.
    ///
    /// If the lock is passed on, Redis is not asked. So `Ok` does not prove that the lock was held until now.
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    /// Dropping the future still releases the lock.
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        match self.turn.take().and_then(|turn| self.process.pass(turn)) {
            Some(guard) => guard.release().await,
            None => Ok(()),
        }
    }
}

impl<M: Exclusive> Drop for PassingGuard<M> {
    fn drop(&mut self) {
        drop(self.turn.take().and_then(|turn| self.process.pass(turn)));
        give_up(&self.place);
        self.process.clean_up();
    }
}

impl<M: Exclusive> Clone for Passing<M> {
    fn clone(&self) -> Self {
        Self { request: self.request.clone(), process: self.process.clone() }
    }
}

impl<M: Exclusive> fmt::Debug for Passing<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Passing").field(&self.request).finish()
    }
}

impl<M: Exclusive> fmt::Debug for PassingGuard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PassingGuard")
            .field("name", self.state.plan.name())
            .field("token", &self.token)
            .field("held", &self.is_held())
            .finish_non_exhaustive()
    }
}
