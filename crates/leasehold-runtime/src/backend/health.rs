//! Passive health tracking: whether a server replies to this session's calls, on any of its connections.
//!
//! A timeout alone does not distinguish an outage from overload. So calls record their start and their outcome here.
//! Two signals show an outage:
//!
//! - [`silence`](ServerHealth::silence): how long the server has owed a reply without giving any,
//! - [`refuses`](ServerHealth::refuses): whether there is direct evidence of an outage.
//!
//! Four judge the latency:
//!
//! - [`is_near`](ServerHealth::is_near): whether few calls in flight are enough to keep the server busy,
//! - [`recent_round_trip`](ServerHealth::recent_round_trip): how long a call would take now,
//! - [`admit_routine_check`](ServerHealth::admit_routine_check): whether checks queue, so that most of them give way,
//! - [`pace`](ServerHealth::pace): whether all calls queue, so that new work gives way too.
//!
//! Only scripts count, because a server that is out of service still answers some plain commands.
//!
//! The reply to any script ends the silence, unless it says `LOADING`, `CLUSTERDOWN` or `MASTERDOWN`. The silence decides
//! whether an acquire without a reply has merely timed out (`ops/timeout_error.rs`), whether a request may go on without its
//! lock (`engine/fail_open.rs`), and whether a master counts as down (`worker/health_check.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime;

use super::address::Address;
use super::backlog::BacklogDetector;
use super::failure::Failure;
use super::incarnation::Incarnation;
use super::restart::RestartWindow;
use super::saturation::{DelayCause, MAX_RELIEVED_DELAY, Pace, SaturationDetector};
use crate::clock::{AtomicDuration, AtomicMoment, Moment, jittered, now, sleep_until};
use crate::error::BackendError;
use crate::sync::Mutex;

/// After a call has taken longer than this, the server counts as behind for this long.
pub(crate) const MAX_HEALTHY_LATENCY: Duration = Duration::from_millis(250);

/// A server is near if its present incarnation has ever answered this fast.
const MAX_NEARBY_LATENCY: Duration = Duration::from_millis(10);

/// How long one slow reply of a saturated server counts, if no other follows.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// How often a pause looks whether it is still needed.
const PAUSE_STEP: Duration = Duration::from_millis(100);

/// The outcomes of recent calls to one server. Every call updates them, so only a failure or a check takes a lock.
pub(crate) struct ServerHealth {
    pub(crate) incarnation: Incarnation,
    pub(super) restart: RestartWindow,
    /// The number of an incarnation, and the batched scripts that have run there.
    pub(super) scripts: Mutex<(u64, Vec<&'static str>)>,
    /// When the server last ran a call, or refused it for a reason that is no outage.
    answered: AtomicMoment,
    /// When the server last ran a call successfully.
    served: AtomicMoment,
    /// The [recent round trip](Self::recent_round_trip), and when it is no longer recent.
    round_trip: AtomicDuration,
    round_trip_expires: AtomicMoment,
    /// The server's latest slot map belonged to another cluster.
    is_foreign: AtomicBool,
    /// When the oldest call known to be unanswered was sent, or [`Moment::NEVER`]. Every answer resets this.
    asked: AtomicMoment,
    /// Since its last answer, the server has refused a connection or reported that it is out of service.
    refuses: AtomicBool,
    is_near: AtomicBool,
    saturation: SaturationDetector,
    /// Until when a check [has shown a saturation](Self::is_too_busy_for_checks).
    checks_recover: AtomicMoment,
    backlog: Mutex<BacklogDetector>,
    /// The latest transient error other than a timeout, and when it occurred.
    failure: Mutex<Option<(Moment, BackendError)>>,
    /// No call has succeeded since that error. Their times can be equal, so those don't show the order.
    is_failing: AtomicBool,
    /// When the server last turned a call away with a [lockout](BackendError::is_lockout), and its error.
    rejection: Mutex<Option<(Moment, BackendError)>>,
    /// The error of the latest attempt to connect, if transient and not a timeout, and the runtime that made the
    /// attempt.
    connect_failure: Mutex<Option<(runtime::Id, BackendError)>>,
}

impl ServerHealth {
    pub(super) fn new(server: &Address) -> Self {
        // An unknown master gets no calls, and counts as one that has always refused them.
        let is_unknown = *server == Address::default();
        Self {
            incarnation: Incarnation::default(),
            restart: RestartWindow::default(),
            scripts: Mutex::default(),
            answered: AtomicMoment::new(Moment::FIRST),
            asked: AtomicMoment::new(if is_unknown { Moment::FIRST } else { Moment::NEVER }),
            served: AtomicMoment::new(Moment::FIRST),
            round_trip: AtomicDuration::new(Duration::ZERO),
            round_trip_expires: AtomicMoment::new(Moment::FIRST),
            is_foreign: false.into(),
            is_near: false.into(),
            saturation: SaturationDetector::new(),
            checks_recover: AtomicMoment::new(Moment::FIRST),
            backlog: Mutex::new(BacklogDetector::new()),
            refuses: is_unknown.into(),
            failure: Mutex::default(),
            is_failing: false.into(),
            rejection: Mutex::default(),
            connect_failure: Mutex::default(),
        }
    }

