//! Admission control: which acquires of a connection send a call now, and which wait in the process.
//!
//! # Problem
//!
//! If every acquire sent a call, Redis's work would grow with the offered load. Releases would wait behind that work,
//! and locks would be granted to callers that have given up. Yet a service that Redis keeps up with must not be slowed
//! down, however distant Redis is or busy the lock. So every limit here starts wide open, and follows
//! feedback.
//!
//! # Algorithm
//!
//! Up to [`MAX_DIRECT_CALLS`] acquires of a session take the fast path, and send their own calls. The others join the
//! *local queue* of their lock, which is divided into at most [`MAX_CLASSES`] *classes* of equal acquires. Acquires are
//! *equal* if the same call could serve any of them.
//!
//! **The congestion window** (`window.rs`) bounds the calls in flight on the connection, between [`MIN_WINDOW`] and
//! [`MAX_WINDOW`]. It shrinks while replies take [`MAX_QUEUEING_DELAY`] longer than the baseline latency, or if the first
//! one takes a [`STALL_TIMEOUT`], and grows otherwise. The local queues take turns in it, and that of a busy lock gets
//! only a part. While cancellations pile up, the window shrinks further, to half of its usual minimum. At a saturated
//! server it shrinks to [`SATURATED_WINDOW`], and the fast path closes. If there are few local queues and one is long, each still
//! gets one call at a time. So a free lock doesn't wait behind an overloaded one. If the server is slow for another cause than its
//! load, a call that is granted at once ignores all but a long backlog of cancellations.
//!
//! If [`FAILURE_THRESHOLD`] acquires of a class fail within an [`OBSERVATION_INTERVAL`], the class *coalesces*: all of
//! its acquires join the local queue, and one call serves several of them (`class.rs`). One of two limits applies then:
//!
//! - **The place window** (`throttle.rs`), for waiters. The class owns that many places in the queue in Redis, and each
//!   grant goes to its oldest waiter. The window grows by one for each grant with time to spare, and is halved when
//!   the oldest waiter wastes a place. Waiters that can outlast those that give up get extra places (`patience.rs`).
//! - **The call budget** (`budget.rs`), for acquires that may be refused. A refusal answers all that were waiting when
//!   its call was sent. The budget gets two calls for each accepted one, and one every [`MIN_REFILL_INTERVAL`]. That
//!   interval backs off while replies are slow for the server's load, or their latency jumps by more than [`MAX_JITTER`].
//!   A backoff also bounds the calls in flight.
//!
//! Both restart from their minimum if a whole wait was not enough for an answer (`feedback.rs`).
//!
//! An overload shows only when the first waiters give up. Until then, waiters join the queue as fast as Redis takes them,
//! and all of them have to leave it again. So a lock serves less for a few times the length of a wait, and waiters with
//! places of their own may get almost no grants while they keep Redis saturated.
//!
//! # Invariants
//!
//! - A call answers only equal acquires that began before it was sent, because any of those could have sent it.
//! - The calls of one task for one lock keep their order, even if that exceeds a limit. A multi-lock's single call
//!   has no part in that order.
//! - Acquires of free locks keep their order if all fit into the window, or if they begin within a
//!   [`MAX_QUEUEING_DELAY`] and have the same `max_wait`.
//! - A waiter that gives up before it has a call or a place narrows no limit, so throttling cannot sustain itself.
//!
//! This is a pure state machine: events go in and [steps](DispatchStep) come out, which the dispatcher runs.
//!
//! [`MAX_CLASSES`]: queue::MAX_CLASSES
//! [`STALL_TIMEOUT`]: window::STALL_TIMEOUT
//! [`MIN_WINDOW`]: window::MIN_WINDOW
//! [`SATURATED_WINDOW`]: window::SATURATED_WINDOW
//! [`FAILURE_THRESHOLD`]: throttle::FAILURE_THRESHOLD
//! [`MIN_REFILL_INTERVAL`]: budget::MIN_REFILL_INTERVAL
//! [`MAX_JITTER`]: budget::MAX_JITTER

