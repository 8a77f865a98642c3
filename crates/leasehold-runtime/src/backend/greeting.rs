//! The *greeting*: finds out whether a connection leads to a master (I1), and to which incarnation (I30).
//!
//! One script does both with `INFO`. For a user who may not run that, `HELLO` shows the role, and an incarnation gets a
//! random id with a *witness*: a script that contains the id. Only the process that has run a script knows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_lua::Reply;
use leasehold_lua::grace::{Greeted, NeedsWitness};
use redis::aio::MultiplexedConnection;

use super::address::Address;
use super::failure::Failure;
use super::health::ServerHealth;
use super::incarnation::Contact;
use super::script::{self, plain};
use super::shards::Shard;
use super::slots::{CLUSTER_SLOTS, field, read_map};
use super::topology::Topology;
use crate::clock::{Moment, now};
use crate::error::BackendErrorKind as Kind;
use crate::random::new_id;
use crate::sync::Mutex;

/// The number of a connection to a master whose grace the session doesn't observe.
const WITHOUT_GRACE: u64 = u64::MAX;

/// The server that connections are meant to reach.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) topology: Arc<Topology>,
    pub(super) server: Address,
    pub(super) health: Arc<ServerHealth>,
    /// `false` for connections that only examine a server. The session must not follow them to another master.
    pub(super) observes_grace: bool,
    /// The connections carry the worker's calls.
    pub(super) is_background: bool,
}

/// Greets over one connection.
pub(super) struct Greeter {
    pub(super) target: Target,
    speaks_resp3: bool,
    /// See `incarnation`. It is 0 unless the latest greeting has found a master.
    number: AtomicU64,
    /// The candidates for the server's shard, and when they were found.
    shards: Mutex<Option<(Moment, Vec<Arc<Shard>>)>>,
    /// The outcome of the latest greeting that calls have shared, and how many there were.
    shared: tokio::sync::Mutex<Result<(), Failure>>,
    shared_count: AtomicU64,
}

