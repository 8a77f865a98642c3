//! Keeps a job or a lock, or refuses it, by the facts of its master (I31).
//!
//! 1. A push is refused if the master visibly can't keep the job.
//! 2. A master that can evict counts as full before it does, and grants nothing for a lease after an eviction.
//! 3. Pushes and the starts of jobs wait for one replica, if the master has any.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::hold::Hold;
use super::wait::Wait;
use crate::backend::Eviction;
use crate::clock::{Moment, now};
use crate::error::{AcquireError, BackendError, BackendErrorKind as Kind, Cause};
use crate::handle::Core;
use crate::options::Replicas;
use crate::plan::Spec;
use crate::state::Facts;

/// A job queue that uses older facts has them read again. No lock is refused by older ones.
const MAX_AGE: Duration = Duration::from_secs(1);

/// By then, holders have noticed an eviction, even if their lease is longer than that of the next acquire.
const MIN_PAUSE_AFTER_EVICTION: Duration = Duration::from_secs(2);

/// Whether an acquire has to look at the facts. A quarantine has a rule of its own.
pub(crate) fn minds_evictions(core: &Core, spec: &Spec) -> bool {
    core.facts.may_evict() && !spec.accepts_evictions && !core.has_quarantine()
}

/// Fails before an acquire is sent, if its master is known to be full. As under `noeviction`, waiters keep their places.
pub(super) async fn check_room(core: &Core, spec: &Spec, wait: Wait) -> Result<(), AcquireError> {
    let refusal = |facts: &Facts| lack_of_room(facts).or_else(|| recent_eviction(facts, spec));
    let source = core.facts.of(&core.topology.master_of(spec.key()));
    if source.and_then(|it| it.current()).is_none_or(|facts| refusal(&facts).is_none()) {
        return Ok(());
    }
    let until = wait.until.min(now().plus(core.settings.timeouts.response));
    let facts = facts_of(core, spec.key(), until, |facts| facts.age() <= MAX_AGE).await;
    refuse(spec, facts.map_or_else(Some, |facts| refusal(&facts)))
}

/// Fails if the lock of a new hold may only have been free because it was evicted.
///
/// The facts must rule that out. Either they are newer than the grant, or the master had more room than it can have filled
/// since. Polling alone would miss a burst.
pub(crate) async fn check_not_evicted(hold: &Hold, wait: Wait) -> Result<(), AcquireError> {
    let (core, spec) = (&hold.session.core, &hold.state.plan.spec);
    let until = wait.until.max(now().plus(wait.to_confirm));
    let until = until.min(now().plus(core.settings.timeouts.response));
    let facts = facts_of(core, spec.key(), until, |facts| !facts.may_have_filled()).await;
    refuse(spec, facts.map_or_else(Some, |facts| recent_eviction(&facts, spec)))
}

fn refuse(spec: &Spec, cause: Option<BackendError>) -> Result<(), AcquireError> {
    cause.map_or(Ok(()), |source| Err(AcquireError::Backend { name: spec.name().clone(), source }))
}

fn lack_of_room(facts: &Facts) -> Option<BackendError> {
    let Eviction { policy, .. } = facts.eviction.as_ref().filter(|it| it.is_full())?;
    Some(evicts(&format!("{policy} is about to evict held locks")))
}

fn recent_eviction(facts: &Facts, spec: &Spec) -> Option<BackendError> {
    let end = facts.last_eviction?.plus(spec.options.lease.max(MIN_PAUSE_AFTER_EVICTION));
    let seconds = end.left().as_secs() + 1;
    let why = || format!("it may have evicted a held lock, so none is granted for {seconds} s");
    (!end.passed()).then(|| evicts(&why()))
}

fn evicts(why: &str) -> BackendError {
    let remedy = "to prevent this, raise maxmemory and set maxmemory-policy to noeviction";
    let mut error = refusal(Kind::OutOfMemory, &format!("{why}; {remedy}"));
    error.cause = Cause::Evicts;
    error
}

fn refusal(kind: Kind, why_and_remedy: &str) -> BackendError {
    BackendError::new(kind, format!("{why_and_remedy}, or choose accept_data_loss"))
}

/// A job queue's option `wait_replicas`.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaChoice {
    /// `None` waits for one replica if the master has any.
    pub count: Option<u32>,
    /// How long they have to answer.
    pub within: Duration,
}

impl ReplicaChoice {
    fn given(self, facts: Option<&Facts>) -> Option<Replicas> {
        let count = self.count.unwrap_or(facts.is_some_and(Facts::awaits_replica).into());
        (count > 0).then_some(Replicas { count, within: self.within })
    }

    /// The default depends on whether `WAIT` works, which is tried only once a queue has asked.
    fn is_decided_by(self, facts: &Facts) -> bool {
        self.count.is_some() || !facts.standby.is_needed() || facts.wait_trial.is_some()
    }

