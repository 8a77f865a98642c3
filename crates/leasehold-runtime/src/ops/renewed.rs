//! Decodes the reply to a lease renewal, and applies it to the hold. Used by the watchdog, guards and acquires.

use std::time::Duration;

use leasehold_lua::Reply;
use leasehold_lua::reply::RenewReply;

use crate::backend::Failure;
use crate::clock::Moment;
use crate::error::{BackendError, LostReason};
use crate::handle::Core;
use crate::state::HoldState;

/// The answer for one hold.
#[derive(Clone)]
pub(crate) enum Renewed {
    /// The server has the hold for this much longer.
    Held { token: u64, left_ms: u64 },
    /// The server does not have it.
    Lost(LostReason),
    /// The server may still have it.
    Failed(Failure),
}

impl Renewed {
    /// Reads the reply to a renewal of `count` holds: the server's time in microseconds, and exactly `count` answers.
    pub(crate) fn all(reply: &Reply, count: usize) -> (u64, Vec<Self>) {
        let error = match RenewReply::decode(reply) {
            Ok((at_us, answers)) if answers.len() == count => {
                return (at_us, answers.into_iter().map(Self::of).collect());
            }
            Ok(_) => BackendError::unexpected("a renewal got the wrong number of answers"),
            Err(error) => error.into(),
        };
        (0, vec![Self::Failed(Failure::unreadable(error)); count])
    }

    /// Reads the reply to the renewal of a single hold.
    pub(crate) fn one(reply: &Reply) -> Self {
        Self::all(reply, 1).1.remove(0)
    }

    /// Moves the hold's deadline, or records its loss. The requested `lease` counts from `sent` (I2).
    pub(crate) fn apply(
        self,
        core: &Core,
        state: &HoldState,
        sent: Moment,
        lease: Duration,
    ) -> Self {
        if let Self::Held { token, left_ms } = self
            && !state.renewed(token, core.deadline(sent, left_ms, lease))
        {
            return Self::Lost(LostReason::Expired);
        }
        if let Self::Lost(reason) = self {
            state.lose(reason); // This does nothing if a release has overtaken the renewal.
        }
        self
    }

    fn of(answer: RenewReply) -> Self {
        match answer {
            RenewReply::Renewed { token, left_ms } => Self::Held { token, left_ms },
            RenewReply::NotHeld { why } => Self::Lost(LostReason::of(why)),
            // Somebody has overwritten the key that contained the hold.
            RenewReply::Refused { error } if error.contains("WRONGTYPE") => {
                Self::Lost(LostReason::NotOwner)
            }
            RenewReply::Refused { error } => Self::Failed(Failure::caught_by_script(&error)),
        }
    }
}
