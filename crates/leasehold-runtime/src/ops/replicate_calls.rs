//! Sends a call of a job queue, and confirms that replicas have the state behind its reply (I28).
//!
//! The worker sends all calls that wait for a master as one pipeline: each queue's calls and a *touch*, and then `WAIT`.
//! The touch is a write that changes nothing. Redis 7.2 and Valkey wait only for a connection's last write, and the
//! duplicate of a call writes nothing.
//!
//! A retry repeats the call too. A `WAIT` alone could succeed on a new master that has never seen the call.
//!
//! For the same reason, the pipeline begins and ends with a read of the replication ID. The master may be demoted and promoted
//! again while the pipeline arrives in parts, or while Valkey keeps its `WAIT` blocked.
//!
//! A reply is confirmed only if both the touch and `WAIT` have succeeded. An unconfirmed push has an unknown outcome, and an
//! unconfirmed job is put back. Renewals are not confirmed, so a job is also put back if its confirmation arrives after the lease
//! that its lock had when the call began. Picks, releases and a turn's last finish are not confirmed either. If such a finish returns
//! a job after a failover, it is repeated in the pipeline.
//!
//! The documentation of `QueueOptions::wait_replicas` states the resulting promise, and its conditions.
//!
//! Replication keeps its order, so a confirmed claim also confirms the job's push, its lock and every earlier finish.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::group::{self, Group};
use leasehold_lua::{Call, Reply, queue};
use tokio::sync::oneshot;

use super::attempts::{MIN_ATTEMPT_TIMEOUT, NoAnswer};
use super::durability::needs_no_replica;
use super::retry::check_runtime;
use crate::backend::{Failure, REPLICATION, Step, check_same_history, key_of};
use crate::clock::{Backoff, Moment, now, sleep_until};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::{SessionHandle, Task};
use crate::options::{Replicas, whole_ms};
use crate::state::{CallOutcome, CallRequest, ReplicaWaiters};
use crate::tokio_quirks::unconstrained;

/// Redis remembers a push for a minute, so a later duplicate would add a second job. The other half is for its way there.
pub(crate) const MAX_RESEND_TIME: Duration = Duration::from_secs(30);

/// The reply to a call of a job queue.
#[derive(Debug)]
pub struct QueueAnswer {
    /// The result of the script.
    pub reply: Reply,
    /// An earlier attempt may have run, or may still run.
    pub doubtful: bool,
    /// Why the replicas that the caller has asked for may lack the state that the reply came from.
    pub unconfirmed: Option<BackendError>,
}

/// Sends a call, and retries transient failures until `until`. Too few replicas are no reason to retry.
///
/// If `wanted` is only the default, it is decided again before a retry, which may reach a new master.
pub(crate) async fn send_confirmed(
    session: &SessionHandle,
    call: &Arc<Call>,
    (mut wanted, is_default): (Replicas, bool),
    mut until: Moment,
) -> Result<QueueAnswer, NoAnswer> {
    let no_answer = |error, doubtful| NoAnswer { error, doubtful, unanswered: doubtful };
    let may_send = session.core.opener.check().and_then(|()| check_runtime());
    may_send.map_err(|error| no_answer(error, false))?;
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));
    let mut doubtful = false;
    let mut needs_source = false;
    loop {
        let began = now();
        // With tokio's budget, the calls of one task would be resent out of order.
        let outcome = unconstrained(attempt(session, call, wanted, needs_source, until)).await;
        let failure = match outcome {
            Ok((_, Err(failure))) if failure.is_transient() => {
                Failure { may_have_run: true, ..failure }
            }
            Ok((reply, confirmed)) => {
                return Ok(QueueAnswer {
                    reply,
                    doubtful,
                    unconfirmed: confirmed.err().map(|it| it.error),
                });
            }
            Err(failure) if failure.is_unknown_script() && !needs_source => {
                needs_source = true;
                // The attempt has waited for the replicas in vain, which must not make them look like an outage.
                if !doubtful {
                    until = until.plus(now().since(began).min(wanted.within * 2));
                }
                continue;
            }
            Err(failure) => failure,
        };
        session.core.note_failure(key_of(call), &failure);
        // Pipelines don't count towards the server's health, so a probe has to decide.
        session.core.suspect(&session.core.topology.master_of(key_of(call)), &failure.error);
        if failure.may_have_run {
            doubtful = true;
            until = until.min(began.plus(MAX_RESEND_TIME));
        }
        if failure.is_transient() {
            sleep_until(now().plus(backoff.next_delay()).min(until)).await;
            if is_default && Box::pin(needs_no_replica(&session.core, key_of(call), until)).await {
                wanted.count = 0;
            }
        }
        if !failure.is_transient() || until.left() < MIN_ATTEMPT_TIMEOUT {
            return Err(no_answer(failure.error, doubtful));
        }
    }
}

