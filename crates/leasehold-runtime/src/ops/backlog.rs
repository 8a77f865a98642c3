//! The way of an acquire to the server: at once, or through a line in the process (PROTOCOL.md, "Overload").

use std::collections::HashMap;
use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio::{runtime, task};

use super::ask::{Asked, ask, verdict};
use super::delivery::Delivery;
use super::send::Caller;
use super::sender::{Sender, Waiter};
use super::unanswered::{is_backlog, liveness};
use super::wait::{Wait, leaving};
use crate::backend::{Address, share_woken};
use crate::clock::{now, sleep_until};
use crate::error::{AcquireError, BackendError, BackendErrorKind};
use crate::handle::{Core, SessionHandle};
use crate::mutex::Mutex;
use crate::plan::{Calls, Like, Plan, Spec};
use crate::simulation::has_admission_control;
use crate::state::{Cleanup, FOR_A_LOCK, Item, Shares, Verdict};

/// The acquires of a session that have not got their first answer.
#[derive(Default)]
struct Backlog {
    /// How many have sent their calls themselves. They have a bound of their own, because one that is not polled any
    /// more goes on counting. So they can never close a line.
    direct: AtomicUsize,
    /// How many senders have a task. Usually none has, and then there is no line to look for.
    running: Arc<AtomicUsize>,
    senders: Mutex<HashMap<(runtime::Id, Address), Arc<Sender>>>,
}

impl Backlog {
    fn of(core: &Core) -> &Self {
        let backlog = core.backlog.get_or_init(|| Box::new(Self::default()));
        backlog.downcast_ref().expect("nobody else sets it")
    }

    /// The sender for the connection from this runtime to the master of a lock; `None` outside a runtime, and in a
    /// control run of the simulation.
    fn sender(&self, core: &Core, spec: &Spec) -> Option<Arc<Sender>> {
        if !has_admission_control() {
            return None;
        }
        let key = (runtime::Handle::try_current().ok()?.id(), core.topology.master_of(spec.key()));
        let mut senders = self.senders.lock();
        if let Some(sender) = senders.get(&key) {
            return Some(sender.clone());
        }
        // Forget those that nobody uses, or former runtimes and masters would pile up.
        senders.retain(|_, sender| Arc::strong_count(sender) > 1);
        Some(senders.entry(key).insert_entry(Sender::new(self.running.clone())).get().clone())
    }

    /// The same, if there may be a line.
    fn running_sender(&self, core: &Core, spec: &Spec) -> Option<Arc<Sender>> {
        (self.running.load(Ordering::Relaxed) > 0).then(|| self.sender(core, spec))?
    }
}

/// An acquire that sends its call itself, until that is answered.
pub(crate) struct Direct<'a>(&'a AtomicUsize);

impl<'a> Direct<'a> {
    /// `None` if an acquire of these locks has to go through a line.
    pub(crate) fn begin(core: &'a Core, mut locks: impl Iterator<Item = &'a Spec>) -> Option<Self> {
        let backlog = Backlog::of(core);
        let has_line = |spec: &Spec| {
            backlog.running_sender(core, spec).is_some_and(|sender| sender.holds_back(spec.key()))
        };
        if locks.any(has_line) {
            return None;
        }
        let direct = Self(&backlog.direct);
        let has_room = direct.0.fetch_add(1, Ordering::Relaxed) < FOR_A_LOCK;
        (has_room || !has_admission_control()).then_some(direct)
    }
}

impl Drop for Direct<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Asks for a lock, and joins its queue if necessary. `None` if it is busy and `wait` does not queue.
pub(crate) async fn enter(session: &SessionHandle, plan: Arc<Plan>, wait: Wait) -> Asked {
    let (core, spec) = (&*session.core, &*plan.spec);
    let (backlog, direct) = (Backlog::of(core), Direct::begin(core, once(spec)));
    // The worker's calls have their own bound, and their own connection. In an outage, a try fails without a call.
    if direct.is_none()
        && wait.caller != Caller::Worker
        && (wait.caller != Caller::Trying || core.known_outage(spec.key()).is_none())
        && let Some(sender) = backlog.sender(core, spec)
    {
        return wait_in_line(sender, session, &plan, wait).await;
    }
    let asked = ask(session, &plan, wait).await;
    drop(direct);
    // A caller that is alone sets its own pace.
    if verdict(&asked) == Verdict::Refused
        && backlog.direct.load(Ordering::Relaxed) > 0
        && let shares @ Shares::Refusals(_) = shares(&plan, wait)
        && let Some(sender) = backlog.sender(core, spec)
    {
        sender.change(|table| table.lines.refused(spec.key(), shares));
    }
    asked
}