mod budget;
mod class;
mod feedback;
mod patience;
mod queue;
mod throttle;
mod turns;
mod window;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use self::class::Class;
pub(crate) use self::class::{Shares, Vacancy};
pub(crate) use self::feedback::{Setback, Verdict};
use self::queue::LocalQueue;
pub(crate) use self::throttle::OBSERVATION_INTERVAL;
use self::throttle::Timer;
use self::turns::{Turn, Turns};
use self::window::MAX_WINDOW;
pub(crate) use self::window::{
    Bounds, LatencySample, MAX_DIRECT_CALLS, MAX_QUEUEING_DELAY, OVERDUE_WINDOW, Permit, Window,
};
use crate::backend::Pace;
use crate::clock::Moment;
use crate::holder::Sighting;

type LockKey = Arc<[u8]>;

/// Names a waiter, a call or a timer.
#[derive(Clone, Debug)]
pub(crate) struct Id {
    lock: LockKey,
    class: usize,
    /// Unique, and higher for later ids. So a call may answer exactly the waiters with lower numbers.
    pub(crate) number: u64,
}

/// What the dispatcher has to do next.
#[derive(Debug)]
pub(crate) enum DispatchStep {
    /// Send the waiter's own call, and report when it is [answered](Controller::answered).
    Send { call: Id, permit: Permit, waiter: u64 },
    /// Send a call like the waiter's to take a shared place. Report its answer, and when it is
    /// [decided](Controller::decided).
    TakePlace { call: Id, permit: Permit, waiter: u64 },
    /// Report when the timer has [fired](Controller::timer_fired).
    Sleep(Id, Timer, Duration),
    /// Report when the window's pause has [ended](Controller::pause_ended).
    Pause(Duration),
}

/// The admission control of one connection. `K` is the key that equal acquires have in common, and `T` names a task.
pub(crate) struct Controller<K, T> {
    queues: HashMap<LockKey, LocalQueue<K, T>>,
    ready: Turns,
    window: Window,
    timers: VecDeque<DispatchStep>,
    last_number: u64,
}

impl<K, T> Default for Controller<K, T> {
    fn default() -> Self {
        Self {
            queues: HashMap::new(),
            ready: Turns::default(),
            window: Window::default(),
            timers: VecDeque::new(),
            last_number: 0,
        }
    }
}

impl<K: PartialEq, T: Ord + Copy> Controller<K, T> {
    /// Whether an acquire of this lock has to join the local queue, and must not take the fast path.
    pub(crate) fn holds_back(&self, lock: &[u8]) -> bool {
        self.window.is_congested() || self.queues.get(lock).is_some_and(LocalQueue::is_busy)
    }

    /// Whether acquires of this lock wait for a place, which shows that the lock is busy.
    pub(crate) fn is_overloaded(&self, lock: &[u8]) -> bool {
        self.queues.get(lock).is_some_and(|queue| queue.classes.iter().any(Class::lacks_places))
    }

    /// Whether an acquire of this lock is not on the connection yet.
    pub(crate) fn has_unsent(&self, lock: &[u8]) -> bool {
        self.queues.get(lock).is_some_and(LocalQueue::has_unsent)
    }

    /// Stores the `new` sighting of a holder, if any, in the lock's local queue. Returns the latest one, and how many
    /// acquires that queue holds back. A lock without a local queue remembers nothing.
    pub(crate) fn latest_sighting(
        &mut self,
        lock: &[u8],
        new: Option<Arc<Sighting>>,
    ) -> Option<(Arc<Sighting>, usize)> {
        let queue = self.queues.get_mut(lock)?;
        queue.sighting = new.or(queue.sighting.take());
        Some((queue.sighting.clone()?, queue.count_unsent()))
    }

