//! Takes the place of `metrics.rs` without the feature `metrics`: the same functions, all empty.

use std::time::Duration;

use crate::error::LostReason;
use crate::plan::Spec;

pub(crate) fn describe() {}

pub(super) struct Waiting;

impl Waiting {
    pub(super) fn begin(_: &Spec) -> Self {
        Self
    }

    pub(super) fn ended(&self, _: &str, _: Duration) {}
}

pub(super) struct Throttled;

impl Throttled {
    pub(super) fn new(_: &Spec) -> Self {
        Self
    }
}

pub(super) struct Held;

impl Held {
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
