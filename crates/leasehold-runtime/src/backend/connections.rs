//! The open connections to one server: one for each runtime that calls, shared by all of its tasks.
//!
//! A connection is driven by the runtime that opened it: it stalls while that runtime is blocked, and ends with it.
//! With one connection each, runtimes do not depend on each other, and a session outlives all of them.
//! Connections are opened on demand, in a background task.
//!
//! This module also tracks the signs of a dead connection, on which `node` acts. A connection is *silent* if a reply is
//! overdue, *stale* if it gives no reply after an idle period, and *stalled* if a blocked thread keeps its tasks from
//! running. Discarding a connection only removes it from the table, so calls in flight can still get their replies.
//! The worker keeps a silent or stale one as a [`Spare`].

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_lua::{Call, group};
use redis::AsyncConnectionConfig;
use rustc_hash::FxHashMap;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use super::address::Address;
use super::batching::{Batcher, SendPath};
use super::connect::{Connected, Timeouts, connect, not_connected_in_time};
use super::connection_id::ConnectionId;
use super::endpoint::{Endpoint, is_encrypted};
use super::failure::Failure;
use super::greeting::{Greeter, Target};
use super::health::ServerHealth;
use super::screening::Connection;
use super::spare::Spare;
use crate::clock::{Moment, now};
use crate::sync::Mutex;
use crate::tokio_quirks::{ThreadProgress, busy_threads, sleep_in_steps};

/// A connection that has not replied to a call for this long is presumed dead, because the client library does not
/// notice when replies stop coming. A wrong guess costs one new connection, and the old one still delivers its replies.
const MIN_SILENCE_TIMEOUT: Duration = Duration::from_millis(100);

/// A distant server may be silent for this many times as long as connecting to it took.
const SILENCE_PER_CONNECT: u32 = 2;

/// A server that is short of CPU time may be silent for this long. A new connection to it costs several slow round trips.
const LOADED_SILENCE_TIMEOUT: Duration = Duration::from_millis(1500);

/// But only for this many recent round trips: a server counts as loaded for a while after its load has ended.
const SILENCE_PER_ROUND_TRIP: u32 = 4;

/// The greeting of a distant server may take this many times as long as connecting to it took.
const GREETING_PER_CONNECT: u32 = 8;

/// After this long without a call, a connection may have died unnoticed: a firewall may have forgotten it, for example.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A call spends its remaining time divided by this number before it treats its connection as stale or stalled.
const CALL_TIMEOUT_DIVISOR: u32 = 4;

/// Caps that share of a call's time in the first check for a blocked thread.
const MAX_BLOCKED_THREAD_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Connections {
    server: Endpoint,
    target: Target,
    timeouts: Timeouts,
    /// One script may run the calls of several locks.
    may_mix_locks: bool,
    table: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    /// The connections, by the runtime that has asked for each.
    opened: FxHashMap<runtime::Id, ConnectionHandle>,
    spares: FxHashMap<runtime::Id, Spare<ConnectionHandle>>,
    /// The blocked threads for which a connection was last replaced.
    blocked: Arc<[ThreadProgress]>,
}

/// A connection that may still be opening. Clones share it.
#[derive(Clone)]
pub(super) struct ConnectionHandle {
    shared: Arc<Shared>,
}

struct Shared {
    /// The outcome of connecting, once there is one. The channel closes when connecting has failed or its runtime has
    /// ended.
    attempt: watch::Receiver<Option<Result<OpenConnection, Failure>>>,
    /// A successful outcome, for calls to borrow. Cloning it for each call makes threads contend for its reference counts.
    open: OnceLock<OpenConnection>,
    batcher: Arc<Batcher>,
    /// Threads that were already blocked when this connection was requested, and so cannot be stalling it.
    blocked_before: Arc<[ThreadProgress]>,
}

/// An open connection. Clones share it.
#[derive(Clone)]
pub(super) struct OpenConnection {
    pub(super) connection: Connection,
    silence: Arc<Mutex<Silence>>,
    silence_timeout: Duration,
}

