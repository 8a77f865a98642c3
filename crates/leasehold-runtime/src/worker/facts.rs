//! Reads a master's facts (I31), and tells operators what they show.
//!
//! A read is due when the session opens or reconnects, when a caller needs newer facts, and at an interval.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::master::Master;
use crate::backend::{Address, Failure, Info};
use crate::clock::{Backoff, now, sleep_until};
use crate::error::{BackendError, BackendErrorKind as Kind};
use crate::event::Event;
use crate::handle::Core;
use crate::state::{Facts, FactsSource, Standby};

const INTERVAL: Duration = Duration::from_secs(15);

/// Bounds how late a holder learns that its lock was evicted, and a queue that it need not wait for a replica.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// Lets an idle queue notice the loss of a replica in time to resume within 15 s.
const INTERVAL_WITH_REPLICAS: Duration = Duration::from_secs(3);

/// A server logs each command that it refuses, and some services raise an alert.
const INTERVAL_AFTER_REFUSAL: Duration = Duration::from_mins(5);

/// However many callers wait, a failed read is repeated no sooner.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the facts of a master for a session that is opening. If that fails, [`keep`] tries again.
pub(super) async fn read_first(core: &Core, server: &Address) {
    if !core.settings.accepts_data_loss {
        let health = core.topology.health(server);
        let master = Master { core, server, incarnation: &health.incarnation };
        let source = core.facts.add(server, health.clone());
        Reader { master, source: &source }.read().await;
    }
}

/// Runs until it is aborted, unless the session accepts the loss of data.
pub(super) async fn keep(master: Master<'_>) {
    let Master { core, server, incarnation } = master;
    if core.settings.accepts_data_loss {
        return;
    }
    let source = core.facts.add(server, core.topology.health(server));
    let reader = Reader { master, source: &source };
    let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, INTERVAL);
    let mut is_due = source.current().is_none();
    loop {
        let (came_back, changed) = (core.came_back.notified(), incarnation.changed.notified());
        let due = if std::mem::replace(&mut is_due, true) && !reader.read().await {
            sleep(MIN_RETRY_INTERVAL).await;
            now().plus(backoff.next_delay())
        } else {
            backoff.reset();
            source.current().map_or(now(), |facts| facts.asked.plus(interval(core, &facts)))
        };
        tokio::select! {
            biased;
            () = source.wanted.notified() => {}
            () = came_back => {}
            () = changed => {}
            () = sleep_until(due) => {}
        }
    }
}

fn interval(core: &Core, facts: &Facts) -> Duration {
    let standby = core.facts.has_queues().then_some(&facts.standby);
    let has_just_evicted =
        facts.last_eviction.is_some_and(|at| facts.asked < at.plus(SHORT_INTERVAL));
    if facts.refusal.is_some() {
        INTERVAL_AFTER_REFUSAL
    } else if facts.eviction.is_some()
        || has_just_evicted
        || standby.is_some_and(Standby::is_in_doubt)
    {
        SHORT_INTERVAL
    } else if standby.is_some_and(Standby::is_needed) {
        INTERVAL_WITH_REPLICAS
    } else {
        INTERVAL
    }
}

/// Reports once that the session can't check `what`.
pub(super) fn report_unchecked(
    master: Master<'_>,
    what: &'static str,
    why: &dyn std::fmt::Display,
) {
    if master.core.facts.is_first_report(what) {
        let (server, reason) = (master.server.to_string(), format!("{what}: {why}"));
        master.core.events.emit(&Event::Unchecked { server, reason });
    }
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    master: Master<'a>,
    source: &'a FactsSource,
}

