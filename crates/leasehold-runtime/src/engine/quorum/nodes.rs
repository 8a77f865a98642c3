//! The servers of a quorum lock: tries the lock at all of them, and counts the votes.
//!
//! Two addresses may lead to one server, which must not vote twice. So each vote has its own id and owner, and such a
//! server refuses the second one. To explain the mistake, each server is also asked before its first vote which of the
//! sessions subscribe to their *inbox* (a session's Pub/Sub channel) there. New locks share a recent answer.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::{join, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use leasehold_lua::keys::LAYOUT;
use leasehold_lua::{Reply, multi};
use tokio::time::timeout;

use crate::backend::{Address, Failure};
use crate::clock::{AtomicMoment, Moment, now};
use crate::config_error::ConfigError;
use crate::engine::multi::is_unreachable;
use crate::engine::request::Request;
use crate::error::{AcquireError, BackendError, Cause};
use crate::guard::Any;
use crate::handle::{Core, DistinctCheck, SessionHandle};
use crate::name::Name;
use crate::ops::{Hold, Wait, check_runtime};
use crate::options::LockOptions;
use crate::plan::Spec;
use crate::random::new_uuid;
use crate::session::Session;

const MARK_LIFETIME_MS: &[u8] = b"3600000";

/// A lock's first call to a server gets this many node timeouts, because a connection may have to be opened first.
const FIRST_CALL_TIMEOUTS: u32 = 4;

/// The same lock at several servers. Cheap to clone.
#[derive(Clone)]
pub struct Nodes(Arc<NodesState>);

struct NodesState {
    nodes: Vec<QuorumNode>,
    timeout: Duration,
}

struct QuorumNode {
    request: Request<Any>,
    /// A vote has relied on the check of another lock.
    has_shared_check: AtomicBool,
    /// The server has shown that it is a different one than the others.
    distinct: AtomicBool,
    /// When the last call got no reply or found no inbox; [`Moment::NEVER`] if it has succeeded. After a failure, an acquire
    /// waits only briefly for the inbox, or for a vote that cannot change the outcome.
    failed_at: AtomicMoment,
    /// How many calls in a row have failed although the server was answering others.
    relapses: AtomicU32,
}

impl QuorumNode {
    fn core(&self) -> &Core {
        &self.request.session.handle.core
    }

    /// A new lock has made no call yet, but its session may have waited for a reply for longer than `timeout`. That counts
    /// only after a failure, because a cancelled call looks like an unanswered one.
    fn is_silent(&self, timeout: Duration) -> bool {
        let (core, master) = (self.core(), self.master());
        (self.has_failed() && !self.has_recovered(timeout))
            || (core.topology.health(&master).silence() >= timeout
                && core.breaker_of(&master).is_suspected())
    }

    fn has_failed(&self) -> bool {
        self.failed_at.get() != Moment::NEVER
    }

    /// A skipped vote never finishes, so the session's other calls have to show that the server is back. Late answers don't
    /// count, or every attempt would wait for a server that is always late. A half-dead server answers only some
    /// calls, so each relapse doubles a backoff, from a second to about a minute.
    fn has_recovered(&self, timeout: Duration) -> bool {
        let (core, key) = (self.core(), self.request.spec.key());
        let health = core.topology.health(&self.master());
        let backoff = Duration::from_secs((1 << self.relapses.load(Ordering::Relaxed).min(7)) / 2);
        self.failed_at.get().plus(backoff).passed()
            && health.has_served_since(self.failed_at.get())
            && health.recent_round_trip() < timeout
            && (core.inboxes.is_up_for(key) || core.topology.is_mute_at(key))
    }

    /// After a call without a reply, a health check finds out for new locks how long the server stays silent.
    fn record_outcome(&self, is_unreachable: bool) {
        let health = self.core().topology.health(&self.master());
        if !is_unreachable {
            self.relapses.store(0, Ordering::Relaxed);
        } else if health.has_served_since(self.failed_at.get()) {
            self.relapses.fetch_add(1, Ordering::Relaxed);
        }
        self.failed_at.set(if is_unreachable { now() } else { Moment::NEVER });
        if is_unreachable {
            self.core().breakers.suspect(&self.core().breaker_of(&self.master()));
        }
    }

    fn master(&self) -> Address {
        self.core().topology.master_of(self.request.spec.key())
    }
}