/// How long a server has been silent: since its last reply, or since the first call after that.
struct Silence {
    since: Moment,
    last_reply: Moment,
    awaits_reply: bool,
    /// The time of the latest call or reply. The reply to a cancelled call goes unnoticed.
    last_used: Moment,
    /// The connection has been unused for [`IDLE_TIMEOUT`] at some point since its last reply.
    was_idle: bool,
}

impl Connections {
    pub(super) fn new(
        server: Endpoint,
        target: Target,
        timeouts: Timeouts,
        may_mix_locks: bool,
    ) -> Arc<Self> {
        Arc::new(Self { server, target, timeouts, may_mix_locks, table: Mutex::default() })
    }

    /// Returns the connection of the calling runtime, and begins to open it if there is none.
    ///
    /// Connecting goes on if the caller gives up. So it succeeds even if it takes longer than any caller waits.
    pub(super) fn handle(self: &Arc<Self>) -> ConnectionHandle {
        let mut table = self.table.lock();
        let runtime = runtime::Handle::current().id();
        table.remove_ended();
        let ConnectionTable { opened, spares, blocked } = &mut *table;
        let begin_opening = || {
            let (outcome, attempt) = watch::channel(None);
            let connecting = crate::simulation::here(self.clone().connect(outcome));
            #[expect(
                clippy::disallowed_methods,
                reason = "a connection is driven by the runtime that calls"
            )]
            drop(tokio::spawn(connecting));
            let health = self.target.health.clone();
            let batcher = Batcher::new(self.may_mix_locks, self.timeouts.response, health);
            let blocked_before = blocked.clone();
            let shared = Shared { attempt, open: OnceLock::new(), batcher, blocked_before };
            ConnectionHandle { shared: Arc::new(shared) }
        };
        let mut current = || opened.entry(runtime).or_insert_with(begin_opening).clone();
        match spares.get_mut(&runtime) {
            Some(spare) => spare.choose(current),
            None => current(),
        }
    }

    /// Discards a connection, so that the next call opens a new one. Calls in flight may still get their replies.
    pub(super) fn close(&self, useless: &ConnectionHandle) {
        self.table.lock().remove(useless);
    }

    /// The same for a connection that may still work. The worker keeps it as a [`Spare`].
    pub(super) fn close_silent(&self, silent: &ConnectionHandle) {
        let mut table = self.table.lock();
        if let Some(runtime) = table.remove(silent)
            && let Some(open) = silent.opened().filter(|_| self.target.is_background)
        {
            table.spares.insert(runtime, Spare::new(silent.clone(), open.connection.redis.clone()));
        }
    }

    /// Resolves, and discards the connection, when a blocked thread seems to stall an overdue call. That is the case if
    /// a thread has made no progress for an interval, and neither has the call's batching queue or, without a queue,
    /// the connection. The interval doubles after each check.
    ///
    /// A thread that merely lacks CPU time looks the same, and a resent call may overtake other calls. So the first
    /// interval is as much of the call's remaining `time` as the call can spare.
    pub(super) async fn until_stalled(
        &self,
        handle: &ConnectionHandle,
        call: Option<&Arc<Call>>,
        time: Duration,
    ) {
        let queue =
            || handle.shared.batcher.queue().filter(|_| call.is_some_and(|it| group::takes(it)));
        // A queue may be stuck while its connection still serves other calls.
        let progress = || match queue() {
            Some(queue) => (Some(queue.progress()), None),
            None => (None, handle.opened().map(|open| open.silence.lock().since)),
        };
        let silence = handle.opened().map_or(MIN_SILENCE_TIMEOUT, |open| open.silence_timeout);
        let mut interval =
            (silence / 2).max(MAX_BLOCKED_THREAD_TIMEOUT.min(time / CALL_TIMEOUT_DIVISOR));
        loop {
            let busy = busy_threads();
            let before = progress();
            tokio::time::sleep(interval).await;
            let blocked: Arc<[_]> =
                busy_threads().into_iter().filter(|it| busy.contains(it)).collect();
            let is_newly_blocked =
                blocked.iter().any(|it| !handle.shared.blocked_before.contains(it));
            if is_newly_blocked && progress() == before {
                self.table.lock().blocked = blocked;
                return self.close(handle);
            }
            interval = interval.saturating_mul(2);
        }
    }

    /// Connects, and keeps the channel open for as long as the table has the connection. The end of the runtime ends
    /// this task too, and so closes the channel. So does the resolver, if it revokes the connection's address.
    async fn connect(
        self: Arc<Self>,
        outcome: watch::Sender<Option<Result<OpenConnection, Failure>>>,
    ) {
        let opened = self.open().await;
        if let Some(slow) = &self.server.slow_handshakes
            && opened.is_err()
            && self.target.health.is_strained()
        {
            slow.extend(&Address::of(&self.server.info));
        }
        self.target.health.connecting_ended(opened.as_ref().err());
        if opened.is_ok() {
            self.table.lock().spares.remove(&runtime::Handle::current().id());
        }
        let connections = Arc::downgrade(&self);
        drop(self);
        let revoked = opened.as_ref().ok().map(|opened| opened.revoked.clone());
        outcome.send_replace(Some(opened.map(|opened| opened.connection)));
        let Some(revoked) = revoked else { return };
        tokio::select! {
            biased;
            () = outcome.closed() => return,
            () = revoked.cancelled() => drop(outcome),
        }
        if let Some(connections) = connections.upgrade() {
            connections.table.lock().remove_ended();
        }
    }

    async fn open(&self) -> Result<Connected<OpenConnection>, Failure> {
        let start = now();
        let within = self.timeouts.connect;
        let Connected { mut connection, revoked } =
            connect(&self.server, within, AsyncConnectionConfig::new()).await?;
        let connecting_took = now().since(start);
        let within = self.server.connect_timeout(within);
        let Target { topology, server, health, .. } = &self.target;
        if let Some(identity) = &self.server.identity {
            let checked = timeout(within, identity.check(&mut connection, health)).await;
            checked.map_err(|_| Failure::connecting_timed_out())??;
            health.set_foreign(false);
        }
        let speaks_resp3 = self.server.info.redis_settings().protocol().supports_resp3();
        let greeter = Arc::new(Greeter::new(self.target.clone(), speaks_resp3));
        let cork =
            (self.target.is_background && is_encrypted(&self.server.info)).then(Arc::default);
        let connection = Connection { redis: connection, greeter, cork };
        // After a refusal, as from a replica, the first call that depends on the greeting repeats it. So it does after a
        // timeout: a server that is busy with handshakes must not be asked for another one.
        if topology.masters().contains(server) {
            let within = within.max(connecting_took * GREETING_PER_CONNECT);
            match timeout(within, connection.greet()).await {
                Ok(Err(failure)) if !failure.is_refusal() => return Err(failure),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(Connected { connection: OpenConnection::new(connection, connecting_took), revoked })
    }

    /// The failure for a caller that stops waiting for its connection.
    pub(super) fn not_open_in_time(&self) -> Failure {
        not_connected_in_time(&self.server)
    }
}

impl ConnectionTable {
    fn remove_ended(&mut self) {
        let is_live = |handle: &ConnectionHandle| handle.shared.attempt.has_changed().is_ok();
        self.opened.retain(|_, handle| is_live(handle));
        self.spares.retain(|_, spare| is_live(&spare.handle));
    }

    /// Returns the connection's runtime, if the table had the connection.
    fn remove(&mut self, useless: &ConnectionHandle) -> Option<runtime::Id> {
        let is_it = |handle: &ConnectionHandle| Arc::ptr_eq(&handle.shared, &useless.shared);
        let opened = self.opened.extract_if(|_, handle| is_it(handle)).next().map(|it| it.0);
        opened.or_else(|| Some(self.spares.extract_if(|_, it| is_it(&it.handle)).next()?.0))
    }
}

impl ConnectionHandle {
    pub(super) fn id(&self) -> ConnectionId {
        ConnectionId(Arc::<Shared>::downgrade(&self.shared))
    }

    /// Waits until the connection is open.
    pub(super) async fn open(&self) -> Result<&OpenConnection, Failure> {
        let mut attempt = self.shared.attempt.clone();
        let outcome = attempt.wait_for(Option::is_some).await.ok().and_then(|done| done.clone());
        let open = outcome.unwrap_or_else(|| Err(Failure::connecting_timed_out()))?;
        Ok(self.shared.open.get_or_init(|| open))
    }

    /// The connection, if it is open already.
    pub(super) fn opened(&self) -> Option<&OpenConnection> {
        self.shared.open.get().or_else(|| {
            let open = self.shared.attempt.borrow().as_ref()?.as_ref().ok()?.clone();
            Some(self.shared.open.get_or_init(|| open))
        })
    }

    /// Whether a call still waits in this connection's queue.
    pub(super) fn has_not_sent(&self, call: &Arc<Call>) -> bool {
        self.shared.batcher.queue().is_some_and(|queue| queue.contains(call))
    }

    /// Fixes the call's position in this connection's send order.
    pub(super) fn join(&self, call: &Arc<Call>) -> SendPath {
        let connection =
            |handle: Self| async move { Some(handle.open().await.ok()?.connection.clone()) };
        self.shared.batcher.join(call, || connection(self.clone()))
    }
}

impl OpenConnection {
    fn new(connection: Connection, connecting_took: Duration) -> Self {
        let silence = Arc::new(Mutex::new(Silence::after_reply(now())));
        let silence_timeout = MIN_SILENCE_TIMEOUT.max(connecting_took * SILENCE_PER_CONNECT);
        Self { connection, silence, silence_timeout }
    }

    /// Records that a call is sent. Returns whether the connection has been idle and has not replied since.
    pub(super) fn asked(&self, at: Moment) -> bool {
        let mut silence = self.silence.lock();
        if !silence.awaits_reply {
            silence.since = at;
            silence.awaits_reply = true;
        }
        silence.was_idle |= at.since(silence.last_used) >= IDLE_TIMEOUT;
        silence.last_used = at;
        silence.was_idle
    }

    /// Records a reply, which may be an error.
    pub(super) fn replied(&self, at: Moment) {
        *self.silence.lock() = Silence::after_reply(at);
    }

    /// When the connection gave its latest reply, or was opened.
    pub(super) fn last_reply(&self) -> Moment {
        self.silence.lock().last_reply
    }

    /// Resolves if a connection that was idle still has not replied after a fraction of the call's remaining `time`.
    pub(super) async fn until_stale(&self, time: Duration, server: &ServerHealth) {
        sleep_in_steps(self.silence_timeout(server).max(time / CALL_TIMEOUT_DIVISOR)).await;
        if !self.silence.lock().was_idle {
            std::future::pending().await
        }
    }

    /// Whether to presume that the connection is dead, if a call on it has got no reply.
    pub(super) fn is_silent(&self, server: &ServerHealth) -> bool {
        now().since(self.silence.lock().since) >= self.silence_timeout(server)
    }

    fn silence_timeout(&self, server: &ServerHealth) -> Duration {
        let most = if server.is_loaded() { LOADED_SILENCE_TIMEOUT } else { Duration::ZERO };
        self.silence_timeout.max(most.min(server.recent_round_trip() * SILENCE_PER_ROUND_TRIP))
    }
}

impl Silence {
    fn after_reply(at: Moment) -> Self {
        Self { since: at, last_reply: at, awaits_reply: false, last_used: at, was_idle: false }
    }
}
