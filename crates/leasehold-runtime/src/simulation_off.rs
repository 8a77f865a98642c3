//! Takes the place of `simulation.rs` without the feature `simulation`: no simulation ever runs.

use std::io;
use std::net::SocketAddr;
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

pub(crate) fn resolve<F>(
    host: &str,
    finish: F,
    real_lookup: impl FnOnce(&str, F) -> io::Result<()>,
) -> io::Result<()> {
    real_lookup(host, finish)
}

pub(crate) fn connect<F: Future>(
    _client: &Client,
    _config: &AsyncConnectionConfig,
    _addresses: &[SocketAddr],
    _within: Duration,
    real_connect: F,
) -> F {
    real_connect
}