impl Nodes {
    /// The lock of this name at the servers of these sessions. Each server has to reply within `timeout`. No I/O.
    ///
    /// # Errors
    /// [`ConfigError`] if the number of sessions is even or below three, if one is given twice, or if the name, an
    /// option or the timeout is not valid.
    pub fn new(
        sessions: &[Session],
        name: Name,
        options: LockOptions,
        timeout: Duration,
    ) -> Result<Self, ConfigError> {
        let count = sessions.len();
        if count < 3 || count.is_multiple_of(2) {
            return Err(ConfigError::new("servers", "an odd number, at least 3", count));
        }
        for (first, session) in sessions.iter().enumerate() {
            if let Some(after) = sessions[first + 1..].iter().position(|it| it.is_same(session)) {
                return Err(same_server(first, first + 1 + after));
            }
        }
        let has_quarantine = |session: &Session| session.handle.core.has_quarantine();
        if sessions.iter().any(has_quarantine) && !sessions.iter().all(has_quarantine) {
            return Err(ConfigError::new("quarantine", "set for all sessions or none", "for some"));
        }
        if timeout > options.lease / 10 || timeout < Duration::from_millis(1) {
            let given = format!("{timeout:?}");
            return Err(ConfigError::new("node_timeout", "1 ms to a tenth of the lease", given));
        }
        let node = |session: &Session| {
            let spec = Spec::new(
                &multi::QUORUM,
                session.prefix(),
                name.clone(),
                session.fit(options.clone()),
            )?;
            let request = Request::new(session, Arc::new(spec));
            Ok(QuorumNode {
                request,
                has_shared_check: false.into(),
                distinct: false.into(),
                failed_at: AtomicMoment::new(Moment::NEVER),
                relapses: AtomicU32::new(0),
            })
        };
        let nodes = sessions.iter().map(node).collect::<Result<_, ConfigError>>()?;
        Ok(Self(Arc::new(NodesState { nodes, timeout })))
    }

    /// The name of the lock.
    pub fn name(&self) -> &Name {
        self.0.nodes[0].request.spec.name()
    }

    /// How many servers there are.
    pub fn count(&self) -> usize {
        self.0.nodes.len()
    }

    /// How many servers are a majority.
    pub fn majority(&self) -> usize {
        self.count() / 2 + 1
    }

    pub(super) fn timeout(&self) -> Duration {
        self.0.timeout
    }

