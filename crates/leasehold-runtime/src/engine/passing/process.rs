//! The state machine of a passing mutex, which the tasks of a process share.
//!
//! When a task waits, the worker acquires the lock in Redis, and *offers* it to the first task in the local queue.
//! After use, that task offers the lock to the next task. It releases the lock in Redis instead if no task waits, or if
//! the process has used up its [`Turn`].
//!
//! ```text
//!  Elsewhere ──> Asked ──> Offered <──> Used ──> Releasing
//!      ^───────────┴──────────┴──────────┴───────────┘
//! ```
//!
//! The worker (the session's background thread) also enforces the deadlines, so no task depends on another task being
//! polled, or on its runtime. Passing the lock between tasks does not involve the worker.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use leasehold_lua::Share;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::queue::{TaskQueue, WAKE_TIMEOUT};
use crate::clock::{Moment, now, sleep_until};
use crate::engine::request::Request;
use crate::error::AcquireError;
use crate::guard::{Exclusive, Guard};
use crate::handle::{Core, Task};
use crate::ops::{Caller, Hold, Wait};
use crate::position::Position;
use crate::sync::Mutex;

/// How often the lock is passed on in one turn, at most. `lib/token.lua` reserves a token for each time.
const MAX_PASSES: u64 = 63;

/// How long after the start of a turn the lock may still be passed on.
const TURN_TIMEOUT: Duration = Duration::from_millis(10);

pub(super) struct LocalLock<M: Exclusive> {
    pub(super) request: Request<M>,
    /// Don't check or drop a hold under this mutex: that may detect a loss, whose callback locks the mutex too.
    state: Mutex<PassingState<M>>,
}

struct PassingState<M: Exclusive> {
    queue: TaskQueue,
    lock: Lock<M>,
    /// Another task was waiting at the last release.
    was_contended: bool,
    /// How often the worker has asked the server.
    calls: u64,
    /// When the worker acts on the deadlines next.
    alarm: Moment,
}

enum Lock<M: Exclusive> {
    /// The process neither has the lock nor asks for it.
    Elsewhere,
    Asked(Call),
    /// The first task can take the offer until this deadline.
    Offered(Offer<M>, Moment),
    /// A task has the hold with this id.
    Used(Uuid),
    /// A task is releasing the hold with this id. The next acquire waits for the release, up to this deadline.
    Releasing(Uuid, Moment),
}

/// The worker's wait for the lock. It outlasts tasks that give up, as long as others wait.
struct Call {
    number: u64,
    began: Moment,
    position: Position,
    /// Dropping this ends the call.
    _wanted: oneshot::Sender<()>,
}

/// The result offered to the first waiting task.
pub(super) enum Offer<M: Exclusive> {
    Granted(Hold),
    Passed(Turn<M>),
    Failed(AcquireError),
}

/// The period in which the tasks of this process share one hold in Redis.
pub(super) struct Turn<M: Exclusive> {
    pub(super) guard: Guard<M>,
    end: Moment,
    /// How often the lock can still be passed on. The last task gets the token of the hold itself.
    pub(super) passes: u64,
}

impl<M: Exclusive> Turn<M> {
    pub(super) fn begin(guard: Guard<M>) -> Self {
        let has_tokens = guard.hold.state.plan.spec.share() == Share::Passing;
        let passes = if has_tokens { MAX_PASSES } else { 0 };
        Self { guard, end: now().plus(TURN_TIMEOUT), passes }
    }
}

impl<M: Exclusive> LocalLock<M> {
    pub(super) fn new(request: Request<M>) -> Arc<Self> {
        let state = PassingState {
            queue: TaskQueue::default(),
            lock: Lock::Elsewhere,
            was_contended: false,
            calls: 0,
            alarm: Moment::NEVER,
        };
        Arc::new(Self { request, state: Mutex::new(state) })
    }

    pub(super) fn core(&self) -> &Core {
        &self.request.session.handle.core
    }

