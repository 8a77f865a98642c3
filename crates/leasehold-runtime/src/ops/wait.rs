//! How long an acquire may take.

use std::time::Duration;

use super::send::Caller;
use crate::clock::{Moment, now};
use crate::handle::Core;

/// How long an acquire may take.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    /// It joins the queue if the lock is busy.
    pub(crate) queues: bool,
    pub(crate) began: Moment,
    pub(crate) until: Moment,
    /// With a quarantine, a grant has at least this long for its confirmation, even if that ends after `until`.
    pub(crate) to_confirm: Duration,
    /// The option that set this limit.
    pub(crate) option: Option<&'static str>,
    pub(crate) caller: Caller,
}

/// Timers count whole milliseconds. In less time no server could reply, and a free lock would seem to be unreachable.
pub(crate) const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// A grant that comes at the end of a wait still has this long for its confirmation.
pub(crate) const TO_CONFIRM: Duration = Duration::from_millis(250);

impl Wait {
    /// Asks once, for at most `timeout`. If that is short, as in a quorum lock, a confirmation gets it once more.
    pub(crate) fn once(timeout: Duration) -> Self {
        let began = now();
        Self {
            queues: false,
            began,
            until: began.plus(timeout),
            to_confirm: TO_CONFIRM.min(timeout),
            option: None,
            caller: Caller::User,
        }
    }

    /// Asks once, and once more if the reply is lost.
    pub(crate) fn trying(core: &Core) -> Self {
        Self { caller: Caller::Trying, ..Self::once(core.settings.timeouts.response) }
    }

    /// Waits for up to `wait`. Less than a millisecond is one full attempt.
    pub(crate) fn up_to(wait: Duration, core: &Core) -> Self {
        if wait < SHORTEST_WAIT {
            return Self::trying(core);
        }
        Self::queued(wait)
    }

    /// Waits in the queue for up to `wait`, however short that is.
    pub(crate) fn queued(wait: Duration) -> Self {
        Self { queues: true, to_confirm: TO_CONFIRM, ..Self::once(wait) }
    }
}