    /// Adds the remedies to the error of a wait that the user has not asked for.
    pub fn explain(self, error: BackendError) -> BackendError {
        if self.count.is_some() || error.kind() != Kind::NotReplicated {
            return error;
        }
        let remedy = "bring a replica back, or set wait_replicas to 0";
        refusal(Kind::NotReplicated, &format!("{}; {remedy}", error.detail()))
    }
}

/// The replicas that a push to the queue with this `key` has to wait for. Fails if its master can't keep the job.
///
/// A refusal rests on facts that were read after the push began, so its advice works at once.
pub(crate) async fn admit_push(
    core: &Core,
    key: &[u8],
    choice: ReplicaChoice,
) -> Result<Option<Replicas>, BackendError> {
    if let Some(error) = core.topology.abilities.several_masters() {
        return Err(error);
    }
    if core.settings.accepts_data_loss {
        return Ok(choice.given(None));
    }
    let suffice =
        |it: &Facts| choice.is_decided_by(it) && refusal_of_job(it, choice.count).is_none();
    let facts = facts_for_queue(core, key, suffice).await?;
    refusal_of_job(&facts, choice.count).map_or(Ok(choice.given(Some(&facts))), Err)
}

/// The replicas that the start of a job has to wait for. A worker is never refused, so a queue can always be emptied.
pub(crate) async fn replicas_for_start(
    core: &Core,
    key: &[u8],
    choice: ReplicaChoice,
) -> Result<Option<Replicas>, BackendError> {
    if core.settings.accepts_data_loss || choice.count.is_some() {
        return Ok(choice.given(None));
    }
    Ok(choice.given(Some(&*facts_for_queue(core, key, |it| choice.is_decided_by(it)).await?)))
}

/// Whether a push that was admitted with one replica by default needs none now, for example after a failover.
pub(super) async fn needs_no_replica(core: &Core, key: &[u8], until: Moment) -> bool {
    let facts = facts_of(core, key, until, |_| false).await;
    facts.is_ok_and(|it| !it.standby.is_needed() && refusal_of_job(&it, None).is_none())
}

fn refusal_of_job(facts: &Facts, chosen: Option<u32>) -> Option<BackendError> {
    let why = match &facts.eviction {
        Some(eviction) if eviction.takes_jobs() => {
            &format!("{} evicts jobs; set maxmemory-policy to noeviction", eviction.policy)
        }
        // A server that is merely restarted with the file ignores its snapshot, and so loses all its data.
        // Some hosted services have no file, but replace a master instead of restarting it.
        _ if facts.has_log == Some(false) && chosen.unwrap_or(0) == 0 => {
            "it has no append-only file; run CONFIG SET appendonly yes, and from then on \
             start it with --appendonly yes (on a hosted service without that setting, set wait_replicas)"
        }
        _ if facts.wait_refusal() == Some(Kind::Unsupported) && chosen.is_none() => {
            "it has replicas to fail over to, but no WAIT; set wait_replicas to 0"
        }
        Some(_) | None => return lack_of_room(facts),
    };
    Some(refusal(Kind::NotDurable, why))
}

async fn facts_for_queue(
    core: &Core,
    key: &[u8],
    suffice: impl Fn(&Facts) -> bool,
) -> Result<Arc<Facts>, BackendError> {
    let is_first = core.facts.note_queue();
    if let Some(source) = core.facts.of(&core.topology.master_of(key))
        && let Some(facts) = source.current().filter(|it| suffice(it))
    {
        if (is_first || facts.age() >= MAX_AGE || facts.may_have_filled())
            && facts.refusal.is_none()
        {
            source.ask_after(facts.read);
        }
        return Ok(facts);
    }
    let until = now().plus(core.settings.timeouts.response);
    Box::pin(facts_of(core, key, until, suffice)).await
}

/// The known facts about the master of `key` if they `suffice`, and otherwise those of a read that is sent from now on.
async fn facts_of(
    core: &Core,
    key: &[u8],
    until: Moment,
    suffice: impl Fn(&Facts) -> bool,
) -> Result<Arc<Facts>, BackendError> {
    let mut earlier_reads = None;
    loop {
        let changed = core.facts.changed.notified();
        let master = core.commands.await_master_of(key, until).await.map_err(|it| it.error)?;
        let mut failure = None;
        if let Some(source) = core.facts.of(&master) {
            let earlier = *earlier_reads.get_or_insert_with(|| core.facts.reads());
            if let Some(facts) = source.current().filter(|it| it.read > earlier || suffice(it)) {
                return Ok(facts);
            }
            failure = source.state.lock().failure.clone();
            if let Some((_, error)) = failure.take_if(|it| it.0 > earlier && !it.1.is_transient()) {
                return Err(error);
            }
            source.ask_after(earlier);
        }
        if timeout(until.left(), changed).await.is_err() {
            let error = failure.map_or_else(BackendError::timed_out, |(_, error)| error);
            core.suspect(&master, &error);
            return Err(error);
        }
    }
}
