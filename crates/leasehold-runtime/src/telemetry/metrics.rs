//! The metrics that the feature `metrics` records. Without the feature, `metrics_off.rs` takes the place of this
//! module.
//!
//! No label ever contains the name of a lock.

use std::time::Duration;

use ::metrics::{
    Gauge, Histogram, LabelSet, Unit, counter, describe_counter, describe_gauge,
    describe_histogram, gauge, histogram, labels,
};

use super::BUSY;
use crate::clock::{Moment, now};
use crate::error::LostReason;
use crate::plan::Spec;

const ACQUIRES: &str = "leasehold_acquires_total";
const WAITING: &str = "leasehold_waiting";
const THROTTLED: &str = "leasehold_throttled";
const WAIT: &str = "leasehold_wait_seconds";
const HELD: &str = "leasehold_held";
const HOLD: &str = "leasehold_hold_seconds";
const LOSSES: &str = "leasehold_losses_total";
const RENEWAL_LAG: &str = "leasehold_renewal_lag_seconds";
const RENEWAL_FAILURES: &str = "leasehold_renewal_failures_total";
const MISSED_TURNS: &str = "leasehold_missed_turns_total";
const BYPASSED: &str = "leasehold_bypassed_total";
const QUARANTINED: &str = "leasehold_quarantined_total";
const OUTAGES: &str = "leasehold_sessions_in_outage";

/// Gives the installed recorder the help text of every metric.
pub(crate) fn describe() {
    describe_counter!(ACQUIRES, "Calls that asked for a lock and have ended, by outcome.");
    describe_gauge!(WAITING, "Calls that are waiting for a lock.");
    describe_gauge!(
        THROTTLED,
        "Waiting calls that are held back in this process, unknown to Redis."
    );
    let waits = "How long calls waited for a lock, whatever their outcome but busy.";
    describe_histogram!(WAIT, Unit::Seconds, waits);
    describe_gauge!(HELD, "Locks and permits that this process holds.");
    describe_histogram!(HOLD, Unit::Seconds, "How long locks and permits were held.");
    describe_counter!(LOSSES, "Holds that ended before they were released, by reason.");
    let lag = "How long after its due time a renewal was answered.";
    describe_histogram!(RENEWAL_LAG, Unit::Seconds, lag);
    describe_counter!(RENEWAL_FAILURES, "Renewals that got no answer or were refused.");
    describe_gauge!(OUTAGES, "Sessions that cannot reach a master of Redis.");
    describe_counter!(MISSED_TURNS, "Turns that waiters of a fair lock have missed.");
    describe_counter!(QUARANTINED, "Grants that were given back because Redis was in quarantine.");
    describe_counter!(
        BYPASSED,
        "Requests let through without a permit while Redis was unreachable."
    );
}

/// The labels that every metric of a lock has.
fn labels_of(spec: &Spec) -> LabelSet {
    labels!("class" => spec.options.class, "primitive" => spec.verbs.primitive(spec.share()))
}

/// The metrics of one acquire, which counts as waiting from `begin` until `ended`.
pub(super) struct WaitMetrics {
    labels: LabelSet,
    gauge: Gauge,
}

impl WaitMetrics {
    pub(super) fn begin(spec: &Spec) -> Self {
        let labels = labels_of(spec);
        if spec.is_fair_lock() {
            // An alert on the first missed turn needs a counter that was zero before.
            counter!(MISSED_TURNS, &labels).increment(0);
        }
        let gauge = gauge!(WAITING, &labels);
        gauge.increment(1);
        Self { labels, gauge }
    }

    pub(super) fn ended(&self, outcome: &'static str, waited: Duration) {
        self.gauge.decrement(1);
        counter!(ACQUIRES, &self.labels, "outcome" => outcome).increment(1);
        if outcome != BUSY {
            histogram!(WAIT, &self.labels).record(waited);
        }
    }
}

/// Adds one to a gauge until this value is dropped.
pub(super) struct Counted(Gauge);

impl Counted {
    fn new(gauge: Gauge) -> Self {
        gauge.increment(1);
        Self(gauge)
    }

    pub(super) fn throttled(spec: &Spec) -> Self {
        Self::new(gauge!(THROTTLED, &labels_of(spec)))
    }

    pub(super) fn in_outage() -> Self {
        Self::new(gauge!(OUTAGES))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

/// Registers the gauge of outages, so that a healthy process shows zero.
pub(super) fn session_started() {
    gauge!(OUTAGES).increment(0);
}

/// Counts a lock as held until this value is dropped, and then records for how long.
pub(super) struct HoldMetrics {
    gauge: Gauge,
    held_for: Histogram,
    since: Moment,
}

impl HoldMetrics {
    pub(super) fn new(spec: &Spec) -> Self {
        let labels = labels_of(spec);
        // An alert on the first loss needs a counter that was zero before.
        for reason in REASONS {
            counter!(LOSSES, &labels, "reason" => reason_label(reason)).increment(0);
        }
        counter!(RENEWAL_FAILURES, &labels).increment(0);
        let gauge = gauge!(HELD, &labels);
        gauge.increment(1);
        Self { gauge, held_for: histogram!(HOLD, &labels), since: now() }
    }
}

impl Drop for HoldMetrics {
    fn drop(&mut self) {
        self.gauge.decrement(1);
        self.held_for.record(now().since(self.since));
    }
}

/// Counts a lock that was lost before its release.
pub(crate) fn lost(spec: &Spec, reason: LostReason) {
    counter!(LOSSES, &labels_of(spec), "reason" => reason_label(reason)).increment(1);
}

const REASONS: [LostReason; 6] = [
    LostReason::Expired,
    LostReason::NotOwner,
    LostReason::HoldLimit,
    LostReason::ForceReleased,
    LostReason::Unreachable,
    LostReason::Shutdown,
];

fn reason_label(reason: LostReason) -> &'static str {
    match reason {
        LostReason::Expired => "expired",
        LostReason::NotOwner => "not_owner",
        LostReason::HoldLimit => "hold_limit",
        LostReason::ForceReleased => "force_released",
        LostReason::Unreachable => "unreachable",
        LostReason::Shutdown => "shutdown",
    }
}

/// Records that a renewal was answered `lag` after it was due.
pub(crate) fn renewed(spec: &Spec, lag: Duration) {
    histogram!(RENEWAL_LAG, &labels_of(spec)).record(lag);
}

pub(crate) fn renewal_failed(spec: &Spec) {
    counter!(RENEWAL_FAILURES, &labels_of(spec)).increment(1);
}

pub(crate) fn missed_turn(spec: &Spec) {
    counter!(MISSED_TURNS, &labels_of(spec)).increment(1);
}

pub(crate) fn bypassed(spec: &Spec, requests: u64) {
    counter!(BYPASSED, &labels_of(spec)).increment(requests);
}

pub(crate) fn quarantined(spec: &Spec, grants: u64) {
    counter!(QUARANTINED, &labels_of(spec)).increment(grants);
}
