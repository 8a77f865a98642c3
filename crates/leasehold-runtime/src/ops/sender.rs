//! The task that sends the calls of the [lines](Lines) of one connection, and gives the answers to their waiters.
//!
//! It runs in the runtime of those waiters. So its calls use the same connection as all their others, and keep their
//! order among them. It exists only while there is a line.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};
use tokio::task;

use super::ask::{Asked, ask, same_refusal, verdict};
use super::delivery::Delivery;
use super::wait::Wait;
use crate::backend::{share_woken, spawn_for_others};
use crate::clock::{Moment, now, sleep_until};
use crate::handle::SessionHandle;
use crate::mutex::Mutex;
use crate::plan::{Acquisition, Like, Plan};
use crate::state::{Item, Lines, Step, Verdict};

/// Where the answer to an acquire goes.
type Caller = oneshot::Sender<Delivery>;

/// An acquire in a line.
pub(super) struct Waiter {
    pub(super) session: SessionHandle,
    pub(super) plan: Arc<Plan>,
    pub(super) wait: Wait,
    pub(super) caller: Caller,
}

/// The lines, and what their numbers stand for.
#[derive(Default)]
pub(super) struct Table {
    /// A task is `None` in `block_on`.
    pub(super) lines: Lines<Like, Option<task::Id>>,
    pub(super) waiters: FxHashMap<u64, Waiter>,
    /// Each place waits to learn whose it is.
    places: FxHashMap<u64, (Arc<Plan>, oneshot::Sender<Caller>)>,
    task: Task,
}

#[derive(Default, PartialEq)]
enum Task {
    #[default]
    Absent,
    /// It will look at the table again.
    Woken,
    Asleep,
}

impl Table {
    /// A waiter leaves the table. If there is a `place` for it, that answers it, and its plan is returned.
    pub(super) fn give(&mut self, waiter: u64, place: Option<u64>) -> Option<Arc<Plan>> {
        let waiter = self.waiters.remove(&waiter)?;
        let (plan, heir) = self.places.remove(&place?)?;
        drop(heir.send(waiter.caller));
        Some(plan)
    }
}

/// See the module.
pub(super) struct Sender {
    table: Mutex<Table>,
    /// Calls that a caller has started, and whose replies the task has to await. This lock is held from when a call
    /// leaves its line until it is on the connection, which keeps the calls in order.
    begun: Mutex<Vec<BoxFuture<'static, ()>>>,
    changed: Notify,
    /// How many senders of the session have a task.
    running: Arc<AtomicUsize>,
}

impl Sender {
    pub(super) fn new(running: Arc<AtomicUsize>) -> Arc<Self> {
        let (table, begun, changed) = Default::default();
        Arc::new(Self { table, begun, changed, running })
    }

    pub(super) fn holds_back(&self, lock: &[u8]) -> bool {
        self.table.lock().lines.holds_back(lock)
    }