    /// When the server last answered a call.
    pub(crate) fn last_answer(&self) -> Moment {
        self.answered.get()
    }

    /// When the server last ran a script successfully.
    pub(crate) fn last_success(&self) -> Moment {
        self.served.get()
    }

    /// The longest round trip among the latest replies, which cover up to [`MAX_HEALTHY_LATENCY`].
    pub(crate) fn recent_round_trip(&self) -> Duration {
        self.round_trip.get()
    }

    pub(crate) fn shortest_round_trip(&self) -> Duration {
        self.saturation.shortest.get()
    }

    /// Whether the server has run a script since `moment`, and belongs to the session's cluster.
    pub(crate) fn has_served_since(&self, moment: Moment) -> bool {
        self.served.get() > moment && !self.is_foreign.load(Ordering::Relaxed)
    }

    /// Whether the server has run scripts, and shows no sign of having stopped.
    pub(super) fn works(&self) -> bool {
        let served = self.served.get();
        self.has_served_since(Moment::FIRST)
            && self.answered.get().since(served) < MAX_HEALTHY_LATENCY
            && self.silence() < MAX_HEALTHY_LATENCY
            && !self.refuses()
    }

    pub(super) fn set_foreign(&self, is_foreign: bool) {
        self.is_foreign.store(is_foreign, Ordering::Relaxed);
    }

    /// How long the server has owed an answer without giving any. Zero if nobody has asked.
    pub(crate) fn silence(&self) -> Duration {
        now().since(self.asked.get().max(self.answered.get()))
    }

    /// Whether the server has shown that its [`silence`](Self::silence) is an outage.
    pub(crate) fn refuses(&self) -> bool {
        self.refuses.load(Ordering::Relaxed)
    }

    /// Whether a call that is sent now would probably have no answer within [`MAX_HEALTHY_LATENCY`].
    ///
    /// A strained server is unlikely to have caught up just because the session has made no call for a moment.
    pub(crate) fn is_behind(&self) -> bool {
        let memory = || if self.is_strained() { RECOVERY_TIME } else { Duration::ZERO };
        self.recent_round_trip() > MAX_HEALTHY_LATENCY
            && !self.round_trip_expires.get().plus(memory()).passed()
    }

    pub(crate) fn is_near(&self) -> bool {
        self.is_near.load(Ordering::Relaxed)
    }

    /// Judges a reply that has taken this long (`saturation.rs`).
    pub(crate) fn pace(&self, latency: Duration) -> Pace {
        self.saturation.pace(latency)
    }

    /// The same for the reply that the server owes now.
    pub(crate) fn next_pace(&self) -> Pace {
        self.pace_after(self.silence())
    }

    /// The same for a reply that has been owed for this long.
    pub(crate) fn pace_after(&self, silence: Duration) -> Pace {
        self.saturation.next_pace(silence)
    }

    /// Leaves a saturated server alone for about this long, or until the reply to another call ends the saturation.
    pub(crate) async fn pause(self: Arc<Self>, duration: Duration) {
        let end = now().plus(jittered(duration));
        while !end.passed() && self.next_pace() == Pace::Saturated {
            sleep_until(end.min(now().plus(PAUSE_STEP))).await;
        }
    }

    /// How much longer than necessary a reply has taken.
    pub(crate) fn delay(&self, latency: Duration) -> Duration {
        self.saturation.delay(latency)
    }