    pub(super) fn options(&self) -> &LockOptions {
        &self.0.nodes[0].request.spec.options
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = &SessionHandle> {
        self.0.nodes.iter().map(|node| &node.request.session.handle)
    }

    /// Resolves when a majority of the sessions is shut down. The lock cannot be acquired after that.
    pub(super) async fn closed(&self) {
        let each = self.sessions().map(|session| session.core.acquisitions.closed.cancelled());
        each.collect::<FuturesUnordered<_>>().take(self.majority()).count().await;
    }

    /// Asks all servers at once. Returns the holds of a majority, or `None` if too many servers are busy. Grants that
    /// are not returned are released.
    ///
    /// Asking one after the other would take the time of the slow ones off the leases of the others, and two clients
    /// that begin at different ends would block each other.
    pub(super) async fn ask_all(&self) -> Result<Option<Vec<Option<Hold>>>, AcquireError> {
        self.0.nodes.iter().try_for_each(|node| node.request.check_process())?;
        check_runtime().map_err(|error| self.failed(error))?;
        let began = now();
        let ask = |at: usize| async move { (at, self.ask(at, self.timeout()).await) };
        let mut asking: FuturesUnordered<_> = (0..self.count()).map(ask).collect();
        let mut open: Vec<_> = self.0.nodes.iter().map(Some).collect();
        let holds = open.iter().map(|_| None).collect();
        let mut votes = Votes { nodes: self, holds, busy: 0, errors: Vec::new() };
        let mut until = Moment::NEVER; // Each server has a timeout of its own.
        while let Ok(Some((at, answer))) = timeout(until.left(), asking.next()).await {
            open[at] = None;
            match answer {
                Ok(Some(hold)) => votes.holds[at] = Some(hold),
                Ok(None) => votes.busy += 1,
                Err(AcquireError::Config(error)) => return Err(error.into()),
                Err(error) => votes.errors.push(error),
            }
            // If the outcome is clear and only silent servers remain, wait at most as long again as so far.
            let mut open = open.iter().flatten();
            if until == Moment::NEVER
                && votes.are_decided(open.clone().count())
                && open.all(|node| node.is_silent(self.timeout()))
            {
                until = now().plus(now().since(began).max(Duration::from_millis(1)));
            }
        }
        votes.verdict()
    }

    /// Tries the lock at server `at`, and checks that no other session uses the same server.
    pub(super) async fn ask(
        &self,
        at: usize,
        timeout: Duration,
    ) -> Result<Option<Hold>, AcquireError> {
        let node = &self.0.nodes[at];
        // Choosing the id here keeps admission control from answering this vote with the call of another.
        let vote = |time| node.request.hold(Wait::once(time), Some(new_uuid()));
        let answer = match node.distinct.load(Ordering::Relaxed) {
            true => vote(timeout).await,
            false => Box::pin(self.with_check(at, timeout, vote)).await,
        };
        node.record_outcome(answer.as_ref().is_err_and(is_unreachable));
        if answer.is_err() {
            // A shared check gives a vote more time, which it would only spend on retries here.
            node.core().distinct_checks.clear();
        }
        answer
    }

    /// Gets the vote of a server that this lock has not checked yet.
    async fn with_check<F: Future<Output = Result<Option<Hold>, AcquireError>>>(
        &self,
        at: usize,
        within: Duration,
        vote: impl FnOnce(Duration) -> F,
    ) -> F::Output {
        let node = &self.0.nodes[at];
        if node.has_shared_check.load(Ordering::Relaxed) {
            // A reused lock catches up on its check, but neither waits longer nor fails if that gets no answer.
            let (served, answer) = join(timeout(within, self.inboxes_at(at)), vote(within)).await;
            if let Ok(Ok(served)) = served
                && !served.is_empty()
            {
                self.mark_distinct(at, &served)?;
            }
            return answer;
        }
        let (shared, check) = (&node.core().distinct_checks, self.check_at(node));
        if check.as_ref().is_some_and(|check| shared.contains(check)) && !node.is_silent(within) {
            node.has_shared_check.store(true, Ordering::Relaxed);
            return vote(within * FIRST_CALL_TIMEOUTS).await;
        }
        self.check_distinct(at, within).await?;
        let hold = vote(within).await?;
        if let Some(check) = check {
            shared.insert(check);
        }
        Ok(hold)
    }

    /// `None` until the server's session is open. Also without Pub/Sub, where a check takes too long to run beside a vote.
    fn check_at(&self, node: &QuorumNode) -> Option<DistinctCheck> {
        let (core, key) = (node.core(), node.request.spec.key());
        let connection =
            core.commands.connection_for(key).filter(|_| !core.topology.is_mute_at(key))?;
        let sessions = self.sessions().map(|session| session.core.identity.trace).collect();
        Some(DistinctCheck { connection, sessions })
    }

    /// Fails if another session's inbox has a subscriber at server `at`: both sessions are then connected to that
    /// server. This needs no ACL permission beyond those of the scripts.
    async fn check_distinct(&self, at: usize, within: Duration) -> Result<(), AcquireError> {
        let node = &self.0.nodes[at];
        let core = node.core();
        let until = now().plus(within * FIRST_CALL_TIMEOUTS);
        let mut resubscribed = pin!(core.came_back.notified());
        let served = timeout(until.left(), self.inboxes_at(at)).await;
        let mut served = served.unwrap_or_else(|_| Err(BackendError::timed_out()));
        // Without our own inbox, the reply says nothing. The session is opening it again. Only the first attempt that
        // finds it missing waits long, because a split vote keeps its grants meanwhile.
        let until = if node.has_failed() { until.min(now().plus(within)) } else { until };
        while served.as_ref().is_ok_and(Vec::is_empty) {
            node.failed_at.set(now()); // A majority need not wait for that.
            let again = Box::pin(async {
                check_room(core).await?;
                resubscribed.as_mut().await;
                resubscribed.set(core.came_back.notified());
                self.inboxes_at(at).await
            });
            let lost = |_| Err(Failure::no_master("the session has lost its subscription").error);
            served = timeout(until.left(), again).await.unwrap_or_else(lost);
        }
        self.mark_distinct(at, &served.map_err(|error| self.failed(error))?)
    }

    /// Fails unless only its own session is among those that server `at` has `served`.
    fn mark_distinct(&self, at: usize, served: &[usize]) -> Result<(), AcquireError> {
        if let Some(other) = served.iter().copied().find(|other| *other != at) {
            return Err(same_server(at.min(other), at.max(other)).into());
        }
        self.0.nodes[at].distinct.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The indexes of the sessions whose inbox has a subscriber at server `at`.
    async fn inboxes_at(&self, at: usize) -> Result<Vec<usize>, BackendError> {
        let inboxes = self.sessions().map(|session| &session.core.identity.inbox[..]);
        let words: Vec<&[u8]> = [&b"PUBSUB"[..], b"NUMSUB"].into_iter().chain(inboxes).collect();
        let request = &self.0.nodes[at].request;
        let core = &request.session.handle.core;
        core.check_open().await.map_err(|failure| failure.error)?;
        if core.topology.is_mute_at(request.spec.key()) {
            return Box::pin(self.marks_at(core)).await.map_err(|failure| failure.error);
        }
        let server = core.topology.master_of(request.spec.key());
        let reply = core.commands.command(&server, &words).await;
        let Reply::List(values) = reply.map_err(|failure| failure.error)? else {
            return Ok(vec![]);
        };
        let listeners = values.chunks(2).map(|pair| !matches!(pair, [_, Reply::Int(0)]));
        Ok(listeners.enumerate().filter_map(|(at, some)| some.then_some(at)).collect())
    }

    /// The fallback without Pub/Sub: writes a key for this session that lasts an hour, and returns the sessions whose
    /// keys exist. If two sessions share a server, the later session notices.
    async fn marks_at(&self, core: &Core) -> Result<Vec<usize>, Failure> {
        let (server, own) = mark_of(core, core);
        core.commands.command(&server, &[b"SET", &own, b"1", b"PX", MARK_LIFETIME_MS]).await?;
        let mut asking = Vec::new();
        for session in self.sessions() {
            let (server, mark) = mark_of(core, &session.core);
            asking.push(async move { core.commands.command(&server, &[b"EXISTS", &mark]).await });
        }
        let found = try_join_all(asking).await?.into_iter().enumerate();
        Ok(found.filter_map(|(at, reply)| (reply == Reply::Int(1)).then_some(at)).collect())
    }

    fn failed(&self, source: BackendError) -> AcquireError {
        AcquireError::Backend { name: self.name().clone(), source }
    }
}

/// The key that stands for `session` at the server of `core`, and its master.
fn mark_of(core: &Core, session: &Core) -> (Address, Vec<u8>) {
    let name = format!("{LAYOUT}:mark:{:016x}", session.identity.trace);
    let mark = [&core.settings.prefix, name.as_bytes()].concat();
    (core.topology.master_of(&mark), mark)
}

/// A full server may refuse subscriptions. It also refuses this write, which creates no key. The error is transient,
/// because the session keeps trying to subscribe. If the write succeeds, the session tries early.
async fn check_room(core: &Core) -> Result<(), BackendError> {
    let (server, own) = mark_of(core, core);
    let words = [&b"SET"[..], &own, b"1", b"XX", b"PX", MARK_LIFETIME_MS];
    match core.commands.command(&server, &words).await {
        Ok(_) => core.inboxes.may_have_room.notify_one(),
        Err(full) if full.is_out_of_memory() => return Err(full.because(Cause::Exhausted).error),
        Err(_) => {}
    }
    Ok(())
}

fn same_server(first: usize, second: usize) -> ConfigError {
    let given = format!("sessions {first} and {second} at the same one");
    ConfigError::new("servers", "different for each session", given)
}

/// The replies of the servers. Dropping them releases the holds.
struct Votes<'a> {
    nodes: &'a Nodes,
    holds: Vec<Option<Hold>>,
    busy: usize,
    errors: Vec<AcquireError>,
}

impl Votes<'_> {
    fn granted(&self) -> usize {
        self.holds.iter().flatten().count()
    }

