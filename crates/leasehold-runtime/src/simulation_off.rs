//! Takes the place of `simulation.rs` without the feature `simulation`: no simulation ever runs.

use std::time::Duration;

use redis::{AsyncConnectionConfig, Client};
pub(crate) use tokio::task::JoinSet;

pub(crate) fn is_running() -> bool {
    false
}

pub(crate) fn time() -> Option<Duration> {
    None
}

pub(crate) fn has_admission_control() -> bool {
    true
}

pub(crate) fn mark(_situation: &'static str) {}

pub(crate) fn here<F: Future>(future: F) -> F {
    future
}

pub(crate) fn connect<F: Future>(
    _client: &Client,
    _config: &AsyncConnectionConfig,
    _within: Duration,
    real_connect: F,
) -> F {
    real_connect
}
