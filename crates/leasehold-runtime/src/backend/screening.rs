//! Decides which calls a connection may carry. Every script passes through here.
//!
//! A replica gets only scripts that read (I1). It usually refuses the others itself, but with `replica-read-only no` it would
//! grant a lock that its master grants too. So the session refuses in its place, with the same error, after which `node` tries
//! a new connection. The connection itself is not refused, because a session must open during a failover, and operators read
//! from replicas.
//!
//! A master in its grace gets no call that could grant a lock (I30).

use std::borrow::Cow;
use std::sync::Arc;

use leasehold_lua::grace::{Effect, without_grants};
use leasehold_lua::{Call, Reply};
use redis::Value;
use redis::aio::MultiplexedConnection;

use super::cork::{Cork, Unanswered};
use super::failure::Failure;
use super::greeting::Greeter;
use super::incarnation::{Incarnation, Phase};
use super::script::{self, Step};

/// A connection for calls, and what its greeting has shown. Clones share everything.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) redis: MultiplexedConnection,
    pub(super) greeter: Arc<Greeter>,
    /// Only the worker's connections with TLS have one.
    pub(super) cork: Option<Arc<Cork>>,
}

impl Connection {
    /// Whether any call may be sent as it is.
    fn is_clear(&self) -> bool {
        self.incarnation().is_clear(self.greeter.number())
    }

    /// Comes before the screening, whose result could be outdated afterwards.
    async fn pass_cork(&self) -> Option<Unanswered<'_>> {
        Some(self.cork.as_ref()?.pass(&self.greeter.target.health).await)
    }

    pub(super) async fn greet(&self) -> Result<(), Failure> {
        Box::pin(self.greeter.greet(&mut self.redis.clone())).await
    }

    /// See [`script::run`].
    pub(super) async fn run(&self, call: &Call, asking: bool) -> Result<Reply, Failure> {
        let _unanswered = self.pass_cork().await;
        let call = match self.is_clear() {
            true => Cow::Borrowed(call),
            false => Box::pin(self.screen(&[call])).await.remove(0)?,
        };
        script::run(&mut self.redis.clone(), &call, asking).await
    }

    /// See [`script::run_all`].
    pub(super) async fn run_all(&self, calls: &[Call]) -> Vec<Result<Value, Failure>> {
        let _unanswered = self.pass_cork().await;
        let redis = &mut self.redis.clone();
        if self.is_clear() {
            return script::run_all(redis, calls).await;
        }
        let screened = Box::pin(self.screen(&Vec::from_iter(calls))).await;
        let passed: Vec<_> = screened.iter().flatten().map(|call| Call::clone(call)).collect();
        let results = match passed.is_empty() {
            true => Vec::new(),
            false => Box::pin(script::run_all(redis, &passed)).await,
        };
        let mut results = results.into_iter();
        screened
            .into_iter()
            .map(|call| call.and_then(|_| results.next().unwrap_or(Ok(Value::Nil))))
            .collect()
    }

    /// See [`script::run_in_order`].
    pub(super) async fn run_in_order(&self, steps: &[Step]) -> Result<Vec<Reply>, Failure> {
        self.screen_steps(steps).await?;
        script::run_in_order(&mut self.redis.clone(), steps).await
    }

    /// See [`script::run_once`].
    pub(super) async fn run_once(&self, steps: &[Step]) -> Vec<Result<Reply, Failure>> {
        match self.screen_steps(steps).await {
            Ok(()) => script::run_once(&mut self.redis.clone(), steps).await,
            Err(failure) => vec![Err(failure); steps.len()],
        }
    }

    /// Fails unless all steps may be sent as they are.
    async fn screen_steps(&self, steps: &[Step]) -> Result<(), Failure> {
        if self.is_clear() {
            return Ok(());
        }
        let calls = Vec::from_iter(steps.iter().filter_map(Step::call));
        Box::pin(self.screen(&calls)).await.into_iter().try_for_each(|call| match call? {
            Cow::Borrowed(_) => Ok(()),
            Cow::Owned(_) => Err(Failure::in_grace()),
        })
    }

    /// Returns what to send for each of these calls, or why it must not be sent. Greets first if that depends on it.
    async fn screen<'a>(&self, calls: &[&'a Call]) -> Vec<Result<Cow<'a, Call>, Failure>> {
        let only_reads = calls.iter().all(|call| Effect::of(call.script) == Effect::Reads);
        let is_unknown = self.greeter.number() == 0 || self.incarnation().is_stale();
        let greeted = match is_unknown && !only_reads {
            true => Box::pin(self.greeter.greet_once(&mut self.redis.clone())).await,
            false => self.greeter.check_current(),
        };
        // A node without slots has no grace. It redirects the call, unless it is importing the call's slot.
        let has_grace = self.greeter.number() > 0 && !self.is_clear();
        let phase = if has_grace { self.incarnation().phase() } else { Phase::Open };
        let screen = |call: &&'a Call| match (Effect::of(call.script), &greeted) {
            (_, Err(failure)) => Err(failure.clone()),
            (effect, Ok(())) if phase.holds_back(effect) => Err(Failure::in_grace()),
            (Effect::Serves, Ok(())) if phase != Phase::Open => {
                Ok(Cow::Owned(without_grants(call)))
            }
            (_, Ok(())) => Ok(Cow::Borrowed(*call)),
        };
        calls.iter().map(screen).collect()
    }

    fn incarnation(&self) -> &Incarnation {
        &self.greeter.target.health.incarnation
    }
}