impl Greeter {
    pub(super) fn new(target: Target, speaks_resp3: bool) -> Self {
        Self {
            target,
            speaks_resp3,
            number: AtomicU64::new(0),
            shards: Mutex::default(),
            shared: tokio::sync::Mutex::new(Ok(())),
            shared_count: AtomicU64::new(0),
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.number.load(Ordering::Acquire)
    }

    /// The number, if a greeting has identified the incarnation.
    pub(super) fn incarnation(&self) -> Option<u64> {
        Some(self.number()).filter(|it| (1..WITHOUT_GRACE).contains(it))
    }

    /// Fails if the connection leads to a former incarnation.
    pub(super) fn check_current(&self) -> Result<(), Failure> {
        let is_outdated = self.target.health.incarnation.is_outdated(self.number());
        if is_outdated { Err(Failure::outdated()) } else { Ok(()) }
    }

    /// Takes one round trip, one more in a cluster, and three more without `INFO`. A repetition takes one. The number stays
    /// 0 at a node of a cluster that has no slot.
    pub(super) async fn greet(&self, redis: &mut MultiplexedConnection) -> Result<(), Failure> {
        self.check_current()?;
        let Target { topology, health, observes_grace, .. } = &self.target;
        let mut found = Ok(WITHOUT_GRACE);
        if *observes_grace && topology.shards.have_grace() {
            found = self.find_incarnation(redis).await;
        }
        if let Some(failure) = found.as_ref().err().filter(|it| self.rules_out_grace(it)) {
            let is_lasting = failure.error.code() != "ASK";
            health.incarnation.give_up(&topology.shards, is_lasting.then(|| failure.error.clone()));
            found = Ok(WITHOUT_GRACE);
        }
        if matches!(found, Ok(WITHOUT_GRACE)) {
            found = self.check_role(redis).await.and(found);
        }
        // The calls that wait for this greeting have not been sent.
        let number = found.map_err(|failure| {
            if failure.error.kind() == Kind::ReadOnly && self.number.swap(0, Ordering::AcqRel) > 0 {
                health.incarnation.depose(&topology.shards);
            }
            Failure { may_have_run: false, ..failure }
        })?;
        self.number.store(number, Ordering::Release);
        Ok(())
    }

    /// Greets, or shares a greeting that is under way. Thousands of calls may need one at the same moment.
    pub(super) async fn greet_once(
        &self,
        redis: &mut MultiplexedConnection,
    ) -> Result<(), Failure> {
        let count = self.shared_count.load(Ordering::Acquire);
        let mut outcome = self.shared.lock().await;
        if self.shared_count.load(Ordering::Acquire) == count {
            *outcome = self.greet(redis).await;
            self.shared_count.fetch_add(1, Ordering::AcqRel);
        }
        outcome.clone()
    }

    /// Whether a greeting has failed for a reason that need not affect locks, such as a permission for their keys alone.
    fn rules_out_grace(&self, failure: &Failure) -> bool {
        let kind = failure.error.kind();
        if failure.redirect().is_some() {
            return self.target.topology.is_one_server() || failure.error.code() == "ASK";
        }
        matches!(kind, Kind::NoPermission | Kind::Unsupported | Kind::WrongType)
            || (kind == Kind::Server && !failure.is_transient() && !failure.is_before_any_write())
    }

    async fn find_incarnation(&self, redis: &mut MultiplexedConnection) -> Result<u64, Failure> {
        let (since, shards) = self.find_shards(redis).await?;
        let mut found = Ok(0);
        for shard in &shards {
            found = self.ask(redis, shard).await;
            if !found.as_ref().is_err_and(|failure| failure.error.code() == "ASK") {
                break;
            }
        }
        if matches!(found, Ok(1..)) {
            *self.shards.lock() = Some((since, shards));
        }
        found
    }

    /// A node of a cluster is asked for its slots, because all sessions have to choose the same marker.
    async fn find_shards(
        &self,
        redis: &mut MultiplexedConnection,
    ) -> Result<(Moment, Vec<Arc<Shard>>), Failure> {
        let Target { topology, server, .. } = &self.target;
        let known = self.shards.lock().take();
        if let Some(known) = known.filter(|(since, _)| topology.is_unchanged_since(*since)) {
            return Ok(known);
        }
        let (asked, mut slots) = (now(), None);
        if topology.is_cluster() {
            let map = script::send(redis, plain(&CLUSTER_SLOTS), false).await?;
            slots = Some(topology.slots_of(server, read_map(&map, server).unwrap_or_default()));
        }
        Ok((
            asked,
            topology.shards.with_slots(slots.as_deref()).into_iter().map(Arc::new).collect(),
        ))
    }

    async fn ask(
        &self,
        redis: &mut MultiplexedConnection,
        shard: &Arc<Shard>,
    ) -> Result<u64, Failure> {
        let Target { topology, server, health, .. } = &self.target;
        let mut greeting = health.incarnation.greeting(&topology.shards, shard, self.number());
        loop {
            let sent = now();
            let reply = script::run(redis, &greeting.call(&shard.marker), false).await?;
            match Greeted::decode(&reply).map_err(Failure::unreadable)? {
                Ok(reply) => {
                    let (server, shard) = (server.clone(), shard.clone());
                    let contact = Contact { server, shard, sent, answered: now() };
                    let former = health.incarnation.number();
                    let number =
                        health.incarnation.record(&topology.shards, contact, &greeting, reply);
                    if former > 0 && number > Some(former) {
                        health.forget_distance();
                    }
                    return number.ok_or_else(Failure::outdated);
                }
                Err(NeedsWitness { stored, candidate }) if greeting.witnesses[0].is_empty() => {
                    self.check_role(redis).await?;
                    greeting.witnesses = [witness(redis, &shard.marker, candidate).await?, stored];
                }
                Err(_) => return Err(Failure::unsupported("it accepts no witness")),
            }
        }
    }

    /// Fails at a replica. Unlike `ROLE` and `INFO`, `HELLO` needs no permission. A replica in a cluster doesn't count: it
    /// redirects every call, which tells the caller more.
    async fn check_role(&self, redis: &mut MultiplexedConnection) -> Result<(), Failure> {
        if !self.speaks_resp3 || self.target.topology.is_cluster() {
            return Ok(());
        }
        let facts = match script::send(redis, plain(&[b"HELLO", b"3"]), false).await {
            // A proxy may accept `HELLO` only as the first command.
            Err(failure) if failure.is_refusal() && !failure.is_transient() => return Ok(()),
            facts => facts?,
        };
        let says = |name, value: &str| field(&facts, name) == Some(&Reply::Bytes(value.into()));
        if (says("role", "replica") || says("role", "slave")) && !says("mode", "cluster") {
            return Err(Failure::at_replica());
        }
        Ok(())
    }
}

/// Returns the `candidate` if this process knows its script, or else a new witness.
async fn witness(
    redis: &mut MultiplexedConnection,
    marker: &[u8],
    candidate: Vec<u8>,
) -> Result<Vec<u8>, Failure> {
    let source = |id: &[u8]| format!("return 1 -- {}", id.escape_ascii());
    if !candidate.is_empty() {
        let script = redis::Script::new(&source(&candidate));
        let run = plain(&[b"EVALSHA", script.get_hash().as_bytes(), b"1", marker]);
        match script::send(redis, run, false).await {
            Err(failure) if failure.is_unknown_script() => {}
            reply => return reply.map(|_| candidate),
        }
    }
    let id = new_id().into_bytes();
    script::send(redis, plain(&[b"EVAL", source(&id).as_bytes(), b"1", marker]), false).await?;
    Ok(id)
}
