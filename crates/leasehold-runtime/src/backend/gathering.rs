//! Acquires and releases on one connection: they keep their order, and travel together.
//!
//! A call that finds no other one on its way is sent by itself, at once. Any other joins the queue of its runtime, and
//! a task sends all calls that are made until it runs as one batch. So nobody waits for a timer or for another caller,
//! and both client and server have less to do.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_lua::{Call, Reply};
use rustc_hash::FxHashMap;
use tokio::sync::{mpsc, oneshot};
use tokio::{runtime, task};

use super::batch::{Answer, Batch, Waiting};
use super::commands::Connection;
use super::failure::Failure;
use super::script;
use crate::eager::eagerly;
use crate::mutex::Mutex;

/// I18: a script that runs this many calls takes less than a millisecond.
const LARGEST_BATCH: usize = 32;

/// How many batches of a runtime are on their way at a time. A connection of the user takes 50 requests by default, and
/// keeps no order among those that have to wait for room.
const MOST_BATCHES: usize = 32;

/// The calls on one connection.
pub(super) struct Gathering {
    state: Mutex<State>,
    /// A call that was sent by itself has a clone.
    alone: Arc<()>,
    /// One script may run the calls of several locks.
    may_group: AtomicBool,
    response_timeout: Duration,
}

#[derive(Default)]
struct State {
    /// A runtime has a queue until all of its calls are answered.
    queues: FxHashMap<runtime::Id, mpsc::UnboundedSender<Waiting>>,
    /// The scripts that have run on this connection. The server may not have the others, and then their calls are
    /// sent again. So nothing follows such a call until it is answered.
    known: Vec<&'static str>,
}

/// How a call gets to the server.
pub(super) enum Way {
    /// Its caller has to send it before it awaits anything.
    Alone(Arc<()>),
    Queued(oneshot::Receiver<Answer>),
}

impl Gathering {
    /// `may_group`: one script can run the calls of several locks, because all keys are at this server.
    pub(super) fn new(may_group: bool, response_timeout: Duration) -> Arc<Self> {
        let (state, alone) = Default::default();
        Arc::new(Self { state, alone, may_group: may_group.into(), response_timeout })
    }

    /// Gives a call its place in the order. `connection` waits for the connection, which may not be open yet.
    pub(super) fn join<F>(self: &Arc<Self>, call: &Arc<Call>, connection: impl FnOnce() -> F) -> Way
    where
        F: Future<Output = Option<Connection>> + Send + 'static,
    {
        let (runtime, mut state) = (runtime::Handle::current().id(), self.state.lock());
        let queue = state.queues.get(&runtime);
        let is_idle = queue.is_none() && Arc::strong_count(&self.alone) == 1;
        if is_idle && state.known.contains(&call.script.name()) {
            return Way::Alone(self.alone.clone());
        }
        let (caller, answer) = oneshot::channel();
        let waiting = Waiting { call: call.clone(), task: task::try_id(), caller };
        // If the task of a queue has ended, connecting has failed, and the caller learns that too.
        if let Some(queue) = queue {
            drop(queue.send(waiting));
            return Way::Queued(answer);
        }
        let (queue, calls) = mpsc::unbounded_channel();
        drop(queue.send(waiting));
        state.queues.retain(|_, queue| !queue.is_closed());
        state.queues.insert(runtime, queue);
        drop(state);
        let sending = crate::simulation::here(self.clone().send_all(runtime, calls, connection()));
        #[expect(
            clippy::disallowed_methods,
            reason = "the others still need their answers if the first caller gives up"
        )]
        drop(tokio::spawn(sending));
        Way::Queued(answer)
    }

    /// Sends the calls of a queue, until all are answered.
    async fn send_all(
        self: Arc<Self>,
        runtime: runtime::Id,
        mut calls: mpsc::UnboundedReceiver<Waiting>,
        connection: impl Future<Output = Option<Connection>>,
    ) {
        let Some(connection) = connection.await else { return };
        let mut batches = FuturesUnordered::new();
        while !(batches.is_empty() && self.retire(runtime, &calls)) {
            let first = tokio::select! {
                biased;
                Some(()) = batches.next() => continue,
                Some(first) = calls.recv(), if batches.len() < MOST_BATCHES => first,
            };
            gather(&calls).await;
            let batch = self.next_calls(first, &mut calls);
            let Some(script) = batch.last().map(|last| last.call.script.name()) else { continue };
            batches.push(eagerly(Box::pin(self.send(batch, script, connection.clone()))));
            if !self.knows(script) {
                while batches.next().await.is_some() {}
            }
        }
    }

    /// Removes a queue if it is empty.
    fn retire(&self, runtime: runtime::Id, calls: &mpsc::UnboundedReceiver<Waiting>) -> bool {
        let mut state = self.state.lock();
        calls.is_empty() && state.queues.remove(&runtime).is_some()
    }

    fn knows(&self, script: &'static str) -> bool {
        self.state.lock().known.contains(&script)
    }

    /// Takes the next calls. One whose script is unknown is the last.
    fn next_calls(
        &self,
        first: Waiting,
        calls: &mut mpsc::UnboundedReceiver<Waiting>,
    ) -> Vec<Waiting> {
        let mut next = Vec::with_capacity(LARGEST_BATCH.min(1 + calls.len()));
        let waiting = std::iter::once(first).chain(std::iter::from_fn(|| calls.try_recv().ok()));
        let mut known = None;
        // I9: leave out the calls whose callers are gone. If the runtime was blocked for more than a minute, the server
        // has forgotten their cancellation.
        for waiting in waiting.filter(|it| !it.caller.is_closed()).take(LARGEST_BATCH) {
            let script = waiting.call.script.name();
            next.push(waiting);
            if known.replace(script) != Some(script) && !self.knows(script) {
                break;
            }
        }
        next
    }

    /// `script` is that of the last call.
    async fn send(&self, calls: Vec<Waiting>, script: &'static str, mut connection: Connection) {
        let batch = Batch::new(calls, self.may_group.load(Ordering::Relaxed));
        let running = script::run_all(&mut connection, batch.commands());
        let replies = tokio::time::timeout(self.response_timeout, running).await;
        let replies = replies.unwrap_or_default();
        let is_final = |reply: &Result<_, Failure>| !reply.as_ref().is_err_and(|it| it.transient);
        if !self.knows(script) && replies.last().is_some_and(is_final) {
            self.state.lock().known.push(script);
        }
        batch.answer(replies, || self.may_group.store(false, Ordering::Relaxed));
    }
}

/// Lets the tasks that are ready add their calls. It goes on while many do, because the server needs less time for a
/// few large groups than for many small ones.
async fn gather(calls: &mpsc::UnboundedReceiver<Waiting>) {
    const MANY: usize = 4;
    let mut before = calls.len();
    while before < LARGEST_BATCH {
        task::yield_now().await;
        if calls.len() < before + MANY {
            break;
        }
        before = calls.len();
    }
}

impl Way {
    /// Waits for the reply to the call, and sends it if nobody else does.
    pub(super) async fn reply(
        self,
        connection: &Connection,
        call: &Call,
    ) -> Result<Reply, Failure> {
        let _alone = match self {
            Self::Alone(alone) => Some(alone),
            // The task of the queue ends without an answer only if its runtime does.
            Self::Queued(answer) => match answer.await.map_err(|_| Failure::timed_out())? {
                Some(reply) => return reply,
                None => None,
            },
        };
        Box::pin(script::run(&mut connection.clone(), call, false)).await.and_then(script::read)
    }
}
