//! Sends each call to the server that has its key.
//!
//! The router asks the [`Topology`] for the master of the call's first key, and passes the call to that server's
//! [`Node`]. It follows `MOVED` and `ASK`, falls back to RESP2 if necessary, and reports failures to the topology. It
//! resends a script call only if the call has certainly not run. All other retries are up to the caller.
//!
//! The cluster and Sentinel clients of redis-rs do not fit. The cluster client resends a call after a lost reply, so
//! "not held" may be the reply to a duplicate of a successful release (I7). With retries turned off, it does not follow
//! migrating slots. The Sentinel client cannot use the certificates of a client that the user has built.

mod commands;
mod lookup;
mod successor;
mod vote;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use leasehold_lua::grace::Effect;
use leasehold_lua::{Call, Reply, fair};
use rustc_hash::FxHashMap;
use tokio::sync::OwnedSemaphorePermit;

use super::address::Address;
use super::connect::Timeouts;
use super::connection_id::ConnectionId;
use super::failure::{Failure, Redirect};
use super::greeting::Target;
use super::node::Node;
use super::script::Step;
use super::slow_handshakes::EXTENDED_TIMEOUT;
use super::topology::Topology;
use crate::clock::{Moment, now};
use crate::error::Cause;
use crate::sync::Mutex;

/// A call that is redirected more often than this is going in circles.
const MAX_REDIRECTS: usize = 4;

/// No backlog keeps one attempt waiting for more response timeouts. A lease counts from when its call was sent (I2).
const MAX_RESPONSE_TIMEOUTS: u32 = 4;

/// The servers of a session, with connections of its own to each. Clones share them.
#[derive(Clone)]
pub(crate) struct Router {
    topology: Arc<Topology>,
    timeouts: Timeouts,
    nodes: Arc<Mutex<Nodes>>,
    observes_grace: bool,
    is_background: bool,
}

/// Each server's node, and whether that node may combine the calls of different locks in one script.
type Nodes = FxHashMap<Address, (Arc<Node>, bool)>;

impl Router {
    pub(crate) fn new(topology: &Arc<Topology>, timeouts: Timeouts) -> Self {
        Self {
            topology: topology.clone(),
            timeouts,
            nodes: Arc::default(),
            observes_grace: true,
            is_background: false,
        }
    }

    /// For connections that only examine a server. If they reach another master, the session must not follow them.
    pub(crate) fn without_grace(self) -> Self {
        Self { observes_grace: false, ..self }
    }

    /// For the worker's calls (`cork.rs`, `spare.rs`).
    pub(crate) fn in_background(self) -> Self {
        Self { is_background: true, ..self }
    }

    /// Connects to a server, if there is no connection yet. Tries again after a timeout, which one lost packet can cause.
    pub(crate) async fn connect(&self, server: &Address) -> Result<(), Failure> {
        let connect = || self.at(server, |node| async move { node.connect().await });
        match connect().await {
            Err(failure) if failure.has_timed_out() => connect().await,
            outcome => outcome,
        }
    }