    /// Whether the servers that have not replied, `open` of them, cannot change the outcome any more.
    fn are_decided(&self, open: usize) -> bool {
        let granted = self.granted();
        let majority = self.nodes.majority();
        let is_settled = |count: usize| count >= majority || count + open < majority;
        // Without a grant, the number of answers still decides between "busy" and an error.
        is_settled(granted) && is_settled(granted + self.busy)
    }

    fn verdict(self) -> Result<Option<Vec<Option<Hold>>>, AcquireError> {
        let granted = self.granted();
        let majority = self.nodes.majority();
        if granted + self.busy >= majority && granted < majority {
            return Ok(None);
        }
        if granted < majority {
            // Prefer a lasting error to a transient one, and any other error to "unreachable".
            let rank = |error: &AcquireError| (error.is_transient(), is_unreachable(error));
            let worst = self.errors.into_iter().min_by_key(rank);
            return Err(worst.unwrap_or_else(|| self.nodes.failed(BackendError::timed_out())));
        }
        let deadlines = self.holds.iter().flatten().map(|hold| hold.state.deadline());
        let remaining = majority_until(deadlines.collect(), majority).left();
        if remaining <= self.nodes.options().lease / 10 {
            let name = self.nodes.name().clone();
            return Err(AcquireError::ValidityTooShort { name, remaining });
        }
        Ok(Some(self.holds))
    }
}

impl fmt::Debug for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Nodes").field("name", self.name()).field("count", &self.count()).finish()
    }
}

/// Until when a majority lasts: the deadline of the last hold it needs.
pub(super) fn majority_until(mut deadlines: Vec<Moment>, majority: usize) -> Moment {
    deadlines.sort_unstable_by(|a, b| b.cmp(a));
    deadlines.get(majority - 1).copied().unwrap_or_else(now)
}
