//! Lets the quorum locks of a session share their check that no other session leads to the same server.

use std::time::Duration;

use crate::backend::ConnectionId;
use crate::clock::{Moment, now};
use crate::sync::Mutex;

/// Another session may have moved to this server, or subscribed only after the check. So a result lasts only this long.
const LIFETIME: Duration = Duration::from_secs(1);

/// Further results are not shared.
const MAX_CHECKS: usize = 64;

/// What a result applies to.
#[derive(PartialEq)]
pub(crate) struct DistinctCheck {
    pub(crate) connection: ConnectionId,
    /// The traces (ids) of the lock's sessions.
    pub(crate) sessions: Vec<u64>,
}

/// The checks that have just succeeded, and until when each counts.
#[derive(Default)]
pub(crate) struct DistinctChecks(Mutex<Vec<(DistinctCheck, Moment)>>);

impl DistinctChecks {
    pub(crate) fn contains(&self, check: &DistinctCheck) -> bool {
        self.0.lock().iter().any(|(known, until)| known == check && !until.passed())
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn insert(&self, check: DistinctCheck) {
        let mut checks = self.0.lock();
        checks.retain(|(known, until)| *known != check && !until.passed());
        if checks.len() < MAX_CHECKS {
            checks.push((check, now().plus(LIFETIME)));
        }
    }
}