    /// Resolves when replies have been slow enough to ask the server for the [`DelayCause`].
    pub(crate) async fn needs_cause(&self) {
        self.saturation.needs_cause.notified().await;
    }

    /// Records the reply to such a question, and returns its delay. A quick one ends a saturation that was only presumed, which an
    /// idle session would otherwise keep until its next call.
    pub(crate) fn note_question(&self, sent: Moment) -> Duration {
        let at = now();
        let delay = self.delay(at.since(sent));
        if delay <= MAX_RELIEVED_DELAY && !self.is_loaded() {
            self.saturation.record(sent, at);
            self.checks_recover.set(Moment::FIRST);
        }
        delay
    }

    pub(crate) fn explain_delay(&self, cause: DelayCause) {
        self.saturation.explain(cause, now());
    }

    /// Whether the server's load has delayed every reply for a while.
    pub(crate) fn has_standing_queue(&self) -> bool {
        self.saturation.has_standing_queue()
    }

    /// Whether another cause than the load explains some of its delays.
    pub(crate) fn has_excuse(&self) -> bool {
        !self.saturation.excuse().is_zero()
    }

    /// Whether the server is saturated, or was a short while ago.
    pub(crate) fn is_strained(&self) -> bool {
        self.saturation.is_strained()
    }

    /// Whether the server has shown lately that it is slow for its load.
    pub(crate) fn is_loaded(&self) -> bool {
        self.saturation.is_loaded()
    }

    /// The same, or that scripts fill its time although it answers another connection quickly.
    pub(crate) fn is_busy(&self) -> bool {
        self.saturation.is_busy()
    }

    /// How many batched calls a connection may have in flight (`restart.rs`).
    pub(crate) fn restart_window(&self) -> usize {
        if self.restart.is_open() { usize::MAX } else { self.restart.room(0) }
    }

    /// Whether that load has made a batch time out, and few replies have been quick since.
    pub(crate) fn is_overwhelmed(&self) -> bool {
        self.restart.is_narrow() && self.is_loaded()
    }

    /// Whether all routine checks give way: the server is saturated, a check has shown that lately, or its delay is growing.
    /// If the load is known to be the cause, any slow reply counts.
    pub(crate) fn is_too_busy_for_checks(&self) -> bool {
        let is_growing =
            || matches!(self.pace(self.recent_round_trip()), Pace::Late | Pace::Saturated);
        !self.checks_recover.get().passed()
            || self.next_pace() == Pace::Saturated
            || ((self.is_loaded() || (self.spares_checks() && self.is_behind())) && is_growing())
    }

    /// Whether a small delay is a reason to send fewer checks. The replies of a distant server vary anyway.
    fn spares_checks(&self) -> bool {
        self.is_near() || self.is_strained()
    }

    /// The address leads to a new incarnation.
    pub(super) fn forget_distance(&self) {
        self.is_near.store(false, Ordering::Relaxed);
        self.saturation.forget();
    }

    /// Whether a routine check may be sent now. A backlog admits only a few (`backlog.rs`).
    pub(crate) fn admit_routine_check(&self) -> bool {
        !self.spares_checks() || self.backlog.lock().admit(now(), self.is_too_busy_for_checks())
    }

    /// Records the reply to a check, which had waited for a permit from `began` until it was `sent`.
    pub(crate) fn note_check(&self, began: Moment, sent: Moment) {
        let at = now();
        // Checks also wait for permits if distance or another cause makes each of them slow. That wait shows no load.
        let is_explained = match self.pace(at.since(sent)) {
            Pace::Timely => !self.is_near(),
            Pace::Excused => true,
            Pace::Steady | Pace::Late | Pace::Saturated => false,
        };
        let pace =
            self.pace(at.since(if is_explained && !self.is_loaded() { sent } else { began }));
        if self.is_loaded() && pace != Pace::Timely {
            self.backlog.lock().record_slow(at);
        } else {
            self.backlog.lock().record(began, sent, at);
        }
        if pace == Pace::Saturated {
            self.checks_recover.set(at.plus(RECOVERY_TIME));
        }
    }