    /// Sends a call once, to the master of its first key. Takes one round trip, or two if the server has forgotten the
    /// script or no longer has the key.
    ///
    /// The future is boxed, because otherwise those of all callers become large and slow to compile.
    pub(crate) fn call(
        &self,
        call: &Call,
        within: Duration,
    ) -> BoxFuture<'_, Result<Reply, Failure>> {
        let call = Arc::new(call.clone());
        let at = now();
        Box::pin(async move {
            let until = at.plus(within.min(self.timeouts.response));
            if !self.topology.shards.may_hold_back(at) {
                return self.call_until(&call, at, until, until).await;
            }
            Box::pin(self.hold_back(&call, until)).await?;
            Box::pin(self.call_until(&call, now(), until, until)).await
        })
    }

    /// Waits until the grace of the call's master lets it pass, and fails at `until`.
    pub(crate) async fn hold_back(&self, call: &Call, until: Moment) -> Result<(), Failure> {
        let health = self.topology.health(&self.topology.master_of(key_of(call)));
        health.incarnation.hold_back(Effect::of(call.script), until).await
    }

    /// Whether the connection to a server is open. Begins to open one if there is none.
    pub(crate) fn is_connected(&self, server: &Address) -> bool {
        self.node(server).is_ok_and(|node| node.is_connected())
    }

    /// Like [`call`](Self::call), but without boxing or cloning, for the hot path. `at` is the current time. In a grace, the
    /// call fails instead of waiting. Behind a backlog on its connection, it may wait until `latest`.
    pub(crate) async fn call_until(
        &self,
        call: &Arc<Call>,
        mut at: Moment,
        until: Moment,
        latest: Moment,
    ) -> Result<Reply, Failure> {
        let end = until.min(at.plus(self.timeouts.response));
        let latest = latest.min(at.plus(self.timeouts.response * MAX_RESPONSE_TIMEOUTS));
        let key = key_of(call);
        if !self.topology.opening.is_open() {
            Box::pin(self.until_open(key, at, end)).await?;
            at = now();
        }
        let mut server = self.topology.master_of(key);
        let mut asking = false;
        // A master that may be outdated still gets the call, while the session's background thread looks up the
        // masters. Otherwise unresponsive sentinels would use up the time of calls to a healthy master.
        if server.is_unknown() {
            server = Box::pin(self.topology.await_master_of(key, end)).await?;
            at = now();
        }
        let mut redirects = 0;
        loop {
            let adapted = self.for_new_master(call, &server, at);
            let call = adapted.as_ref().unwrap_or(call);
            let failure = match self.node(&server)?.call(call, at..end, latest, asking).await {
                Ok(reply) => return Ok(reply),
                Err(failure) if self.cannot_follow(&failure) => {
                    return Err(failure.not_followed());
                }
                Err(failure) => failure,
            };
            // A server that redirects a call has not run it, so it does not run twice.
            if !self.falls_back_to_resp2(&failure, &server) {
                let slot = self.topology.slot_of(key);
                (server, asking) = match self.topology.learn_from(&failure, &server, slot) {
                    Some(Redirect::Moved(to)) => (to, false),
                    Some(Redirect::Ask(to)) => (to, true),
                    None => return Err(self.note_disagreement(&server, failure)),
                };
            }
            if redirects == MAX_REDIRECTS {
                return Err(failure);
            }
            redirects += 1;
            at = now();
        }
    }

    /// The call to send instead, if it is for a fair lock whose slot has [just moved](super::moved_slots).
    fn for_new_master(&self, call: &Call, server: &Address, at: Moment) -> Option<Arc<Call>> {
        let moved = &self.topology.moved_slots;
        if !moved.is_active(at) {
            return None;
        }
        let adapted = fair::for_new_master(call)?;
        moved.covers(self.topology.slot_of(key_of(call)), server, at).then(|| Arc::new(adapted))
    }

    /// Holds a call back while the session is not open. In the master's health, the wait counts as an unanswered call.
    pub(crate) async fn until_open(
        &self,
        key: &[u8],
        asked: Moment,
        until: Moment,
    ) -> Result<(), Failure> {
        let health = self.topology.health(&self.topology.master_of(key));
        health.asked(asked);
        let opened =
            self.topology.opening.check(until.min(asked.plus(self.timeouts.response))).await;
        if let Err(failure) = &opened {
            health.ended(asked, now(), Some(failure));
        }
        opened
    }

    /// Sends a call once to this server, and follows no redirect.
    pub(crate) async fn call_at(&self, server: &Address, call: &Call) -> Result<Reply, Failure> {
        let call = &Arc::new(call.clone());
        let within = self.timeouts.response;
        let send = |node: Arc<Node>| async move {
            node.call(call, now()..now().plus(within), Moment::FIRST, false).await
        };
        Box::pin(self.at(server, send)).await.map_err(|failure| {
            if self.cannot_follow(&failure) { failure.not_followed() } else { failure }
        })
    }

    /// Sends a call once to a server that is importing its slot.
    pub(crate) async fn call_asking(
        &self,
        server: &Address,
        call: &Call,
    ) -> Result<Reply, Failure> {
        let call = &Arc::new(call.clone());
        let within = self.timeouts.response;
        let send = |node: Arc<Node>| async move {
            node.call(call, now()..now().plus(within), Moment::FIRST, true).await
        };
        self.at(server, send).await
    }

    fn note_disagreement(&self, master: &Address, failure: Failure) -> Failure {
        Failure { error: self.topology.note_disagreement(master, failure.error), ..failure }
    }

    fn cannot_follow(&self, failure: &Failure) -> bool {
        failure.redirect().is_some() && self.topology.is_one_server()
    }

    /// Waits until another renewal may be sent to the server of this key.
    pub(crate) async fn renewal_permit(&self, key: &[u8]) -> Option<OwnedSemaphorePermit> {
        let node = self.node(&self.topology.master_of(key)).ok()?;
        node.renewals.clone().acquire_owned().await.ok()
    }

    /// Whether TLS handshakes with this master get enough time to outlast [a storm](super::slow_handshakes).
    pub(crate) fn awaits_slow_handshakes(&self, server: &Address) -> bool {
        let endpoint =
            self.topology.connection_info(server).filter(|it| it.slow_handshakes.is_some());
        endpoint.is_some_and(|it| it.connect_timeout(self.timeouts.connect) >= EXTENDED_TIMEOUT)
    }

    /// The same for any server that this router has begun to connect to.
    pub(crate) fn awaits_any_slow_handshake(&self) -> bool {
        let servers = Vec::from_iter(self.nodes.lock().keys().cloned());
        servers.iter().any(|server| self.awaits_slow_handshakes(server))
    }

    /// Sends calls to a server, and waits there until `replicas` replicas have their effects, or `wait_ms` are over.
    /// Returns the reply to each call, and how many replicas have all of them. Takes two round trips.
    ///
    /// `WAIT` blocks the connection, so nothing else may use this router. Calls are not redirected: they fail until
    /// their slot has moved.
    pub(crate) async fn send_then_wait(
        &self,
        server: &Address,
        calls: &[Call],
        replicas: u32,
        wait_ms: u64,
    ) -> Result<(Vec<Result<Reply, Failure>>, u64), Failure> {
        let send =
            |node: Arc<Node>| async move { node.send_then_wait(calls, replicas, wait_ms).await };
        let outcome = self.at(server, send).await;
        if let Err(failure) = &outcome {
            self.topology.learn_from(failure, server, 0);
        }
        let (replies, have) = outcome?;
        for (call, reply) in calls.iter().zip(&replies) {
            if let Err(failure) = reply {
                self.topology.learn_from(failure, server, self.topology.slot_of(key_of(call)));
            }
        }
        Ok((replies, have))
    }

    /// Sends steps to the only master, over one connection. See [`Node::pipeline_or_fail`].
    pub(crate) async fn pipeline_or_fail(
        &self,
        steps: &[Step],
        within: Duration,
    ) -> Result<Vec<Reply>, Failure> {
        let server = self.topology.master_of(b"");
        let send = |node: Arc<Node>| async move { node.pipeline_or_fail(steps, within).await };
        let outcome = Box::pin(self.at(&server, send)).await;
        if let Err(failure) = &outcome {
            self.topology.learn_from(failure, &server, 0);
        }
        outcome
    }

    /// Sends steps once to this server, and returns the result of each. It learns from redirects, but follows none.
    pub(crate) async fn pipeline_once(
        &self,
        server: &Address,
        steps: &[Step],
    ) -> Vec<Result<Reply, Failure>> {
        let send = |node: Arc<Node>| async move { node.pipeline_once(steps).await };
        let outcome = Box::pin(self.at(server, send)).await;
        let mut results = outcome.unwrap_or_else(|failure| vec![Err(failure); steps.len()]);
        for (step, result) in steps.iter().zip(&mut results) {
            let (Step::Script(call) | Step::Source(call), Err(failure)) = (step, result) else {
                continue;
            };
            self.topology.learn_from(failure, server, self.topology.slot_of(key_of(call)));
            *failure = match self.cannot_follow(failure) {
                true => failure.clone().not_followed(),
                false => self.note_disagreement(server, failure.clone()),
            };
        }
        results
    }

    /// Waits until the session is open and knows the master of this key.
    pub(crate) async fn await_master_of(
        &self,
        key: &[u8],
        until: Moment,
    ) -> Result<Address, Failure> {
        if !self.topology.opening.is_open() {
            Box::pin(self.until_open(key, now(), until)).await?;
        }
        match self.topology.master_of(key) {
            server if server.is_unknown() => {
                Box::pin(self.topology.await_master_of(key, until)).await
            }
            server => Ok(server),
        }
    }

    /// The connection that the next call for this key will use, which this may open; `None` until the session is open.
    pub(crate) fn connection_for(&self, key: &[u8]) -> Option<ConnectionId> {
        let server = self.topology.opening.is_open().then(|| self.topology.master_of(key))?;
        Some(self.node(&server).ok()?.connection())
    }

    /// Forgets the connections to a server. The next call opens a new one.
    pub(crate) fn disconnect(&self, server: &Address) {
        self.nodes.lock().remove(server);
    }

    /// Forgets all connections.
    pub(crate) fn disconnect_all(&self) {
        self.nodes.lock().clear();
    }

    /// Forgets all connections, except those to sentinels.
    pub(crate) fn disconnect_masters(&self) {
        self.nodes.lock().retain(|server, _| self.topology.is_sentinel(server));
    }

    /// Runs `send` on the server's node, and retries once with RESP2 if the server refuses RESP3.
    async fn at<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        server: &Address,
        send: impl Fn(Arc<Node>) -> F,
    ) -> Result<T, Failure> {
        let mut is_first = true;
        loop {
            let failure = match send(self.node(server)?).await {
                Ok(reply) => return Ok(reply),
                Err(failure) => failure,
            };
            if !self.falls_back_to_resp2(&failure, server) || !std::mem::take(&mut is_first) {
                return Err(failure);
            }
        }
    }

    /// Records which feature a failure shows the server to lack. Returns `true` if the server has refused RESP3: then
    /// the call was not sent, and the next attempt uses RESP2.
    fn falls_back_to_resp2(&self, failure: &Failure, server: &Address) -> bool {
        self.topology.abilities.learn_from(failure, server, self.topology.is_sentinel(server));
        let lacks_resp3 = failure.cause == Cause::NoResp3;
        if lacks_resp3 {
            self.disconnect(server);
        }
        lacks_resp3
    }

    fn target(&self, server: &Address) -> Target {
        let (topology, observes_grace) = (self.topology.clone(), self.observes_grace);
        Target {
            health: topology.health(server),
            topology,
            server: server.clone(),
            observes_grace,
            is_background: self.is_background,
        }
    }

    fn node(&self, server: &Address) -> Result<Arc<Node>, Failure> {
        let may_mix = self.topology.mixes_keys();
        let mut nodes = self.nodes.lock();
        // Replace a node that combines different locks once the session has learned that this is unsafe.
        if let Some((node, _)) = nodes.get(server).filter(|(_, mixes)| may_mix || !mixes) {
            return Ok(node.clone());
        }
        let info = self.topology.connection_info(server).ok_or_else(unknown_master)?;
        // Close the connections to servers that are no longer masters or sentinels. A session that is not open may know no
        // master yet, and needs its slow handshakes for the next attempt.
        let masters = self.topology.masters();
        nodes.retain(|server, _| {
            masters.contains(server)
                || self.topology.is_sentinel(server)
                || (!self.topology.opening.is_open() && self.awaits_slow_handshakes(server))
        });
        let node = Arc::new(Node::new(info, self.target(server), self.timeouts, may_mix));
        nodes.insert(server.clone(), (node.clone(), may_mix));
        Ok(node)
    }
}

/// Runs `send`, and retries once if it needs a new connection. Servers close idle connections, and only the next
/// command notices.
pub(crate) async fn twice<T, F: Future<Output = Result<T, Failure>>>(
    send: impl Fn() -> F,
) -> Result<T, Failure> {
    match Box::pin(send()).await {
        Err(failure) if failure.needs_new_connection() => Box::pin(send()).await,
        reply => reply,
    }
}

/// The key that decides which server gets a call.
pub(crate) fn key_of(call: &Call) -> &[u8] {
    call.keys.iter().next().unwrap_or_default()
}

fn unknown_master() -> Failure {
    Failure::no_master("no master is known for the key")
}
