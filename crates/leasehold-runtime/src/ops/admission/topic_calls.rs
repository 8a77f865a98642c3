//! Admission control for the calls of latches.
//!
//! A call that finds no room on the fast path waits in a queue of its connection. A task sends the queued calls within a
//! congestion window, so a caller that is no longer polled occupies no room. The response timeout begins when a call is sent,
//! so a burst of any size leaves no outcome unknown.
//!
//! Each latch that is armed causes further calls. So those go first, and at a saturated server [new work](Work::New) gives up.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use leasehold_lua::Call;
use tokio::runtime;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::controller::{LatencySample, Permit, Window};
use super::fast_path::{self, DirectCall, in_use_if_slow};
use crate::backend::{Address, Pace, ServerHealth, key_of};
use crate::clock::{Moment, now};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::{Core, SATURATED_TOPIC_CALLS};
use crate::ops::{Answer, Caller, NoAnswer, send, send_while};
use crate::sync::Mutex;
use crate::tokio_quirks::{spawn_for_others, vacate_lifo_slot};

/// No call stays in the queue for longer, even while the server answers others.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(60);

/// While no reply comes, the task looks this often for calls that have to give up.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// What a call is for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Work {
    /// At a saturated server, it waits in the queue for one response timeout at most.
    New,
    /// It waits for as long as the server answers.
    Begun,
}

type Outcome = Result<Answer, NoAnswer>;

/// A runtime's connection to a master.
type ConnectionKey = (runtime::Id, Address);

/// The connections that have a task, each with the channel that leads to it.
#[derive(Default)]
pub(super) struct TopicCalls(Mutex<HashMap<ConnectionKey, mpsc::UnboundedSender<QueuedCall>>>);

struct QueuedCall {
    call: Arc<Call>,
    work: Work,
    since: Moment,
    reply_to: oneshot::Sender<Outcome>,
}

/// Sends a call when there is room for it, and retries it for up to a response timeout. Needs a runtime.
pub(crate) async fn send_for_topic(core: &Arc<Core>, call: Arc<Call>, work: Work) -> Outcome {
    let key = key_of(&call);
    let connection = (runtime::Handle::current().id(), core.topology.master_of(key));
    let (direct, has_room) = DirectCall::begin(core, key);
    let tasks = &core.admission.topic_calls.0;
    let gives_way = work == Work::New && polls_wait(core, &call);
    if has_room && !gives_way && !tasks.lock().contains_key(&connection) {
        return send(core, Caller::Topic, &call, now().plus(core.settings.timeouts.response)).await;
    }
    drop(direct);
    let (reply_to, reply) = oneshot::channel();
    let mut new_task = None;
    {
        let mut tasks = tasks.lock();
        let task = tasks.entry(connection.clone()).or_insert_with(|| {
            let (task, arrivals) = mpsc::unbounded_channel();
            new_task = Some(SendTask {
                core: core.clone(),
                connection,
                arrivals,
                begun: Lane::new(),
                new: Lane::new(),
            });
            task
        });
        drop(task.send(QueuedCall { call, work, since: now(), reply_to }));
    }
    match new_task {
        Some(task) => spawn_for_others(task.run()),
        None => vacate_lifo_slot(),
    }
    // The task drops a call unanswered only if its runtime ends.
    let error = || BackendError::new(BackendErrorKind::NoRuntime, "");
    reply
        .await
        .unwrap_or_else(|_| Err(NoAnswer { error: error(), doubtful: true, unanswered: true }))
}

/// Sends the queued calls of one connection, until there are none.
struct SendTask {
    core: Arc<Core>,
    connection: ConnectionKey,
    arrivals: mpsc::UnboundedReceiver<QueuedCall>,
    begun: Lane,
    new: Lane,
}

/// The calls of one kind of [`Work`].
struct Lane {
    queue: VecDeque<QueuedCall>,
    window: Window,
    /// When a reply last showed a saturation.
    gave_way: Moment,
}

impl SendTask {
    async fn run(mut self) {
        let core = self.core.clone();
        let server = core.topology.health(&self.connection.1);
        let mut in_flight = FuturesUnordered::new();
        loop {
            while let Ok(call) = self.arrivals.try_recv() {
                self.add(call);
            }
            self.set_bounds(&server);
            while let Some((call, permit)) = self.next_call() {
                in_flight.push(send_queued(&core, call, permit).left_future());
            }
            if in_flight.is_empty() && self.retire() {
                return;
            }
            tokio::select! {
                biased;
                Some((work, sample)) = in_flight.next() => {
                    let Lane { queue, window, gave_way } = self.lane(work);
                    if sample.is_some_and(|it| it.pace == Pace::Saturated) {
                        *gave_way = now();
                    }
                    if let Some(pause) = sample.and_then(|sample| window.adjust(sample)) {
                        let pause = server.clone().pause(pause);
                        in_flight.push(pause.map(move |()| (work, None)).right_future());
                    }
                    window.release(!queue.is_empty());
                }
                Some(call) = self.arrivals.recv() => self.add(call),
                () = sleep(EXPIRY_INTERVAL) => {}
            }
        }
    }