    /// Changes the table from a caller's task, and begins the steps that `change` returns, which cannot wait.
    pub(super) fn urge<T>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Table) -> (T, Vec<Step>),
    ) -> T {
        let (mut begun, mut table) = (self.begun.lock(), self.table.lock());
        let (result, steps) = change(&mut table);
        let is_urgent = !steps.is_empty();
        let work: Vec<_> =
            steps.into_iter().filter_map(|it| self.prepare(&mut table, it)).collect();
        let wake = self.wake_if(is_urgent || table.lines.has_step(), &mut table);
        drop(table);
        begun.extend(work.into_iter().map(begin));
        drop(begun);
        wake();
        result
    }

    /// Changes the table from a caller's task.
    pub(super) fn change(self: &Arc<Self>, change: impl FnOnce(&mut Table)) {
        let mut table = self.table.lock();
        change(&mut table);
        let wake = self.wake_if(table.lines.has_step(), &mut table);
        drop(table);
        wake();
    }

    /// Returns what starts or wakes the task, once the table is unlocked.
    fn wake_if(self: &Arc<Self>, has_work: bool, table: &mut Table) -> impl FnOnce() + use<'_> {
        let before = has_work.then(|| std::mem::replace(&mut table.task, Task::Woken));
        self.running.fetch_add((before == Some(Task::Absent)).into(), Ordering::Relaxed);
        move || match before {
            Some(Task::Absent) => spawn_for_others(Running(Some(self.clone())).run()),
            Some(Task::Asleep) => {
                self.changed.notify_one();
                share_woken();
            }
            Some(Task::Woken) | None => {}
        }
    }

    /// Begins the next step, and takes those that callers have begun. Returns `false` if there was none.
    fn begin_next(self: &Arc<Self>, work: &FuturesUnordered<BoxFuture<'static, ()>>) -> bool {
        let (mut begun, mut table) = (self.begun.lock(), self.table.lock());
        let next = table.lines.next_step().and_then(|step| self.prepare(&mut table, step));
        table.task = if next.is_some() || !begun.is_empty() { Task::Woken } else { Task::Asleep };
        drop(table);
        begun.extend(next.map(begin));
        begun.drain(..).map(|step| work.push(step)).count() > 0
    }

    /// Returns the future of a step.
    fn prepare(self: &Arc<Self>, table: &mut Table, step: Step) -> Option<BoxFuture<'static, ()>> {
        let (this, (heir, whose)) = (self.clone(), oneshot::channel());
        // A waiter's own call keeps its grant, as it does without a line.
        let deliver =
            if matches!(step, Step::Place { .. }) { Delivery::expiring } else { Delivery::from };
        let (call, session, plan, wait) = match step {
            Step::Send { call, waiter } => {
                let Waiter { session, plan, wait, caller } = table.waiters.remove(&waiter)?;
                drop(heir.send(caller));
                (call, session, plan, wait)
            }
            Step::Place { call, like } => {
                let Waiter { session, plan, wait, .. } = table.waiters.get(&like)?;
                let (identity, spec) = (&session.core.identity, plan.spec.clone());
                let acquisition = Acquisition::new(None, identity, &spec, None);
                let (session, wait) = (session.clone(), *wait);
                let plan = Arc::new(Plan { spec, acquisition });
                table.places.insert(call.number, (plan.clone(), heir));
                (call, session, plan, wait)
            }
            Step::Sleep(timer, time) => {
                let woke = move |()| this.table.lock().lines.woke(&timer);
                return Some(sleep_until(now().plus(time)).map(woke).boxed());
            }
        };
        // Waiters watch the time themselves.
        let wait = Wait { until: Moment::NEVER, ..wait };
        Some(this.call(call, session, plan, wait, maybe_done(whose), deliver).boxed())
    }

    /// Sends a call, and gives its answer to the caller that it turns out to have. Until then, a place stays here.
    async fn call(
        self: Arc<Self>,
        call: Item,
        session: SessionHandle,
        plan: Arc<Plan>,
        wait: Wait,
        mut whose: MaybeDone<oneshot::Receiver<Caller>>,
        deliver: fn(Asked) -> Delivery,
    ) {
        let sent = now();
        let answer = tokio::select! {
            biased;
            asked = ask(&session, &plan, wait) => Some(asked),
            () = unwanted(&mut whose, session.core.settings.timeouts.response) => None,
        };
        if answer.as_ref().is_some_and(|asked| verdict(asked) != Verdict::Failed) {
            let cancels_wait = session.core.cancels_wait(plan.spec.key());
            self.table.lock().lines.took(now().since(sent), cancels_wait);
        }
        self.answered(&call, answer.as_ref());
        let Some(mut asked) = answer else { return };
        if let Ok(Some(entered)) = &mut asked {
            let decided = tokio::select! {
                biased;
                () = &mut whose => Ok(()),
                decided = entered.granted(wait) => decided,
            };
            asked = decided.and(asked);
        }
        self.decided(&call);
        (&mut whose).await;
        if let Some(Ok(caller)) = Pin::new(&mut whose).take_output() {
            drop(caller.send(deliver(asked)));
        }
    }

    fn answered(&self, call: &Item, asked: Option<&Asked>) {
        let mut table = self.table.lock();
        let refused = table.lines.answered(call, asked.map_or(Verdict::Failed, verdict));
        let refused: Vec<_> = refused.iter().filter_map(|it| table.waiters.remove(it)).collect();
        if table.lines.has_step() {
            self.changed.notify_one(); // A place that is queued does not end, so the task would not look again.
        }
        drop(table);
        for Waiter { caller, .. } in refused {
            drop(caller.send(asked.map_or(Ok(None), same_refusal).into()));
        }
    }

    fn decided(&self, call: &Item) {
        let mut table = self.table.lock();
        if let Some(waiter) = table.lines.decided(call) {
            table.give(waiter, Some(call.number));
        }
    }

    /// The task ends, unless a step has come meanwhile.
    fn retire(&self) -> bool {
        let mut table = self.table.lock();
        if table.task == Task::Asleep {
            table.task = Task::Absent;
            self.running.fetch_sub(1, Ordering::Relaxed);
        }
        table.task == Task::Absent
    }
}

/// Resolves when a call has been of no use to anybody for this long. Until then it counts as unanswered, or waiters
/// that give up would make room for calls that the server has no time for.
async fn unwanted(whose: &mut MaybeDone<oneshot::Receiver<Caller>>, time: Duration) {
    (&mut *whose).await;
    if let Some(Ok(caller)) = Pin::new(whose).output_mut() {
        caller.closed().await;
    }
    sleep_until(now().plus(time)).await;
}

/// The first poll puts a call on its connection.
fn begin(mut step: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let first = task::unconstrained(&mut step).poll_unpin(&mut Context::from_waker(Waker::noop()));
    if first == Poll::Pending { step } else { ready(()).boxed() }
}

/// The task. If its runtime ends first, its waiters learn that.
struct Running(Option<Arc<Sender>>);

impl Running {
    async fn run(mut self) {
        let Some(sender) = self.0.clone() else { return };
        let mut work = FuturesUnordered::new();
        loop {
            while sender.begin_next(&work) {}
            if work.is_empty() && sender.retire() {
                self.0 = None;
                return;
            }
            tokio::select! {
                biased;
                Some(()) = work.next() => {}
                () = sender.changed.notified() => {}
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Some(sender) = &self.0 else { return };
        let (mut begun, mut table) = (sender.begun.lock(), sender.table.lock());
        table.lines.clear();
        let lines = std::mem::take(&mut table.lines);
        let left = std::mem::replace(&mut *table, Table { lines, ..Table::default() });
        sender.running.fetch_sub(1, Ordering::Relaxed);
        drop((table, left, std::mem::take(&mut *begun)));
    }
}