    /// Adds an acquire to its local queue. Run the returned steps first, so that it overtakes no acquire of its task.
    pub(crate) fn join(
        &mut self,
        lock: &LockKey,
        shares: Shares<K>,
        task: T,
        wait: Range<Moment>,
        is_session_open: bool,
    ) -> (Id, Vec<DispatchStep>) {
        let queue = self.queues.entry(lock.clone()).or_default();
        self.ready.latest_wait = wait.clone();
        queue.half_time = queue.half_time.max(wait.start.plus(wait.end.since(wait.start) / 2));
        if let Some(deferred) = queue.turn.take_if(|turn| turn.is_deferred) {
            self.ready.remove(deferred);
        }
        queue.is_opening |= !is_session_open;
        let class = queue.class_for(shares);
        // Within its own class, the acquire stays behind the earlier ones of its task.
        let may_overtake = queue.classes.len() > 1
            && queue.class_of_task(task).is_some_and(|earlier| earlier != class);
        let flushed = if may_overtake { self.flush_task(lock, task) } else { Vec::new() };
        let waiter = self.new_id(lock, class);
        self.update_queue(lock, class, true, |class| class.join(waiter.number, task, wait));
        (waiter, flushed)
    }

    /// Sends a task's queued acquires regardless of the limits, because the task is about to make another call for the
    /// lock.
    pub(crate) fn flush_task(&mut self, lock: &LockKey, task: T) -> Vec<DispatchStep> {
        let mut steps = Vec::new();
        while let Some(queue) = self.queues.get(lock)
            && let Some(class) = queue.class_of_task(task)
            && let Some(waiter) = queue.classes[class].first_unsent_of(task)
        {
            steps.push(self.send_own(lock, class, waiter));
        }
        steps
    }

    /// Removes a waiter that gives up. If it had a place, returns what becomes of the place.
    pub(crate) fn leave(&mut self, waiter: &Id, now: Moment) -> Option<Vacancy> {
        let is_congested = self.window.is_congested();
        self.update(&waiter.lock, waiter.class, |class| {
            class.leave(waiter.number, now, is_congested)
        })?
    }

    /// An acquire that is in no local queue has failed.
    pub(crate) fn failed(&mut self, lock: &LockKey, shares: Shares<K>, setback: Setback) {
        let class = self.queues.entry(lock.clone()).or_default().class_for(shares);
        self.update(lock, class, |class| class.failed(setback));
    }

    /// A call has had no answer within its [`stall_timeout`](Permit::stall_timeout).
    pub(crate) fn stalled(&mut self) {
        self.window.stalled();
    }

    /// See [`Window::close_unused`].
    pub(crate) fn close_unused(&mut self, direct: usize) {
        self.window.close_unused(direct);
    }

    pub(crate) fn set_bounds(&mut self, bounds: Bounds) {
        self.window.bounds = bounds;
    }

    /// A call has had no answer in time. A shared place shows that by being wasted, so it does not count here.
    pub(crate) fn timed_out(&mut self, call: &Id) {
        self.update(&call.lock, call.class, |class| {
            if class.shares_refusals() {
                class.failed(Setback::TimedOut);
            }
        });
    }

    /// A call has got its first answer, or never will. Returns the waiters that share its refusal.
    pub(crate) fn answered(
        &mut self,
        call: &Id,
        verdict: Verdict,
        sample: LatencySample,
        is_session_open: bool,
    ) -> Vec<u64> {
        let Some(queue) = self.queues.get_mut(&call.lock) else { return Vec::new() };
        if verdict != Verdict::Failed || sample.pace == Pace::Saturated {
            self.timers.extend(self.window.adjust(sample).map(DispatchStep::Pause));
        }
        if verdict == Verdict::Granted {
            queue.granted();
        }
        queue.is_opening &= !is_session_open;
        queue.max_in_flight =
            if verdict == Verdict::Queued { self.window.share_of_busy_lock() } else { MAX_WINDOW };
        let refused = self
            .update(&call.lock, call.class, |class| class.answered(call.number, verdict, sample));
        self.window.release(!self.ready.is_empty());
        refused.unwrap_or_default()
    }

    /// A place was granted, or has failed. Returns its waiter, unless the place was wasted before.
    pub(crate) fn decided(&mut self, call: &Id, is_granted: bool) -> Option<u64> {
        let waiter =
            self.update(&call.lock, call.class, |class| class.decided(call.number, is_granted))??;
        if is_granted && let Some(queue) = self.queues.get_mut(&call.lock) {
            queue.granted();
        }
        Some(waiter)
    }

    /// The time of a [`DispatchStep::Sleep`] is over.
    pub(crate) fn timer_fired(&mut self, id: &Id, timer: Timer) {
        self.update(&id.lock, id.class, |class| class.timer_fired(timer));
    }