fn shares(plan: &Plan, wait: Wait) -> Shares<Like> {
    let like = || Like::new(plan.spec.clone(), wait.queues);
    if !plan.acquisition.is_plain {
        Shares::Nothing
    } else if !wait.queues || plan.options().max_waiters.is_some() {
        Shares::Refusals(like())
    } else if plan.spec.is_fair_lock() {
        Shares::Nothing
    } else {
        Shares::Places(like())
    }
}

async fn wait_in_line(
    sender: Arc<Sender>,
    session: &SessionHandle,
    plan: &Arc<Plan>,
    wait: Wait,
) -> Asked {
    let (core, spec, (caller, answer)) = (&session.core, &plan.spec, oneshot::channel());
    let item = sender.urge(|table| {
        let (item, hurried) = table.lines.join(spec.key(), shares(plan, wait), task::try_id());
        let waiter = Waiter { session: session.clone(), plan: plan.clone(), wait, caller };
        table.waiters.insert(item.number, waiter);
        (item, hurried)
    });
    let mut in_line =
        InLine { session, sender, answer, item: Some(item), plan: Some(plan.clone()) };
    let failed = |source| AcquireError::Backend { name: spec.name().clone(), source };
    let no_runtime = |_| failed(BackendError::new(BackendErrorKind::NoRuntime, ""));
    tokio::select! {
        biased;
        asked = &mut in_line.answer => {
            (in_line.item, in_line.plan) = (None, None);
            return asked.map_err(no_runtime)?.take();
        }
        () = time_is_up(core, spec, wait) => in_line.leave(),
    }
    // Its call or its place may be under way, and that has as long as leaving the queue would.
    let (ended, master) = (now(), liveness(core, spec));
    let source = master.last_failure().unwrap_or_else(BackendError::timed_out);
    let late = match is_backlog(core, spec, wait, &source) {
        true => timeout(leaving(core), &mut in_line.answer).await.ok().and_then(Result::ok),
        false => in_line.answer.try_recv().ok(),
    };
    let mut asked = late.ok_or_else(|| failed(source))?.take();
    in_line.plan = None;
    if let Ok(Some(entered)) = &mut asked {
        entered.overdue = now().since(ended);
    }
    asked
}

/// A try has as long again if it gets no reply, as it would with a call of its own.
async fn time_is_up(core: &Core, spec: &Spec, wait: Wait) {
    sleep_until(wait.until).await;
    if wait.caller == Caller::Trying && !liveness(core, spec).refuses() {
        sleep_until(wait.until.plus(core.settings.timeouts.response)).await;
    }
}

/// An acquire that has joined a line, and has no answer. Dropping it gives up.
struct InLine<'a> {
    session: &'a SessionHandle,
    sender: Arc<Sender>,
    answer: oneshot::Receiver<Delivery>,
    /// `None` once it has left the line.
    item: Option<Item>,
    /// The acquisition that may have been sent for it: its own, or the place that it has left with.
    plan: Option<Arc<Plan>>,
}

impl InLine<'_> {
    fn leave(&mut self) {
        let Some(item) = self.item.take() else { return };
        let mut spare = None;
        self.sender.change(|table| {
            let place = table.lines.leave(&item);
            spare = table.give(item.number, place);
        });
        if spare.is_some() {
            self.plan = spare;
            share_woken();
        }
    }
}

impl Drop for InLine<'_> {
    /// I9: the worker cleans up, because nobody may drive the sender's runtime any more. The sender may also be about to
    /// send the call.
    fn drop(&mut self) {
        if self.session.core.opener.is_elsewhere() {
            return;
        }
        self.leave();
        let Some(plan) = &self.plan else { return };
        plan.end_wait();
        if self.session.core.acquisitions.end(plan.uuid()).is_some() {
            self.session.end(plan, Calls::UnderWay, Cleanup::Cancel);
            self.answer.close();
            share_woken();
        }
    }
}

/// A waiter with a place of its own. Dropping it counts it among those that have given up.
pub(super) struct Queued<'a> {
    pub(super) core: &'a Core,
    pub(super) plan: &'a Plan,
    pub(super) wait: Wait,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let Self { core, plan, wait } = *self;
        if !core.opener.is_elsewhere()
            && let shares @ Shares::Places(_) = shares(plan, wait)
            && let Some(sender) = Backlog::of(core).sender(core, &plan.spec)
        {
            sender.change(|table| table.lines.gave_up(plan.spec.key(), shares));
        }
    }
}

/// The calling task is about to release this lock. Its acquires that are still in the line are sent first.
pub(super) fn hurry(core: &Core, spec: &Spec) {
    if let Some(sender) = Backlog::of(core).running_sender(core, spec) {
        sender.urge(|table| ((), table.lines.hurry(spec.key(), task::try_id())));
    }
}