/// Waits for at most two pipelines: the one in flight, and its own.
async fn attempt(
    session: &SessionHandle,
    call: &Arc<Call>,
    wanted: Replicas,
    needs_source: bool,
    until: Moment,
) -> CallOutcome {
    let core = &session.core;
    let server = core.commands.await_master_of(key_of(call), until).await?;
    let waiters = core.queues.replication.at(server, wanted, || core.router_for(wanted));
    let (reply, replied) = oneshot::channel();
    let is_first = {
        let mut waiting = waiters.waiting.lock();
        waiting.push(CallRequest { call: call.clone(), needs_source, until, reply });
        waiting.len() == 1
    };
    // The worker sends the pipeline, so that no caller depends on another caller being polled.
    if is_first {
        session.give(Task::Run(Box::pin(serve(waiters))));
    }
    tokio::select! {
        biased;
        Ok(outcome) = replied => outcome,
        () = sleep_until(until) => Err(Failure::timed_out()),
        () = session.stopped() => {
            let closed = Failure::new(BackendError::new(BackendErrorKind::Closed, ""));
            Err(Failure { may_have_run: true, ..closed })
        }
    }
}

/// Waits for the previous pipeline to finish, and then sends all waiting calls.
async fn serve(waiters: Arc<ReplicaWaiters<CallRequest>>) {
    let _permit = waiters.send_lock.lock().await;
    let mut requests = waiters.take_waiting();
    requests.retain(|request| !request.reply.is_closed() && !request.until.passed());
    if requests.is_empty() {
        return;
    }
    requests.sort_by(|one, other| key_of(&one.call).cmp(key_of(&other.call)));
    let pipeline = Pipeline::new(&requests, waiters.wanted);
    let results = waiters.router.pipeline_once(&waiters.server, &pipeline.steps).await;
    for (request, outcome) in requests.into_iter().zip(pipeline.outcomes(results)) {
        drop(request.reply.send(outcome)); // If nobody receives it, the caller has given up.
    }
}

struct Pipeline {
    steps: Vec<Step>,
    /// For each queue, the number of calls in each step before its touch.
    group_sizes: Vec<Vec<usize>>,
    wanted: Replicas,
}

impl Pipeline {
    /// The requests have to be sorted by queue, and keep that order.
    fn new(requests: &[CallRequest], wanted: Replicas) -> Self {
        let mut steps = vec![Step::Command(REPLICATION.into())];
        let mut group_sizes = Vec::new();
        for mut rest in requests.chunk_by(|one, other| key_of(&one.call) == key_of(&other.call)) {
            let touch = queue::touch(key_of(&rest[0].call));
            let mut sizes = Vec::new();
            while !rest.is_empty() {
                let (call, size) = first_group(rest);
                let needs_source = rest[..size].iter().any(|request| request.needs_source);
                steps.push(if needs_source { Step::Source(call) } else { Step::Script(call) });
                sizes.push(size);
                rest = &rest[size..];
            }
            steps.push(Step::Source(touch));
            group_sizes.push(sizes);
        }
        steps.push(Step::Wait {
            replicas: wanted.count.into(),
            timeout_ms: whole_ms(wanted.within),
        });
        steps.push(Step::Command(REPLICATION.into()));
        Self { steps, group_sizes, wanted }
    }

    /// Turns the result of each step into the outcome of each request.
    fn outcomes(self, mut results: Vec<Result<Reply, Failure>>) -> Vec<CallOutcome> {
        let missing = || Err(Failure::timed_out());
        let after = results.pop().unwrap_or_else(missing);
        let waited = check_wait(results.pop().unwrap_or_else(missing), self.wanted);
        let mut results = results.into_iter();
        let before = results.next().unwrap_or_else(missing);
        let waited = waited.and_then(|()| check_same_history([before, after]));
        let mut outcomes = Vec::new();
        for sizes in self.group_sizes {
            let mut replies = Vec::new();
            for size in sizes {
                match results.next().unwrap_or_else(missing) {
                    Ok(Reply::List(each)) if size > 1 && each.len() == size => {
                        replies.extend(each.into_iter().map(Ok))
                    }
                    same => replies.extend(std::iter::repeat_n(same, size)),
                }
            }
            let touched = results.next().unwrap_or_else(missing);
            let confirmed = touched.and(waited.clone());
            outcomes.extend(replies.into_iter().map(|reply| Ok((reply?, confirmed.clone()))));
        }
        outcomes
    }
}

/// One call for as many of the first requests as can share it, and their number.
fn first_group(requests: &[CallRequest]) -> (Call, usize) {
    let first = &*requests[0].call;
    if !group::takes(first) {
        return (first.clone(), 1);
    }
    let mut group = Group::new(first, ());
    for CallRequest { call, .. } in &requests[1..] {
        if !group::takes(call) || !group.accepts(call) {
            break;
        }
        group.add(call, ());
    }
    (group.call(), group.members().len())
}

fn check_wait(
    result: Result<Reply, Failure>,
    Replicas { count, within }: Replicas,
) -> Result<(), Failure> {
    match result {
        Ok(Reply::Int(replicas)) if replicas >= count.into() => Ok(()),
        Ok(Reply::Int(replicas)) => {
            let detail = format!("{replicas} of {count} within {within:?} (wait_replicas)");
            Err(Failure::new(BackendError::new(BackendErrorKind::NotReplicated, detail)))
        }
        Ok(Reply::Nil | Reply::Bytes(_) | Reply::List(_)) => {
            Err(Failure::unsupported("WAIT does not count the replicas"))
        }
        Err(failure) if failure.is_transient() => Err(failure),
        Err(failure) => {
            let detail = format!("{} (wait_replicas needs WAIT)", failure.error.detail());
            Err(Failure::new(failure.error.reworded(detail)))
        }
    }
}