    /// The latest transient error, unless the server has answered since. Otherwise the calling runtime's failure to
    /// connect, if any, which answers on other connections must not hide.
    pub(crate) fn last_failure(&self) -> Option<BackendError> {
        let failure = self.failure.lock();
        let is_failing = self.is_failing.load(Ordering::Relaxed);
        let latest = failure.as_ref().filter(|(at, _)| is_failing && *at >= self.answered.get());
        latest.map(|(_, error)| error.clone()).or_else(|| {
            let (runtime, error) = self.connect_failure.lock().clone()?;
            (runtime == runtime::Handle::try_current().ok()?.id()).then_some(error)
        })
    }

    /// Why the server has turned the session away, unless it has given another answer since.
    pub(crate) fn rejection(&self) -> Option<BackendError> {
        let (at, error) = self.rejection.lock().clone()?;
        (at >= self.answered.get()).then_some(error)
    }

    /// Records the outcome of the calling runtime's attempt to connect.
    pub(super) fn connecting_ended(&self, failure: Option<&Failure>) {
        let failure = failure.filter(|it| it.is_transient() && !it.has_timed_out());
        *self.connect_failure.lock() =
            failure.map(|it| (runtime::Handle::current().id(), it.error.clone()));
    }

    /// Records that a call is sent.
    pub(super) fn asked(&self, at: Moment) {
        self.asked.lower_to(at);
    }

    /// Records the round trip of a call or a batch that was sent at `asked` and answered at `at`.
    pub(super) fn note_round_trip(&self, asked: Moment, at: Moment) {
        let took = at.since(asked);
        if took >= self.round_trip.get().min(MAX_HEALTHY_LATENCY)
            || at >= self.round_trip_expires.get()
        {
            self.round_trip.set(took);
            self.round_trip_expires.set(at.plus(MAX_HEALTHY_LATENCY));
        }
        if took <= MAX_NEARBY_LATENCY && !self.is_near() {
            self.is_near.store(true, Ordering::Relaxed);
        }
        self.saturation.record(asked, at);
        if !self.restart.is_open() {
            self.restart.replied(self.pace(took), self.is_loaded());
        }
    }

    /// Records that a call sent at `asked` has ended at `at`, with a reply or with `failure`.
    pub(super) fn ended(&self, asked: Moment, at: Moment, failure: Option<&Failure>) {
        let is_fault = |it: &&Failure| it.is_transient() && !it.has_timed_out() && !it.is_grace();
        if let Some(failure) = failure.filter(is_fault) {
            // The caller may have been polled late, long after the server's recovery. If the failure is current, so is the next.
            if self.served.get() > asked {
                return;
            }
            *self.failure.lock() = Some((at, failure.error.clone()));
            self.is_failing.store(true, Ordering::Relaxed);
        }
        if let Some(failure) = failure.filter(|it| it.error.is_lockout()) {
            *self.rejection.lock() = Some((at, failure.error.clone()));
        }
        if failure.is_none() {
            self.served.set(at);
            self.is_failing.store(false, Ordering::Relaxed);
        }
        match failure {
            Some(failure) if failure.error.is_outage() || !failure.is_refusal() => {
                self.asked(asked); // The answer to another call may have cleared it.
                if failure.error.is_outage() && !failure.has_timed_out() && !failure.may_have_run {
                    self.refuses.store(true, Ordering::Relaxed);
                }
            }
            Some(_) | None => {
                self.answered.set(at);
                self.asked.set(Moment::NEVER);
                self.refuses.store(false, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_of_two_outcomes_at_one_moment_counts() {
        loom::model(|| {
            let health = ServerHealth::new(&Address::default());
            let failure = Failure::no_master("the connection broke");
            let at = now();
            health.ended(at, at, Some(&failure));
            health.ended(at, at, None);
            assert!(health.last_failure().is_none());
            health.ended(at, at, Some(&failure));
            assert!(health.last_failure().is_some());
        });
    }

    #[test]
    fn failure_that_is_noticed_after_a_recovery_is_no_outage() {
        loom::model(|| {
            let health = ServerHealth::new(&Address::default());
            let failure = Failure::no_master("connection refused");
            let [sent, served, noticed] =
                [1, 2, 3].map(|seconds| Moment::FIRST.plus(Duration::from_secs(seconds)));
            health.ended(served, served, None);
            health.ended(sent, noticed, Some(&failure));
            assert!(health.last_failure().is_none() && !health.refuses());
            assert_eq!(health.silence(), Duration::ZERO);
            health.ended(noticed, noticed, Some(&failure));
            assert!(health.last_failure().is_some() && health.refuses());
        });
    }
}