    fn lane(&mut self, work: Work) -> &mut Lane {
        match work {
            Work::New => &mut self.new,
            Work::Begun => &mut self.begun,
        }
    }

    fn add(&mut self, call: QueuedCall) {
        if call.work == Work::New
            && let Some(direct) = in_use_if_slow(&self.core, next_pace(&self.core, &call.call))
        {
            self.new.window.close_unused(direct);
        }
        self.lane(call.work).queue.push_back(call);
    }

    fn set_bounds(&mut self, server: &ServerHealth) {
        let pace = fast_path::next_pace(&self.core, server);
        self.new.window.bounds.overdue_direct = in_use_if_slow(&self.core, pace);
        self.begun.window.bounds.max_in_flight =
            if pace == Pace::Saturated { SATURATED_TOPIC_CALLS } else { usize::MAX };
    }

    fn next_call(&mut self) -> Option<(QueuedCall, Permit)> {
        self.begun.expire(&self.core);
        self.new.expire(&self.core);
        let lane = if self.begun.queue.is_empty() { &mut self.new } else { &mut self.begun };
        if lane.window.room() == 0 {
            return None;
        }
        Some((lane.queue.pop_front()?, lane.window.acquire()))
    }

    /// Closes the channel, unless a call has just arrived. Returns whether it did.
    fn retire(&mut self) -> bool {
        let mut tasks = self.core.admission.topic_calls.0.lock();
        self.arrivals.is_empty() && tasks.remove(&self.connection).is_some()
    }
}

impl Lane {
    fn new() -> Self {
        Self { queue: VecDeque::new(), window: Window::elastic(), gave_way: Moment::FIRST }
    }

    /// Removes the first calls, as long as they have to give up or their callers are gone.
    fn expire(&mut self, core: &Core) {
        while let Some(first) = self.queue.front() {
            let refusal = first.refusal(core, self.gave_way);
            if refusal.is_none() && !first.reply_to.is_closed() {
                break;
            }
            if let Some((call, error)) = self.queue.pop_front().zip(refusal) {
                drop(call.reply_to.send(Err(NoAnswer {
                    error,
                    doubtful: false,
                    unanswered: false,
                })));
            }
        }
    }
}

/// If the runtime ends first, its entry must not stay.
impl Drop for SendTask {
    fn drop(&mut self) {
        if !self.arrivals.is_closed() {
            self.core.admission.topic_calls.0.lock().remove(&self.connection);
        }
    }
}

impl QueuedCall {
    /// Why the call has to give up unsent, if it does. Its lane last `gave_way` at that time.
    fn refusal(&self, core: &Core, gave_way: Moment) -> Option<BackendError> {
        if core.acquisitions.is_shut_down() {
            return Some(BackendError::new(BackendErrorKind::Closed, ""));
        }
        let (waited, response) = (now().since(self.since), core.settings.timeouts.response);
        if waited < response {
            return None;
        }
        let health = health(core, &self.call);
        if health.last_success().plus(response).passed() && health.silence() >= response / 2 {
            return Some(health.last_failure().unwrap_or_else(BackendError::timed_out));
        }
        (gave_way >= self.since || waited >= MAX_QUEUE_TIME)
            .then(|| BackendError::new(BackendErrorKind::Overloaded, "the call was not sent"))
    }
}

/// Answers the caller. Returns what the reply shows about the server, if there is one.
async fn send_queued(
    core: &Core,
    queued: QueuedCall,
    permit: Permit,
) -> (Work, Option<LatencySample>) {
    let QueuedCall { call, work, reply_to, .. } = queued;
    let sent = now();
    let until = sent.plus(core.settings.timeouts.response);
    let outcome =
        send_while(core, Caller::Topic, &call, until, || !reply_to.is_closed(), || ()).await;
    let latency = now().since(sent);
    let pace = match (work, health(core, &call).pace(latency)) {
        // Like a release, it ends waits, so it never gives way.
        (Work::Begun, Pace::Late | Pace::Saturated) => Pace::Steady,
        (Work::New, _) if polls_wait(core, &call) => Pace::Saturated,
        (_, pace) => pace,
    };
    let sample = outcome.is_ok().then(|| LatencySample {
        permit,
        latency,
        pace,
        shows_load: pace != Pace::Timely && health(core, &call).is_busy(),
        ..LatencySample::default()
    });
    drop(reply_to.send(outcome));
    (work, sample)
}

fn next_pace(core: &Core, call: &Call) -> Pace {
    if polls_wait(core, call) {
        Pace::Saturated
    } else {
        fast_path::next_pace(core, &health(core, call))
    }
}

/// Whether the polls of new latches would queue without a bound. They use the worker's connection, so the callers' stays quick.
fn polls_wait(core: &Core, call: &Call) -> bool {
    let health = health(core, call);
    health.is_too_busy_for_checks() && core.permits.calls_wait(key_of(call))
}

fn health(core: &Core, call: &Call) -> Arc<ServerHealth> {
    core.topology.health(&core.topology.master_of(key_of(call)))
}
