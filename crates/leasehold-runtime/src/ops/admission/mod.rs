//! Admission control: keeps a flood of acquires from overloading Redis and delaying releases.
//!
//! On the `fast_path`, an acquire sends its own call. If too many calls are in flight, the session is not open yet, or
//! the lock is throttled already, the acquire joins a *local queue* in this process instead. Its caller waits in
//! `waiting`, while the connection's `dispatcher` sends the `call` and passes the answer back. `report` informs
//! operators, `cause` completes the errors of timeouts, and `controller` has the algorithm.
//!
//! An [`Attempt`] reports refusals and timeouts to the controller. After several of them, equal acquires are coalesced:
//! they share refusals, or *places* (entries in the lock's queue in Redis).
//!
//! A multi-lock's single call takes its turn in the local queue of its first member. A multi-lock that waits skips that
//! call if the waiters of a member already lack places.
//!
//! The calls of latches share the fast path, and have queues of their own (`topic_calls`).
//!
//! The calls of one task for one lock keep their order: see [`flush_task`].

mod call;
mod cause;
mod controller;
mod dispatcher;
mod fast_path;
mod report;
mod slow_start;
mod topic_calls;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::{runtime, task};

use self::call::AcquireCall;
pub(crate) use self::cause::share_cause;
use self::controller::{MAX_QUEUEING_DELAY, Setback, Shares};
use self::dispatcher::Dispatcher;
use self::fast_path::{DirectCall, FastPath};
use self::report::Episode;
use self::slow_start::SlowStart;
use self::topic_calls::TopicCalls;
pub(crate) use self::topic_calls::{Work, send_for_topic};
use self::waiting::wait_in_queue;
use super::ask::{Asked, ask};
use super::ask_all::{AskedAll, ask_all};
use super::retry::Caller;
use super::wait::Wait;
use crate::backend::Address;
use crate::clock::{Moment, now};
use crate::error::AcquireError;
use crate::handle::{Core, SessionHandle};
use crate::plan::{CoalescingKey, LazyPlan, Plan, Spec};
use crate::pruning_map::PruningMap;
use crate::simulation::has_admission_control;
use crate::telemetry::Acquiring;
use crate::tokio_quirks::{is_for_others, lateness};

/// A runtime's connection to a master. Until the session is open, the master is unknown.
type ConnectionKey = (runtime::Id, Option<Address>);

/// The admission control of a session.
#[derive(Default)]
pub(crate) struct Admission {
    fast_path: FastPath,
    /// How many dispatchers have a task. Usually none has, and then there is no local queue to look for.
    running: Arc<AtomicUsize>,
    dispatchers: PruningMap<ConnectionKey, Dispatcher>,
    topic_calls: TopicCalls,
    episode: Episode,
    pub(super) slow_start: SlowStart,
}

impl Admission {
    pub(crate) fn is_throttling(&self) -> bool {
        self.episode.is_ongoing()
    }
}

/// Asks for a lock, and joins its queue if necessary. `None` if it is busy and `wait` does not queue.
pub(crate) async fn enter(
    session: &SessionHandle,
    plan: LazyPlan,
    wait: Wait,
    acquiring: &Acquiring,
) -> Asked {
    let core = &*session.core;
    let _direct = match route(core, &plan.spec, wait) {
        Route::Direct(direct) => direct,
        Route::Queued(dispatcher) => {
            let shares = shares(&plan.spec, plan.is_plain(), wait);
            let call = AcquireCall::Lock(Arc::new(plan));
            let waiting = wait_in_queue(dispatcher, session, &call, shares, wait, Some(acquiring));
            return Ok(waiting.await?.pop());
        }
    };
    let plan = plan.force(&core.identity);
    acquiring.attempt(plan);
    let attempt = Attempt { core, plan, wait, queued_at: None };
    let asked = ask(session, plan, wait).await;
    match &asked {
        Ok(None) | Err(AcquireError::Saturated { .. }) => drop(attempt),
        Err(AcquireError::Backend { source, .. }) if source.is_timeout() => drop(attempt),
        Ok(Some(_)) | Err(_) => attempt.disarm(),
    }
    asked
}

/// Asks for all members of a multi-lock with one call. Under load, the call waits in the first member's local queue.
pub(crate) async fn enter_all(
    session: &SessionHandle,
    plans: Arc<[Arc<Plan>]>,
    wait: Wait,
) -> AskedAll {
    let core = &*session.core;
    if core.topology.opening.is_open() {
        for plan in &plans[1..] {
            flush_task(core, &plan.spec);
        }
    }
    match route(core, &plans[0].spec, wait) {
        Route::Direct(_direct) => ask_all(session, &plans, wait).await,
        Route::Queued(dispatcher) => {
            let call = AcquireCall::MultiLock(plans);
            wait_in_queue(dispatcher, session, &call, Shares::Nothing, wait, None).await
        }
    }
}

/// Whether acquires of this lock wait in the process for a place in its queue.
pub(crate) fn is_overloaded(core: &Core, spec: &Spec) -> bool {
    running_dispatcher(core, spec).is_some_and(|dispatcher| dispatcher.is_overloaded(spec.key()))
}

/// Sends the calling task's locally queued acquires of this lock, so that its next call cannot overtake them.
pub(super) fn flush_task(core: &Core, spec: &Spec) {
    if let Some(dispatcher) = running_dispatcher(core, spec).filter(|_| !is_for_others()) {
        let task = task::try_id();
        dispatcher.update_and_send(|table| ((), table.controller.flush_task(spec.key(), task)));
    }
}