    /// Whether a task has the lock or waits for it.
    pub(super) fn is_busy(&self) -> bool {
        let state = self.state.lock();
        state.queue.first().is_some() || !state.lock.is_unused()
    }

    /// Registers a hold from `try_acquire`, which skips the local queue. If the worker has started an acquire
    /// meanwhile, the state is unchanged, and that acquire waits in Redis.
    pub(super) fn use_alone(self: &Arc<Self>, hold: &Hold) -> Use<M> {
        let id = hold.state.plan.uuid();
        self.change(|state| {
            if state.lock.is_unused() {
                state.lock = Lock::Used(id);
            }
        });
        self.advance_on_loss(hold);
        Use { process: self.clone(), hold: Some(id) }
    }

    /// Lets the next task go on as soon as this hold is lost, even if its task keeps the guard.
    pub(super) fn advance_on_loss(self: &Arc<Self>, hold: &Hold) {
        let process = Arc::downgrade(self);
        let id = hold.state.plan.uuid();
        hold.state.on_loss(move || {
            if let Some(process) = process.upgrade() {
                process.ended(id);
            }
        });
    }

    fn ended(self: &Arc<Self>, hold: Uuid) {
        self.change(|state| {
            if matches!(state.lock, Lock::Used(id) | Lock::Releasing(id, _) if id == hold) {
                state.lock = Lock::Elsewhere;
            }
        });
    }

    /// Applies `change`, and then handles expired deadlines, wakes tasks and starts an acquire as needed. Every state
    /// change goes through here.
    fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut PassingState<M>) -> T) -> T {
        let mut state = self.state.lock();
        let output = change(&mut state);
        let now = now();
        let others = state.queue.skip_absent(now);
        let given_up = state.give_up_unwanted(now);
        let is_offered = matches!(state.lock, Lock::Offered(..));
        let first = if is_offered { state.queue.notify_first(now) } else { None };
        let tasks = [self.ask(&mut state, now), self.set_alarm(&mut state)];
        drop(state);
        drop(given_up);
        for task in tasks.into_iter().flatten() {
            self.request.session.handle.give(task);
        }
        for waker in first.into_iter().chain(others) {
            waker.wake();
        }
        output
    }

    /// Returns an acquire for the worker to run, if the first task needs the lock. A task that was woken and not yet
    /// polled doesn't count, because it may be about to be skipped.
    fn ask(self: &Arc<Self>, state: &mut PassingState<M>, now: Moment) -> Option<Task> {
        let is_wanted = state.queue.first().is_some() && state.queue.due() == Moment::NEVER;
        if !(matches!(state.lock, Lock::Elsewhere) && is_wanted) {
            return None;
        }
        let (mut request, position) = self.request.with_position();
        if self.expects_to_pass(state) {
            request.spec = Arc::new(request.spec.sharing(Share::Passing));
        }
        state.calls += 1;
        let number = state.calls;
        let (wanted, unwanted) = oneshot::channel();
        state.lock = Lock::Asked(Call { number, began: now, position, _wanted: wanted });
        let wait = Wait { caller: Caller::Worker, ..Wait::up_to(Duration::MAX, self.core()) };
        let process = Arc::downgrade(self);
        Some(Task::Run(Box::pin(async move {
            let acquired = tokio::select! {
                biased;
                _ = unwanted => return,
                acquired = request.hold(wait, None) => acquired,
            };
            let busy = || AcquireError::busy(request.spec.name().clone(), Duration::ZERO);
            let acquired = acquired.and_then(|hold| hold.ok_or_else(busy));
            if let Some(process) = process.upgrade() {
                process.answered(number, acquired.map_or_else(Offer::Failed, Offer::Granted));
            }
        })))
    }

    /// Whether to reserve tokens for passing. I5: if a lone task did so, tokens could outrun the server's clock.
    fn expects_to_pass(&self, state: &PassingState<M>) -> bool {
        let options = &self.request.spec.options;
        (state.queue.len() > 1 || state.was_contended)
            && options.renewed // Otherwise each task has a right to the full lease …
            && options.hold_at_least.is_zero() // … and here to keep others out for a while.
    }

    /// Offers the result of call `number`, unless that call was abandoned. The offer expires like an ordinary waiter's
    /// grant, so it blocks other processes no longer than such a grant would.
    fn answered(self: &Arc<Self>, number: u64, offer: Offer<M>) {
        let until = now().plus(self.core().settings.turn(&self.request.spec.options));
        let unwanted = self.change(|state| {
            if !matches!(&state.lock, Lock::Asked(call) if call.number == number) {
                return Some(offer);
            }
            state.lock = Lock::Offered(offer, until);
            None
        });
        drop(unwanted);
    }

    /// Has the worker wake up at the next deadline, unless it will before that anyway.
    fn set_alarm(self: &Arc<Self>, state: &mut PassingState<M>) -> Option<Task> {
        let at = state.lock.deadline().min(state.queue.due());
        if state.queue.len() == 0 || at >= state.alarm {
            return None;
        }
        state.alarm = at;
        let process = Arc::downgrade(self);
        Some(Task::Run(Box::pin(async move {
            sleep_until(at).await;
            let Some(process) = process.upgrade() else { return };
            process.change(|state| {
                if state.alarm == at {
                    state.alarm = Moment::NEVER;
                }
            });
        })))
    }

    /// How long the next acquire waits for the release of this hold. Sending both at once saves a round trip per turn,
    /// but the acquire may arrive first. It then needs room in the queue and a Pub/Sub message, and would miss the end
    /// of a cool-down (`hold_at_least`).
    fn wait_for_release(&self, hold: &Hold) -> Duration {
        let spec = &hold.state.plan.spec;
        let may_overtake = spec.share() == Share::Passing
            && spec.options.max_waiters.is_none()
            && self.core().inboxes.is_up_for(spec.key());
        if may_overtake { Duration::ZERO } else { WAKE_TIMEOUT }
    }
}

