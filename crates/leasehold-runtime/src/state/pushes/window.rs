//! The pushes for one master, and what the task of each send queue has to do next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustc_hash::FxHashMap;
use tokio::runtime;
use tokio::sync::{oneshot, watch};

use super::progress::Progress;
use super::room::Room;
use crate::clock::{Moment, now};
use crate::error::{BackendError, BackendErrorKind};
use crate::sync::Mutex;
use crate::tokio_quirks::{is_for_others, vacate_lifo_slot};

/// A drain waits until this is dropped, or until its deadline.
pub(crate) type DrainDelay = watch::Receiver<()>;

/// A push in flight, which passes its result on to its caller.
pub(crate) type SentPush = BoxFuture<'static, ()>;

/// Sends a push from a send queue, or fails it.
type Dispatch = Box<dyn FnOnce(Result<PushPermit, BackendError>) -> Option<SentPush> + Send>;

/// Each runtime has one send queue in a window.
type SendQueueId = runtime::Id;

pub(crate) struct PushWindow {
    /// How long a push may take once it is sent.
    call_time: Duration,
    state: Mutex<WindowState>,
}

#[derive(Default)]
struct WindowState {
    last_number: u64,
    room: Room<SendQueueId>,
    /// The send queues that have a [`SendQueueReceiver`].
    send_queues: FxHashMap<SendQueueId, SendQueue>,
    drain_delays: BTreeMap<u64, DrainDelay>,
    progress: Progress,
}

#[derive(Default)]
struct SendQueue {
    unsent: BTreeMap<u64, UnsentPush>,
    /// The task may still be sending the push that it has taken from `unsent`.
    is_dispatching: bool,
    /// Dropping this wakes the task.
    sleeper: Option<oneshot::Sender<()>>,
}

pub(crate) struct UnsentPush {
    arrived: Moment,
    pub(crate) bytes: usize,
    found_window_full: bool,
    pub(crate) dispatch: Dispatch,
}

impl PushWindow {
    pub(super) fn new(call_time: Duration) -> Arc<Self> {
        Arc::new(Self { call_time, state: Mutex::default() })
    }

    /// Lets the caller send a payload of `bytes`. `None` if the push has to join its send queue.
    pub(crate) fn try_enter(
        self: &Arc<Self>,
        bytes: usize,
        delay: Option<DrainDelay>,
    ) -> Option<PushPermit> {
        let send_queue = runtime::Handle::current().id();
        let mut state = self.state.lock();
        let would_overtake = state
            .send_queues
            .get(&send_queue)
            .is_some_and(|it| it.is_dispatching || !it.unsent.is_empty());
        if would_overtake || !state.room.allows_direct_push(bytes) {
            return None;
        }
        let number = state.add(send_queue, bytes);
        state.room.admit_next(); // With so much room, no other push waits for it.
        if let Some(delay) = delay {
            state.drain_delays.insert(number, delay);
        }
        let ticket = PushTicket { window: self.clone(), send_queue, number };
        Some(PushPermit { ticket, deadline: now().plus(self.call_time), found_window_full: false })
    }

    /// Adds a push to the calling runtime's send queue. If that is new, the caller has to start a task for its receiver.
    ///
    /// A push that finds room during a drain does not delay it, or a steady stream would make it last until its deadline.
    pub(crate) fn enqueue(
        self: &Arc<Self>,
        bytes: usize,
        delay: DrainDelay,
        is_draining: bool,
        dispatch: Dispatch,
    ) -> (PushTicket, Option<SendQueueReceiver>) {
        let send_queue = runtime::Handle::current().id();
        let mut state = self.state.lock();
        let number = state.add(send_queue, bytes);
        let found_window_full = state.room.admit_next().is_none(); // Any other push that fits has room already.
        if found_window_full || !is_draining {
            state.drain_delays.insert(number, delay);
        }
        let is_new = !state.send_queues.contains_key(&send_queue);
        let SendQueue { unsent, sleeper, .. } = state.send_queues.entry(send_queue).or_default();
        let sleeper = sleeper.take_if(|_| unsent.is_empty());
        unsent.insert(number, UnsentPush { arrived: now(), bytes, found_window_full, dispatch });
        drop(state);
        if let Some(sleeper) = sleeper {
            wake(vec![sleeper]);
        }
        let receiver = is_new.then(|| SendQueueReceiver {
            window: self.clone(),
            send_queue,
            has_ended: false,
        });
        (PushTicket { window: self.clone(), send_queue, number }, receiver)
    }
}

impl WindowState {
    fn add(&mut self, send_queue: SendQueueId, bytes: usize) -> u64 {
        self.last_number += 1;
        self.room.add(send_queue, self.last_number, bytes);
        self.last_number
    }

    fn remove(&mut self, send_queue: SendQueueId, number: u64) -> Option<UnsentPush> {
        self.room.remove(send_queue, number);
        self.drain_delays.remove(&number);
        self.send_queues.get_mut(&send_queue)?.unsent.remove(&number)
    }

    /// Hands out the free room, and returns the sleepers of the send queues that get some.
    fn admit(&mut self) -> Vec<oneshot::Sender<()>> {
        let mut sleepers = Vec::new();
        while let Some(send_queue) = self.room.admit_next() {
            if let Some(send_queue) = self.send_queues.get_mut(&send_queue) {
                sleepers.extend(send_queue.sleeper.take());
            }
        }
        sleepers
    }
}