impl Reader<'_> {
    /// Returns whether the master has answered.
    async fn read(self) -> bool {
        let number = self.master.core.facts.begin_read();
        let earlier = {
            let mut state = self.source.state.lock();
            state.running = Some(number);
            state.latest.clone()
        };
        let read = Box::pin(self.ask(number, earlier.as_deref())).await;
        if let Ok((facts, info)) = &read {
            self.react(facts, earlier.as_deref());
            self.report_gaps(facts, info);
        }
        let (has_answered, mut state) = (read.is_ok(), self.source.state.lock());
        match read {
            Ok((facts, _)) => (state.latest, state.failure) = (Some(Arc::new(facts)), None),
            Err(failure) => state.failure = Some((number, failure.error)),
        }
        state.running = None;
        drop(state);
        self.master.core.facts.changed.notify_waiters();
        has_answered
    }

    async fn ask(self, read: u64, earlier: Option<&Facts>) -> Result<(Facts, Info), Failure> {
        let Master { core, server, incarnation } = self.master;
        core.background.connect(server).await?; // Its greeting may show a new incarnation.
        let (asked, number) = (now(), incarnation.number());
        let reply = self.unless_refused(&[b"INFO"]).await?;
        let info = reply.as_ref().map(Info::read).unwrap_or_default();
        if info.is_replica() == Some(true) {
            // Its facts are not those of the master. The greeting lets the next connection look for that.
            drop(core.background.greet(server, core.settings.timeouts.response).await);
            if core.topology.is_cluster() {
                core.topology.doubt();
            }
            return Err(Failure::at_replica());
        }
        let mut facts = Facts::new(&info, (read, asked), number, earlier);
        facts.refusal = reply.err();
        let is_forbidden = facts.wait_refusal() == Some(Kind::NoPermission)
            && facts
                .wait_trial
                .as_ref()
                .is_some_and(|it| !it.0.plus(INTERVAL_AFTER_REFUSAL).passed());
        if core.facts.has_queues() && facts.standby.is_needed() && !is_forbidden {
            let refusal = self.unless_refused(&[b"WAIT", b"0", b"1"]).await?.err();
            let is_missing =
                |it: &BackendError| matches!(it.kind(), Kind::NoPermission | Kind::Unsupported);
            facts.wait_trial = Some((asked, refusal.filter(is_missing)));
        }
        Ok((facts, info))
    }

    /// The inner error is the server's refusal of this command.
    async fn unless_refused(
        self,
        words: &[&[u8]],
    ) -> Result<Result<leasehold_lua::Reply, BackendError>, Failure> {
        match self.master.core.background.command(self.master.server, words).await {
            Err(it) if it.is_transient() || matches!(it.error.kind(), Kind::Auth | Kind::Tls) => {
                Err(it)
            }
            reply => Ok(reply.map_err(|refusal| refusal.error)),
        }
    }

    fn react(self, facts: &Facts, earlier: Option<&Facts>) {
        let Master { core, server, .. } = self.master;
        if facts.eviction.is_some() || facts.last_eviction.is_some() {
            core.facts.note_may_evict();
        }
        if !core.has_quarantine() && self.is_time_to_check_holds(facts) {
            core.schedule.make_all_due(); // A renewal reports a hold that is gone.
        }
        let could_evict = earlier.is_some_and(|it| it.eviction.is_some());
        if let Some(eviction) = facts.eviction.as_ref().filter(|_| !could_evict) {
            let (server, policy) = (server.to_string(), eviction.policy.clone());
            core.events.emit(&Event::CanEvict { server, policy });
        }
        let waits = core.facts.has_queues() && facts.awaits_replica();
        let mut state = self.source.state.lock();
        let has_changed = state.reported_waiting == Some(!waits);
        state.reported_waiting = state.reported_waiting.or(waits.then_some(true)).map(|_| waits);
        drop(state);
        if has_changed {
            let server = server.to_string();
            core.events.emit(&match waits {
                true => Event::ReplicationRestored { server },
                false => Event::ReplicationDegraded { server },
            });
        }
    }

    /// After an eviction, but at most once in a short interval: each refused push causes a read.
    fn is_time_to_check_holds(self, facts: &Facts) -> bool {
        let mut state = self.source.state.lock();
        let (eviction, not_before) = state.checked_holds.unwrap_or((None, facts.asked));
        let is_time = facts.last_eviction != eviction && facts.asked >= not_before;
        if is_time {
            state.checked_holds = Some((facts.last_eviction, facts.asked.plus(SHORT_INTERVAL)));
        }
        is_time
    }

    fn report_gaps(self, facts: &Facts, info: &Info) {
        const HIDDEN: &str = "INFO does not say";
        let report = |what, why: &dyn std::fmt::Display| report_unchecked(self.master, what, why);
        if let Some(refusal) = &facts.refusal {
            return report("whether it can lose locks or jobs, which needs INFO (+info)", refusal);
        }
        if !info.shows_eviction() {
            report("whether it evicts keys", &HIDDEN);
        }
        if !self.master.core.facts.has_queues() {
            return;
        }
        if facts.has_log.is_none() {
            report("whether jobs survive a restart", &HIDDEN);
        }
        if info.connected_replicas().is_none() {
            report("whether it has replicas", &HIDDEN);
        }
        if let Some((_, Some(refusal))) = &facts.wait_trial {
            report("whether its replicas have a job, which needs WAIT (+wait)", refusal);
        }
    }
}