impl<M: Exclusive> PassingState<M> {
    /// Gives up the lock, or the place in the server's queue, if its time is over or no task is left to use it.
    fn give_up_unwanted(&mut self, now: Moment) -> Option<Lock<M>> {
        let is_unwanted = match self.lock {
            // Don't keep an error for a task that arrives later.
            Lock::Asked(_) | Lock::Offered(Offer::Failed(_), _) => self.queue.first().is_none(),
            Lock::Offered(..) => self.queue.len() == 0,
            Lock::Elsewhere | Lock::Used(_) | Lock::Releasing(..) => false,
        };
        let is_over = is_unwanted || self.lock.deadline() <= now;
        if !is_over {
            return None;
        }
        Some(std::mem::replace(&mut self.lock, Lock::Elsewhere))
    }

    /// Takes the offer, if there is one. Also returns the id of its hold, which is in use from now on.
    fn take_offer(&mut self) -> Option<(Offer<M>, Option<Uuid>)> {
        let Lock::Offered(offer, _) = &self.lock else { return None };
        let id = offer.hold().map(|hold| hold.state.plan.uuid());
        let before = std::mem::replace(&mut self.lock, id.map_or(Lock::Elsewhere, Lock::Used));
        if let Lock::Offered(offer, _) = before { Some((offer, id)) } else { None }
    }
}

impl<M: Exclusive> Lock<M> {
    fn is_unused(&self) -> bool {
        matches!(self, Self::Elsewhere | Self::Releasing(..))
    }

    fn deadline(&self) -> Moment {
        match self {
            Self::Offered(_, until) | Self::Releasing(_, until) => *until,
            Self::Elsewhere | Self::Asked(_) | Self::Used(_) => Moment::NEVER,
        }
    }
}

impl<M: Exclusive> Offer<M> {
    fn hold(&self) -> Option<&Hold> {
        match self {
            Self::Granted(hold) => Some(hold),
            Self::Passed(turn) => Some(&turn.guard.hold),
            Self::Failed(_) => None,
        }
    }
}

