//! The settings of a session.

use std::time::Duration;

use crate::backend::Timeouts;
use crate::clock::Drift;
use crate::options::{LockOptions, Quarantine};

/// The options of a session, validated.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// The user's name for the server.
    pub(crate) name: Option<String>,
    pub(crate) prefix: Vec<u8>,
    pub(crate) timeouts: Timeouts,
    pub(crate) drift: Drift,
    pub(crate) check_every: Duration,
    pub(crate) waiter_deadline: Duration,
    pub(crate) grant_lease: Duration,
    /// How long a waiter has to collect its grant. At most the grant lease.
    pub(crate) turn: Duration,
    pub(crate) fence_memory: Duration,
    pub(crate) held_long_after: Option<Duration>,
    pub(crate) quarantine: Option<Quarantine>,
    pub(crate) accepts_data_loss: bool,
}

impl Settings {
    /// The longest lease that a quarantine allows, if there is one.
    pub(crate) fn ceiling(&self) -> Option<Duration> {
        self.quarantine.map(|quarantine| quarantine.lease)
    }

    /// The lease that a hold has at first: a lock that is handed over begins with the short grant lease.
    pub(crate) fn first_lease(&self, options: &LockOptions) -> Duration {
        options.lease.min(self.grant_lease)
    }

    /// How long a grant that nobody uses may keep others waiting.
    pub(crate) fn turn(&self, options: &LockOptions) -> Duration {
        options.lease.min(self.turn)
    }

    /// What a grant must have left to be used without a renewal: a third of its lease, or of a turn. `granted` is the
    /// lease that the releasing session chose, if that is known. It may be far shorter than ours.
    pub(crate) fn min_grant_left(
        &self,
        options: &LockOptions,
        granted: Option<Duration>,
    ) -> Duration {
        self.turn(options).max(granted.unwrap_or_default()) / 3
    }
}
