//! Takes the place of `metrics.rs` without the feature `metrics`: the same functions, all empty.

use std::time::Duration;

use crate::error::LostReason;
use crate::plan::Spec;

pub(crate) fn describe() {}

pub(super) struct WaitMetrics;

impl WaitMetrics {
    pub(super) fn begin(_: &Spec) -> Self {
        Self
    }

    pub(super) fn ended(&self, _: &str, _: Duration) {}
}

pub(super) struct Counted;

impl Counted {
    pub(super) fn throttled(_: &Spec) -> Self {
        Self
    }

    pub(super) fn in_outage() -> Self {
        Self
    }
}

pub(super) fn session_started() {}

pub(super) struct HoldMetrics;

impl HoldMetrics {
    pub(super) fn new(_: &Spec) -> Self {
        Self
    }
}

pub(crate) fn lost(_: &Spec, _: LostReason) {}

pub(crate) fn renewed(_: &Spec, _: Duration) {}

pub(crate) fn renewal_failed(_: &Spec) {}

pub(crate) fn missed_turn(_: &Spec) {}

pub(crate) fn bypassed(_: &Spec, _: u64) {}

pub(crate) fn quarantined(_: &Spec, _: u64) {}