/// A task's entry in the local queue. Dropping it leaves the queue.
pub(super) struct WaitingTask<'a, M: Exclusive> {
    process: &'a Arc<LocalLock<M>>,
    number: u64,
    /// When the task joined the queue.
    joined: Moment,
    /// A task that returns because its offer was useless has not been slow, so it keeps its wake timeout.
    kept_timeout: Option<Duration>,
}

impl<'a, M: Exclusive> WaitingTask<'a, M> {
    pub(super) fn begin(process: &'a Arc<LocalLock<M>>) -> Self {
        let number = process.change(|state| state.queue.join());
        Self { process, number, joined: now(), kept_timeout: None }
    }

    /// Ready when this task is the first, and there is an offer.
    pub(super) fn poll_offer(&mut self, context: &Context<'_>) -> Poll<(Offer<M>, Use<M>)> {
        let if_slow = self.process.core().settings.turn.max(WAKE_TIMEOUT);
        let wake_timeout = self.kept_timeout.take().unwrap_or(if_slow);
        let taken = self.process.change(|state| {
            state.queue.polled(self.number, context.waker(), wake_timeout);
            state.queue.first().filter(|first| *first == self.number)?;
            let taken = state.take_offer()?;
            self.kept_timeout = state.queue.step_aside(self.number);
            Some(taken)
        });
        let Some((offer, hold)) = taken else { return Poll::Pending };
        Poll::Ready((offer, Use { process: self.process.clone(), hold }))
    }

    /// Whether the current call has had no reply for this task's whole wait, or for a response timeout. A call that
    /// began late in the wait has had too little time to indicate an outage.
    pub(super) fn is_unanswered(&self) -> bool {
        let Lock::Asked(call) = &self.process.state.lock().lock else { return false };
        let overdue = call.began.plus(self.process.core().settings.timeouts.response);
        // The position changes with the first reply, whether that queues the call or grants the lock.
        let is_answered = call.position.0.has_changed().unwrap_or(true);
        !is_answered && (call.began <= self.joined || overdue.passed())
    }
}

impl<M: Exclusive> Drop for WaitingTask<'_, M> {
    fn drop(&mut self) {
        self.process.change(|state| state.queue.leave(self.number));
    }
}

/// The use of the lock by one task. Dropping it lets the next task go on.
pub(super) struct Use<M: Exclusive> {
    process: Arc<LocalLock<M>>,
    /// `None` after the lock was passed on.
    hold: Option<Uuid>,
}

impl<M: Exclusive> Use<M> {
    /// Passes the lock to the next task. If nobody waits or the turn is over, returns it to be released.
    pub(super) fn pass(&mut self, turn: Turn<M>) -> Option<Guard<M>> {
        if self.process.core().opener.is_forked_child() {
            self.hold = None;
            return Some(turn.guard);
        }
        let hold = &turn.guard.hold;
        let id = turn.guard.hold.state.plan.uuid();
        let may_pass = turn.passes > 0
            && !self.process.core().acquisitions.closed.is_cancelled()
            && !turn.end.passed()
            && hold.check_validity().is_ok();
        let unpassed = self.process.change(|state| {
            state.was_contended = state.queue.first().is_some();
            if !matches!(state.lock, Lock::Used(used) if used == id) {
                return Some(turn.guard);
            }
            if may_pass && state.was_contended {
                let end = turn.end;
                let passes = turn.passes - 1;
                state.lock = Lock::Offered(Offer::Passed(Turn { passes, ..turn }), end);
                return None;
            }
            let until = now().plus(self.process.wait_for_release(&turn.guard.hold));
            state.lock = Lock::Releasing(id, until);
            Some(turn.guard)
        });
        self.hold = self.hold.filter(|_| unpassed.is_some());
        unpassed
    }
}

impl<M: Exclusive> Drop for Use<M> {
    fn drop(&mut self) {
        if let Some(hold) = self.hold {
            self.process.ended(hold);
        }
    }
}
