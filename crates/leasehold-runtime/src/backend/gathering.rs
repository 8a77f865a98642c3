//! Acquires and releases on one connection: they leave in the order in which they were made, and travel together.
//!
//! A call that finds no other one on its way is sent by itself, at once. Any other joins the queue of its runtime, and
//! a task sends all calls that are made until it runs as one batch. So nobody waits for a timer or for another caller,
//! and both client and server have less to do.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_lua::{Call, Reply, Together};
use redis::Value;
use tokio::runtime;
use tokio::sync::{mpsc, oneshot};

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
    /// A batch may run as one script. Otherwise it is a pipeline.
    may_group: AtomicBool,
    response_timeout: Duration,
}

#[derive(Default)]
struct State {
    /// A runtime has a queue until all of its calls are answered.
    queues: HashMap<runtime::Id, mpsc::UnboundedSender<Waiting>>,
    /// The scripts that have run on this connection. The server may not have the others, and then their calls are
    /// sent again. So nothing follows such a call until it is answered.
    known: Vec<&'static str>,
}

/// A call, and where its answer goes.
type Waiting = (Call, oneshot::Sender<Answer>);

/// The reply to one call of a batch; `None` if the server refused to run it in a group.
type Answer = Option<Result<Reply, Failure>>;

/// How a call gets to the server.
pub(super) enum Way {
    /// Its caller has to send it before it awaits anything.
    Alone(Arc<()>),
    Queued(oneshot::Receiver<Answer>),
}

/// Calls that are sent in one piece.
#[derive(Default)]
struct Batch {
    calls: Vec<Call>,
    callers: Vec<oneshot::Sender<Answer>>,
    /// `calls` has one call, which runs those of all callers.
    is_group: bool,
}

impl Gathering {
    /// `may_group`: one script can run several calls, because all keys are at this server.
    pub(super) fn new(may_group: bool, response_timeout: Duration) -> Arc<Self> {
        let (state, alone) = Default::default();
        Arc::new(Self { state, alone, may_group: may_group.into(), response_timeout })
    }

    /// Gives a call its place in the order. `connection` waits for the connection, which may not be open yet.
    pub(super) fn join<F>(self: &Arc<Self>, call: &Call, connection: impl FnOnce() -> F) -> Way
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
        // If the task of a queue has ended, connecting has failed, and the caller learns that too.
        if let Some(queue) = queue {
            drop(queue.send((call.clone(), caller)));
            return Way::Queued(answer);
        }
        let (queue, calls) = mpsc::unbounded_channel();
        drop(queue.send((call.clone(), caller)));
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
            if calls.len() < LARGEST_BATCH {
                tokio::task::yield_now().await; // Tasks that are ready may add their calls.
            }
            let batch = self.batch(first, &mut calls);
            let Some(script) = batch.calls.last().map(|call| call.script.name()) else { continue };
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

    /// Takes the next calls. One whose script is unknown ends the batch, unless it joins a group.
    fn batch(&self, first: Waiting, calls: &mut mpsc::UnboundedReceiver<Waiting>) -> Batch {
        let (may_group, mut batch) = (self.may_group.load(Ordering::Relaxed), Batch::default());
        let waiting = std::iter::once(first).chain(std::iter::from_fn(|| calls.try_recv().ok()));
        // I9: leave out the calls whose callers are gone. If the runtime was blocked for more than a minute, the server
        // has forgotten their cancellation.
        for (call, caller) in waiting.filter(|(_, caller)| !caller.is_closed()).take(LARGEST_BATCH)
        {
            let has_own_script = !may_group || batch.calls.is_empty();
            let is_last = has_own_script && !self.knows(call.script.name());
            batch.calls.push(call);
            batch.callers.push(caller);
            if is_last {
                break;
            }
        }
        if may_group && batch.calls.len() > 1 {
            let mut group = Together::default();
            batch.calls.iter().for_each(|call| group.add(call));
            (batch.calls, batch.is_group) = (vec![group.into_call()], true);
        }
        batch
    }

    /// `script` is that of the last call.
    async fn send(&self, batch: Batch, script: &'static str, mut connection: Connection) {
        let running = script::run_all(&mut connection, &batch.calls);
        let replies = tokio::time::timeout(self.response_timeout, running).await;
        let mut replies = replies.unwrap_or_default();
        let is_final = |reply: &Result<_, Failure>| !reply.as_ref().is_err_and(|it| it.transient);
        if replies.last().is_some_and(is_final) && !self.knows(script) {
            self.state.lock().known.push(script);
        }
        if batch.is_group {
            replies = match replies.pop() {
                Some(Ok(Value::Array(replies))) => replies.into_iter().map(Ok).collect(),
                // One of the callers may not use its key, or the keys are in different slots. Each has to ask alone.
                Some(Err(failure)) if !failure.may_have_run && !failure.transient => {
                    self.may_group.store(false, Ordering::Relaxed);
                    return batch.callers.into_iter().for_each(|caller| drop(caller.send(None)));
                }
                Some(Err(failure)) => vec![Err(failure); batch.callers.len()],
                Some(Ok(_)) | None => Vec::new(),
            };
        }
        let mut replies = replies.into_iter();
        for caller in batch.callers {
            let reply = replies.next().unwrap_or_else(|| Err(Failure::timed_out()));
            drop(caller.send(Some(reply.and_then(script::read))));
        }
    }
}

impl Way {
    /// Waits for the reply to the call, and sends it if nobody else does.
    pub(super) async fn reply(
        self,
        mut connection: Connection,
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
        script::run(&mut connection, call, false).await.and_then(script::read)
    }
}
