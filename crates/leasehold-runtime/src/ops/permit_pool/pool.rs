//! The requests' side of a pool: waiting for a permit, and passing it on.

use std::mem::{replace, take};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Share;
use tokio::sync::{Notify, oneshot};

use super::Key;
use super::state::{COLLECT_TIMEOUT, PooledPermit, State, Waiter};
use crate::clock::{Moment, now, sleep_until};
use crate::error::AcquireError;
use crate::handle::{SessionHandle, Task};
use crate::ops::hold::Hold;
use crate::ops::wait::{MIN_WAIT, Wait};
use crate::plan::Spec;
use crate::sync::Mutex;
use crate::telemetry::GaugeGuard;

/// Before Redis has answered, a pool asks for up to a third of the limit, within these bounds. With more, processes that
/// start together would fill the queue. With fewer, a burst would need many round trips.
const INITIAL_ASKS: RangeInclusive<u32> = 8..=128;

/// The permits and the waiters of equal requests in one session.
pub(crate) struct Pool {
    pub(super) session: SessionHandle,
    /// What the asks acquire.
    pub(super) spec: Arc<Spec>,
    pub(super) turn: Duration,
    pub(super) state: Mutex<State>,
    /// Notified when an inspection has ended.
    pub(super) inspected: Notify,
}

impl Pool {
    pub(super) fn new(session: &SessionHandle, Key { spec, turn }: &Key) -> Self {
        // The configured limit is only a hint, because Redis may have another one.
        let fitting = spec.limit.unwrap_or_default() / weight_of(spec).max(1);
        let asks = (fitting / 3).clamp(*INITIAL_ASKS.start(), *INITIAL_ASKS.end());
        Self {
            session: session.clone(),
            spec: Arc::new(spec.for_asks()),
            turn: *turn,
            state: Mutex::new(State::new(asks.min(fitting.max(2)) as usize)),
            inspected: Notify::new(),
        }
    }

    /// Takes a permit that no request uses or waits for.
    pub(crate) fn take_idle(self: &Arc<Self>) -> Option<PooledPermit> {
        self.update(State::take_idle).filter(is_usable)
    }

    /// Waits for a permit. `None` if the request has to take the plain path, because an ask has failed or the request's
    /// runtime is too slow to collect a permit.
    pub(crate) async fn wait(
        self: &Arc<Self>,
        spec: &Spec,
        wait: Wait,
    ) -> Result<Option<PooledPermit>, AcquireError> {
        let (number, is_overloaded, is_failing) = self.update(|state| {
            state.tickets += 1;
            (state.tickets, state.is_overloaded(), state.is_failing)
        });
        if is_failing {
            return Ok(None);
        }
        let ticket = Ticket { pool: self, number };
        let throttled = is_overloaded.then(|| GaugeGuard::throttled(spec));
        // A request that has yielded to its runtime can miss even its first chance.
        let mut has_missed_chance = wait.until.passed();
        let mut is_late = false;
        while !is_late && !wait.until.passed() {
            let (wake, woken) = oneshot::channel();
            let waiter = Waiter { deadline: wait.until, wake };
            let mut permit = self.update(|state| state.join(number, waiter));
            if permit.is_none() {
                let offered = tokio::select! {
                    biased;
                    offered = woken => offered.ok(),
                    () = sleep_until(wait.until) => None,
                };
                permit = self.update(|state| state.leave(number));
                if offered.is_none() && permit.is_none() {
                    break;
                }
                has_missed_chance = true; // unless it returns below
                is_late = offered.is_some_and(|at| at.plus(COLLECT_TIMEOUT).passed());
            }
            if let Some(permit) = permit.filter(is_usable) {
                return Ok(Some(permit));
            }
        }
        drop((ticket, throttled));
        // Under overload, many requests miss their chance, and their tries would only burden Redis.
        let may_be_free = is_late || (has_missed_chance && !self.state.lock().is_busy());
        // With more time left, the plain path is enough.
        let is_urgent = wait.until.left() < self.session.core.settings.timeouts.response;
        if may_be_free
            && is_urgent
            && let Some(permit) = Box::pin(self.try_late(wait)).await?
        {
            return Ok(Some(permit));
        }
        if wait.until.passed() { Err(Box::pin(self.explain_timeout(wait)).await) } else { Ok(None) }
    }

    /// Whether a permit may serve another request. Near the end of its lease, it would be lost during that request.
    pub(crate) fn may_pass_on(&self, hold: &Hold, turn_end: Moment) -> bool {
        !turn_end.passed() && hold.state.remaining() > self.turn && !hold.state.ended.is_cancelled()
    }

    /// Takes a permit back from a request, for the next one.
    pub(crate) fn pass_on(self: &Arc<Self>, permit: PooledPermit) {
        // In this order, a drain that begins meanwhile either revokes the permit, or is noticed here.
        permit.hold.state.take_back();
        if self.session.core.acquisitions.is_open() {
            self.update(|state| state.add(permit));
        }
    }

    /// Applies a change, releases the permits that it has ended, and starts the tasks that are missing.
    pub(super) fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let output = change(&mut state);
        let new_asks = state.waiters.len().min(state.max_asks).saturating_sub(state.asks);
        state.asks += new_asks;
        let needs_sweeper = state.has_unused() && !replace(&mut state.has_sweeper, true);
        let ended = take(&mut state.ended);
        drop(state);
        drop(ended);
        for _ in 0..new_asks {
            self.start_ask();
        }
        if needs_sweeper {
            self.spawn(self.clone().sweep());
        }
        output
    }

    /// Runs a task on the session's thread, which goes on while the callers' runtimes are blocked or gone.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.session.give(Task::Run(Box::pin(task)));
    }

    /// Releases unused permits when their time is up, until none is left.
    async fn sweep(self: Arc<Self>) {
        let linger = self.turn / 10;
        let mut goes_on = true;
        while goes_on {
            sleep_until(now().plus((linger / 2).clamp(MIN_WAIT, COLLECT_TIMEOUT))).await;
            goes_on = self.update(|state| {
                state.sweep(linger);
                state.has_sweeper = state.has_unused();
                state.has_sweeper
            });
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let core = &self.session.core;
        if !core.opener.is_forked_child() {
            core.permit_pools.remove(&Key { spec: self.spec.clone(), turn: self.turn });
        }
    }
}

pub(super) fn weight_of(spec: &Spec) -> u32 {
    if let Share::Weight(weight) = spec.share() { weight } else { 1 }
}

/// A permit may have been lost since Redis granted it.
fn is_usable(permit: &PooledPermit) -> bool {
    permit.hold.check_validity().is_ok()
}

/// A request's place in the local queue. Dropping it leaves the queue, and passes an uncollected permit on.
struct Ticket<'a> {
    pool: &'a Arc<Pool>,
    number: u64,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let pool = self.pool;
        if pool.session.core.opener.is_forked_child() {
            return;
        }
        let offer = pool.update(|state| state.leave(self.number));
        if let Some(permit) = offer.filter(|it| pool.may_pass_on(&it.hold, it.turn_end)) {
            pool.pass_on(permit);
        }
    }
}