fn wake(sleepers: Vec<oneshot::Sender<()>>) {
    drop(sleepers);
    if !is_for_others() {
        vacate_lifo_slot(); // A caller may block this thread next.
    }
}

/// A send queue as its task sees it.
pub(crate) struct SendQueueReceiver {
    window: Arc<PushWindow>,
    send_queue: SendQueueId,
    has_ended: bool,
}

pub(crate) enum SendStep {
    /// The task has to do this before it asks for the next step, or a later push could overtake this one.
    Send(UnsentPush, PushPermit),
    /// The push with this number has to [fail](SendQueueReceiver::fail), unless another one has just ended.
    Overdue(u64, BackendError),
    Sleep {
        longest: Duration,
        woken: oneshot::Receiver<()>,
    },
}

impl SendQueueReceiver {
    /// `None` ends the send queue. That happens only if the task `is_idle`: it has no push in flight.
    pub(crate) fn next_step(&mut self, is_idle: bool) -> Option<SendStep> {
        let mut state = self.window.state.lock();
        let WindowState { send_queues, room, progress, .. } = &mut *state;
        let send_queue = send_queues.get_mut(&self.send_queue)?;
        send_queue.is_dispatching = false;
        if is_idle && send_queue.unsent.is_empty() {
            send_queues.remove(&self.send_queue);
            self.has_ended = true;
            return None;
        }
        // The first push without room is the next to give up, even while the task is still sending earlier ones.
        let call_time = self.window.call_time;
        let mut longest = call_time;
        if let Some(number) = room.first_waiting(self.send_queue) {
            match progress.wait_time(send_queue.unsent.get(&number)?.arrived, call_time) {
                Ok(time) => longest = time,
                Err(error) => return Some(SendStep::Overdue(number, error)),
            }
        }
        let Some(first) = send_queue
            .unsent
            .first_entry()
            .filter(|it| room.is_admitted(self.send_queue, *it.key()))
        else {
            let (sleeper, woken) = oneshot::channel();
            send_queue.sleeper = Some(sleeper);
            return Some(SendStep::Sleep { longest, woken });
        };
        let deadline = match progress.deadline(first.get().arrived, call_time) {
            Ok(deadline) => deadline,
            Err(error) => return Some(SendStep::Overdue(*first.key(), error)),
        };
        let (number, push) = first.remove_entry();
        send_queue.is_dispatching = true;
        let found_window_full = push.found_window_full;
        Some(SendStep::Send(
            push,
            PushPermit { ticket: self.ticket(number), deadline, found_window_full },
        ))
    }

    /// Fails an unsent push, unless its caller has dropped it.
    pub(crate) fn fail(&self, number: u64, error: BackendError) {
        let _frees_its_room = self.ticket(number);
        let mut state = self.window.state.lock();
        let push = state
            .send_queues
            .get_mut(&self.send_queue)
            .and_then(|send_queue| send_queue.unsent.remove(&number));
        drop(state);
        if let Some(push) = push {
            (push.dispatch)(Err(error));
        }
    }

    fn ticket(&self, number: u64) -> PushTicket {
        PushTicket { window: self.window.clone(), send_queue: self.send_queue, number }
    }
}

/// If the runtime shuts down, its unsent pushes fail and free their room.
impl Drop for SendQueueReceiver {
    fn drop(&mut self) {
        if self.has_ended {
            return; // The runtime may have a new send queue by now.
        }
        let send_queue = self.window.state.lock().send_queues.remove(&self.send_queue);
        for (number, push) in send_queue.unwrap_or_default().unsent {
            drop(self.ticket(number));
            let why = "the runtime that began the push has shut down";
            (push.dispatch)(Err(BackendError::new(BackendErrorKind::NoRuntime, why)));
        }
    }
}

/// A push's place in its window. Its caller and its send queue's task each have a ticket, and **dropping either gives it
/// up**. So an answered push frees its room even if nobody polls it, and a dropped one even if its runtime never
/// runs again.
pub(crate) struct PushTicket {
    window: Arc<PushWindow>,
    send_queue: SendQueueId,
    number: u64,
}

impl Drop for PushTicket {
    fn drop(&mut self) {
        let mut state = self.window.state.lock();
        // Cancelling a push in flight has just woken the task that polls it.
        let may_have_woken =
            !state.send_queues.is_empty() && state.room.is_admitted(self.send_queue, self.number);
        let _dropped_after_unlocking = state.remove(self.send_queue, self.number);
        let sleepers = state.admit();
        drop(state);
        if may_have_woken || !sleepers.is_empty() {
            wake(sleepers);
        }
    }
}

/// A push may be sent, and has to keep this until it has ended.
pub(crate) struct PushPermit {
    ticket: PushTicket,
    pub(crate) deadline: Moment,
    pub(crate) found_window_full: bool,
}

impl PushPermit {
    /// Records how the push has ended, and frees its room.
    pub(crate) fn finish(self, failure: Option<&BackendError>) {
        self.ticket.window.state.lock().progress.record(failure);
    }
}
