//! Takes the place of `metrics.rs` without the feature `metrics`.

use std::time::Duration;

use leasehold_lua::queue::Outcome;

use crate::error::{PushError, WorkError};
use crate::listing::Status;
use crate::pushed::Pushed;

pub(crate) struct Metrics;

impl Metrics {
    pub(crate) fn new(_queue: &str) -> Self {
        Self
    }

    pub(crate) fn began_work(&self) {}

    pub(crate) fn pushed(&self, _result: &Result<Pushed, PushError>) {}

    pub(crate) fn ran(&self, _outcome: Outcome<'_>, _took: Duration) {}

    pub(crate) fn reported(&self, _error: &WorkError) {}

    pub(crate) fn status(&self, _status: &Status) {}
}