enum Route<'a> {
    Direct(DirectCall<'a>),
    Queued(Arc<Dispatcher>),
}

fn route<'a>(core: &'a Core, spec: &Spec, wait: Wait) -> Route<'a> {
    let running = running_dispatcher(core, spec);
    let (direct, has_room) = DirectCall::begin(core, spec.key());
    let has_room = has_room
        && core.topology.opening.is_open()
        && !running.as_ref().is_some_and(|it| it.holds_back(spec.key()));
    // The worker's calls have their own bound, and their own connection. In an outage, a try fails without a call.
    if !has_room
        && wait.caller != Caller::Worker
        && (wait.caller != Caller::Trying || core.known_outage(spec.key()).is_none())
        && let Some(dispatcher) = running.or_else(|| dispatcher(core, spec))
    {
        return Route::Queued(dispatcher);
    }
    Route::Direct(direct)
}

/// The dispatcher for the connection from this runtime to the master of a lock; `None` outside a runtime.
fn dispatcher(core: &Core, spec: &Spec) -> Option<Arc<Dispatcher>> {
    let runtime = runtime::Handle::try_current().ok().filter(|_| has_admission_control())?.id();
    let Admission { dispatchers, running, .. } = &core.admission;
    let master = core.topology.opening.is_open().then(|| core.topology.master_of(spec.key()));
    // No acquire may overtake those that began before the session was open.
    let early = dispatchers.get(&(runtime, None));
    if let Some(early) = early.filter(|early| early.has_unsent(spec.key())) {
        return Some(early);
    }
    Some(dispatchers.get_or_insert_with(&(runtime, master), || Dispatcher::new(running.clone())))
}

/// Like [`dispatcher()`], but skips the lookup if the session has no local queue.
fn running_dispatcher(core: &Core, spec: &Spec) -> Option<Arc<Dispatcher>> {
    (core.admission.running.load(Ordering::Relaxed) > 0).then(|| dispatcher(core, spec))?
}

fn shares(spec: &Arc<Spec>, is_plain: bool, wait: Wait) -> Shares<CoalescingKey> {
    let key = CoalescingKey::new(spec.clone(), wait.queues);
    if !is_plain {
        Shares::Nothing
    } else if key.may_be_refused() {
        Shares::Refusals(key)
    } else if spec.is_fair_lock() {
        Shares::Nothing
    } else {
        Shares::Places(key)
    }
}

/// A drop guard around a fast-path call, or a wait in the lock's queue in Redis. Unless disarmed, it reports a failure
/// to the controller, as a sign of overload.
pub(super) struct Attempt<'a> {
    core: &'a Core,
    plan: &'a Plan,
    wait: Wait,
    /// When the waiter joined the queue in Redis; `None` for a fast-path call.
    queued_at: Option<Moment>,
}

impl<'a> Attempt<'a> {
    pub(super) fn in_queue(core: &'a Core, plan: &'a Plan, wait: Wait) -> Self {
        Self { core, plan, wait, queued_at: Some(now()) }
    }

    /// The attempt has succeeded, or has failed for another reason than load.
    pub(super) fn disarm(self) {
        std::mem::forget(self);
    }

    /// Classifies the failure; `None` if the controller should ignore it. That includes a wasted shared place, which
    /// was counted already, and whose `shares` is `Nothing`.
    fn setback(&self, shares: &Shares<CoalescingKey>) -> Option<Setback> {
        let Wait { began, until, queues, .. } = self.wait;
        // A timeout says nothing about Redis if the wait was very short, was mostly spent in the process, or is noticed
        // late because the thread was blocked.
        let half = until.since(began) / 2;
        let at_redis = until.since(self.queued_at.unwrap_or(began));
        let has_timed_out =
            until.passed() && at_redis > half.max(MAX_QUEUEING_DELAY) && lateness(until) < half;
        // A lone caller that tries in a loop waits for each reply, so it cannot overload Redis.
        let is_lone_try = !queues && self.core.admission.fast_path.in_flight() == 1;
        match (shares, self.queued_at) {
            (Shares::Nothing, _) | (Shares::Refusals(_), Some(_)) => None,
            (_, None) if is_lone_try => None,
            (_, None) if has_timed_out => Some(Setback::TimedOut),
            (_, None) => Some(Setback::NotAccepted),
            (Shares::Places(_), Some(_)) if has_timed_out && self.is_oldest() => {
                Some(Setback::TimedOut)
            }
            (Shares::Places(_), Some(_)) => {
                Some(Setback::WastedPlace { by_oldest: self.is_oldest() })
            }
        }
    }

    /// Whether this is the session's first waiter in the queue in Redis.
    fn is_oldest(&self) -> bool {
        let oldest = self.core.acquisitions.waiters(self.plan.spec.key(), 1).pop();
        oldest.is_some_and(|oldest| oldest.uuid() == self.plan.uuid())
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let spec = &self.plan.spec;
        let shares = shares(spec, self.plan.acquisition.is_plain, self.wait);
        if !self.core.opener.is_forked_child()
            && let Some(setback) = self.setback(&shares)
            && let Some(dispatcher) = dispatcher(self.core, spec)
        {
            dispatcher.update(|table| table.controller.failed(spec.key(), shares, setback));
        }
    }
}
