//! Chooses the error of an acquire that runs out of time without a reply.
//!
//! If the server still answers other calls, it only has a backlog, and the error is `TimedOut`. If it has gone silent,
//! the error is `Backend`. A caller that wakes up late needs a longer silence, up to a whole response timeout. So does
//! a server that was saturated a short while ago.

use std::sync::Arc;

use super::wait::Wait;
use crate::backend::ServerHealth;
use crate::clock::now;
use crate::error::{AcquireError, BackendError, BackendErrorKind};
use crate::handle::Core;
use crate::plan::Spec;
use crate::tokio_quirks::reply_lag;

/// The error of an acquire whose time is up, and whose last step has failed with `error`. For an acquire that has sent
/// no call, pass [`BackendError::timed_out`].
///
/// A waiting acquire has merely timed out, unless its master has left all calls of the session unanswered for half of
/// the wait, or half of the response timeout if that is shorter. A slow server gets one and a half round trips, and one
/// that was saturated a whole response timeout. Any `error` other than a timeout or a grace, such as a refused connection,
/// is kept. An acquire that doesn't queue always gets `Backend`. So does `enqueue`, which does not call this function.
pub(crate) fn unanswered(
    core: &Core,
    spec: &Spec,
    wait: Wait,
    error: BackendError,
) -> AcquireError {
    let name = spec.name().clone();
    if !is_backlog(core, spec, wait, &error) {
        return AcquireError::Backend { name, source: error };
    }
    AcquireError::TimedOut {
        name,
        waited: now().since(wait.began),
        option: wait.option,
        position: None,
        holder: None,
        remaining: None,
        held_by_this_session: false,
    }
}

/// Applies [`unanswered`] to a backend error from any step of an acquire. Other errors are returned unchanged.
pub(crate) fn classify_error(
    core: &Core,
    spec: &Spec,
    wait: Wait,
    error: AcquireError,
) -> AcquireError {
    let AcquireError::Backend { source, .. } = error else { return error };
    unanswered(core, spec, wait, source)
}

/// A try or an `enqueue` has no `TimedOut`. If it runs out of time at a loaded server that still answers, that is no outage either.
pub(crate) fn name_overload(core: &Core, spec: &Spec, error: AcquireError) -> AcquireError {
    let AcquireError::Backend { name, source } = error else { return error };
    let master = health(core, spec);
    let answers = !master.refuses() && master.silence() < core.settings.timeouts.response;
    let source = if source.is_timeout() && master.is_loaded() && answers {
        BackendError::new(BackendErrorKind::Overloaded, "no reply in time")
    } else {
        source
    };
    AcquireError::Backend { name, source }
}

/// Whether [`unanswered`] reports a timeout.
pub(super) fn is_backlog(core: &Core, spec: &Spec, wait: Wait, error: &BackendError) -> bool {
    let is_grace = error.kind() == BackendErrorKind::Grace;
    wait.queues && (is_grace || (error.is_timeout() && !is_silent(core, spec, wait)))
}

fn is_silent(core: &Core, spec: &Spec, wait: Wait) -> bool {
    let master = health(core, spec);
    let response = core.settings.timeouts.response;
    let half = wait.until.since(wait.began).min(response) / 2;
    let half = if master.is_strained() { response } else { half };
    // A narrow window sends its calls together, so a healthy server can be silent for a whole round trip.
    let tolerated = match master.refuses() {
        true => half,
        false => half.max(master.recent_round_trip() * 3 / 2) + reply_lag(wait.until),
    };
    master.silence() >= tolerated.min(response)
}

/// The health of a lock's master.
pub(super) fn health(core: &Core, spec: &Spec) -> Arc<ServerHealth> {
    core.topology.health(&core.topology.master_of(spec.key()))
}