    pub(crate) fn pause_ended(&mut self) {
        self.window.release(!self.ready.is_empty());
    }

    pub(crate) fn has_step(&self) -> bool {
        !self.timers.is_empty()
            || self.window.room() > 0 && !self.ready.is_empty()
            || self.turn_without_call().is_some()
    }

    /// Serves the queues in the order of `turns.rs`.
    pub(crate) fn next_step(&mut self) -> Option<DispatchStep> {
        if !self.timers.is_empty() || !self.has_step() {
            return self.timers.pop_front();
        }
        self.defer_expiring_queues();
        let lock = match self.turn_without_call() {
            Some(turn) => self.ready.remove(turn)?.0,
            None => self.ready.take_next(self.window.room())?,
        };
        let queue = self.queues.get_mut(&lock)?;
        queue.turn = None;
        let (waiter, class) = queue.next_waiter()?;
        if !queue.classes[class].owns_places() {
            return Some(self.send_own(&lock, class, waiter));
        }
        let call = self.new_id(&lock, class);
        self.update(&lock, class, |class| class.take_place(call.number, waiter));
        Some(DispatchStep::TakePlace { call, permit: self.window.acquire(), waiter })
    }

    /// Resets the controller when no dispatcher runs its steps any more. The counter is kept, so ids are never reused.
    pub(crate) fn clear(&mut self) {
        *self = Self { last_number: self.last_number, ..Self::default() };
    }

    /// If the window has given way and there are few queues, the first one that has no call in flight.
    ///
    /// One of them has to be long. Otherwise a session with few requests would never give way, nor would a large fleet of them.
    fn turn_without_call(&self) -> Option<Turn> {
        if !self.window.is_narrow()
            || self.queues.len() > OVERDUE_WINDOW
            || self.queues.values().all(|queue| queue.count_unsent() <= OVERDUE_WINDOW)
        {
            return None;
        }
        self.queues
            .values()
            .filter(|queue| queue.in_flight() == 0)
            .filter_map(|queue| queue.turn)
            .min()
    }

    fn defer_expiring_queues(&mut self) {
        while self.window.is_narrow()
            && let Some((turn, lock)) = self.ready.oldest()
            && let Some(queue) = self.queues.get_mut(lock)
            && queue.half_time < self.ready.latest_wait.start
        {
            queue.turn = Some(self.ready.defer(turn));
        }
    }

    fn send_own(&mut self, lock: &LockKey, class: usize, waiter: u64) -> DispatchStep {
        self.update(lock, class, |class| class.send_own(waiter));
        DispatchStep::Send { call: self.new_id(lock, class), permit: self.window.acquire(), waiter }
    }

    fn new_id(&mut self, lock: &LockKey, class: usize) -> Id {
        self.last_number += 1;
        Id { lock: lock.clone(), class, number: self.last_number }
    }

    fn update<R>(
        &mut self,
        lock: &LockKey,
        class: usize,
        change: impl FnOnce(&mut Class<K, T>) -> R,
    ) -> Option<R> {
        self.update_queue(lock, class, false, change)
    }

    /// Changes a class, and starts the timers that it needs. Its queue then waits for the congestion window if it has a
    /// call to send, and is removed if it is unused.
    fn update_queue<R>(
        &mut self,
        lock: &LockKey,
        class: usize,
        is_join: bool,
        change: impl FnOnce(&mut Class<K, T>) -> R,
    ) -> Option<R> {
        let queue = self.queues.get_mut(lock)?;
        let changed = queue.classes.get_mut(class)?;
        let result = change(changed);
        while let Some((timer, duration)) = changed.next_timer() {
            self.last_number += 1;
            let id = Id { lock: lock.clone(), class, number: self.last_number };
            self.timers.push_back(DispatchStep::Sleep(id, timer, duration));
        }
        match (queue.turn, queue.next_waiter()) {
            (None, Some(_)) => queue.turn = Some(self.ready.add(lock, is_join)),
            (Some(turn), None) => {
                queue.turn = None;
                self.ready.remove(turn);
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        if queue.classes.iter().all(Class::is_unused) {
            self.queues.remove(lock);
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests;
