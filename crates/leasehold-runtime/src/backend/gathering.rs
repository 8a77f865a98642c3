//! Calls of many tasks that travel together.
//!
//! A call that finds no other one on its way is sent by itself. Any other joins a group: the first one starts a task,
//! which sends all calls that are made until it runs as one. So nobody waits for a timer, or for the reply to an
//! earlier call, and both client and server have less to do.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_lua::{Call, Reply, Together};
use redis::Value;
use tokio::sync::oneshot;

use super::commands::Connection;
use super::failure::Failure;
use super::script;
use crate::mutex::Mutex;

/// I18: a script that runs this many calls takes less than a millisecond.
const LARGEST_GROUP: usize = 32;

/// The calls on one connection.
pub(super) struct Gathering {
    /// The calls that are not sent yet.
    waiting: Mutex<Vec<Waiting>>,
    /// Every call on its way has a clone.
    on_its_way: Arc<()>,
    /// The server has refused to run calls together.
    is_refused: AtomicBool,
    response_timeout: Duration,
}

/// A call, and where its answer goes.
type Waiting = (Call, oneshot::Sender<Answer>);

/// Calls that are sent as one.
#[derive(Default)]
struct Group {
    calls: Together,
    callers: Vec<oneshot::Sender<Answer>>,
}

/// The reply to one call of a group; `None` if the server refused to run the group.
type Answer = Option<Result<Reply, Failure>>;

impl Gathering {
    pub(super) fn new(response_timeout: Duration) -> Arc<Self> {
        let (waiting, on_its_way, is_refused) = Default::default();
        Arc::new(Self { waiting, on_its_way, is_refused, response_timeout })
    }

    /// Sends a call, together with others if there are any.
    pub(super) async fn call(
        self: &Arc<Self>,
        mut connection: Connection,
        call: &Call,
    ) -> Result<Reply, Failure> {
        let is_alone = Arc::strong_count(&self.on_its_way) == 1;
        if !is_alone && Together::takes(call) && !self.is_refused.load(Ordering::Relaxed) {
            // The task of the group ends without an answer only if its runtime does.
            let answer = self.join(&connection, call).await;
            if let Some(reply) = answer.unwrap_or_else(|_| Some(Err(Failure::timed_out()))) {
                return reply;
            }
        }
        let _on_its_way = self.on_its_way.clone();
        script::run(&mut connection, call, false).await.and_then(script::read)
    }

    fn join(self: &Arc<Self>, connection: &Connection, call: &Call) -> oneshot::Receiver<Answer> {
        let (caller, answer) = oneshot::channel();
        let (call, mut waiting) = (call.clone(), self.waiting.lock());
        let is_first = waiting.is_empty();
        waiting.push((call, caller));
        drop(waiting);
        if is_first {
            let sending = crate::simulation::here(self.clone().send(connection.clone()));
            #[expect(
                clippy::disallowed_methods,
                reason = "the others still need their answers if the first caller gives up"
            )]
            drop(tokio::spawn(sending));
        }
        answer
    }

    /// Lets the tasks run that are ready, and then sends all calls that were made.
    async fn send(self: Arc<Self>, connection: Connection) {
        let _on_its_way = self.on_its_way.clone();
        tokio::task::yield_now().await;
        let groups = into_groups(std::mem::take(&mut *self.waiting.lock()));
        join_all(groups.into_iter().map(|group| self.send_group(group, connection.clone()))).await;
    }

    async fn send_group(&self, group: Group, mut connection: Connection) {
        let call = group.calls.into_call();
        let running = script::run(&mut connection, &call, false);
        let reply = tokio::time::timeout(self.response_timeout, running).await;
        let is_single = group.callers.len() == 1;
        let mut replies = match reply.unwrap_or_else(|_| Err(Failure::timed_out())) {
            Ok(reply) if is_single => vec![reply].into_iter(),
            Ok(Value::Array(replies)) => replies.into_iter(),
            Ok(_) => Vec::new().into_iter(),
            Err(failure) => {
                // One of the callers may not use its key, or the keys are in different slots. Each has to ask alone.
                let is_refusal = !is_single && !failure.may_have_run && !failure.transient;
                self.is_refused.fetch_or(is_refusal, Ordering::Relaxed);
                let answer = || (!is_refusal).then(|| Err(failure.clone()));
                return group.callers.into_iter().for_each(|caller| drop(caller.send(answer())));
            }
        };
        for caller in group.callers {
            let reply = replies.next().map_or_else(|| Err(Failure::timed_out()), script::read);
            drop(caller.send(Some(reply)));
        }
    }
}

/// I9: leaves out the calls whose callers are gone. If the runtime was blocked for more than a minute, the server
/// has forgotten their cancellation.
fn into_groups(waiting: Vec<Waiting>) -> Vec<Group> {
    let mut wanted = waiting.into_iter().filter(|(_, caller)| !caller.is_closed()).peekable();
    let mut groups = Vec::new();
    while wanted.peek().is_some() {
        let mut group = Group::default();
        for (call, caller) in wanted.by_ref().take(LARGEST_GROUP) {
            group.calls.add(&call);
            group.callers.push(caller);
        }
        groups.push(group);
    }
    groups
}
