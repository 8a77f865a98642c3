//! The time limits of an acquire: its deadline, and the grace periods after it. One is for leaving the queue. The other
//! is for the *confirmation*: with `SessionBuilder::quarantine`, a majority of the master and its replicas must
//! acknowledge each grant.

use std::time::Duration;

use super::retry::Caller;
use crate::backend::MAX_HEALTHY_LATENCY;
use crate::clock::{Moment, now};
use crate::handle::Core;

/// How long an acquire may take.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    /// Whether the acquire joins the queue if the lock is busy.
    pub(crate) queues: bool,
    pub(crate) began: Moment,
    pub(crate) until: Moment,
    /// With a quarantine, a grant has at least this long for its confirmation, even if that ends after `until`.
    pub(crate) to_confirm: Duration,
    /// The name of the option that set `until`, such as `max_wait`. It only appears in the error after a timeout.
    pub(crate) option: Option<&'static str>,
    pub(crate) caller: Caller,
}

/// Shorter waits count as a try. Timers count whole milliseconds, and a shorter timeout would make a healthy server
/// seem unreachable.
pub(crate) const MIN_WAIT: Duration = Duration::from_millis(1);

/// A grant that comes at the end of a wait still has this long for its confirmation.
pub(crate) const CONFIRM_TIMEOUT: Duration = Duration::from_millis(250);

/// When its time is up, a waiter has this long to leave the queue, and to learn who holds the lock.
pub(super) const LEAVE_TIMEOUT: Duration = MAX_HEALTHY_LATENCY;

/// [`LEAVE_TIMEOUT`], capped at the session's response timeout.
pub(super) fn leave_timeout(core: &Core) -> Duration {
    LEAVE_TIMEOUT.min(core.settings.timeouts.response)
}

impl Wait {
    /// Doesn't queue, and waits up to `timeout` for a reply. A confirmation may add `timeout` or [`CONFIRM_TIMEOUT`],
    /// whichever is shorter.
    pub(crate) fn once(timeout: Duration) -> Self {
        let began = now();
        Self {
            queues: false,
            began,
            until: began.plus(timeout),
            to_confirm: CONFIRM_TIMEOUT.min(timeout),
            option: None,
            caller: Caller::User,
        }
    }

    /// Doesn't queue, and waits one response timeout. If no reply comes, [`Caller::Trying`] resends the call and waits
    /// as long again.
    pub(crate) fn trying(core: &Core) -> Self {
        Self { caller: Caller::Trying, ..Self::once(core.settings.timeouts.response) }
    }

    /// Waits in the queue for up to `wait`. Below [`MIN_WAIT`], it is the same as [`trying`](Self::trying).
    pub(crate) fn up_to(wait: Duration, core: &Core) -> Self {
        if wait < MIN_WAIT {
            return Self::trying(core);
        }
        Self::queued(wait)
    }

    /// Waits in the queue for up to `wait`, however short that is.
    pub(crate) fn queued(wait: Duration) -> Self {
        Self { queues: true, to_confirm: CONFIRM_TIMEOUT, ..Self::once(wait) }
    }
}
