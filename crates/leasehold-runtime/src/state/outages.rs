//! Which servers are unreachable, for callers that go on without their locks in an outage.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::Address;
use crate::clock::{Moment, now};
use crate::mutex::Mutex;

/// Bypassed requests cause an event at most this often, however often the server comes and goes.
const BETWEEN_REPORTS: Duration = Duration::from_secs(10);

/// The outages that a session knows of.
#[derive(Default)]
pub(crate) struct Outages {
    /// The servers that are being probed, and whether each is down.
    probed: Mutex<HashMap<Address, bool>>,
    /// Notified when a server is found to be down.
    pub(crate) began: Notify,
    reports: Mutex<Reports>,
}

#[derive(Default)]
struct Reports {
    last: Option<Moment>,
    unreported: u64,
}

impl Outages {
    pub(crate) fn is_down(&self, server: &Address) -> bool {
        self.probed.lock().get(server) == Some(&true)
    }

    /// Returns `false` if the server is being probed already.
    pub(crate) fn begin_probe(&self, server: &Address) -> bool {
        let mut probed = self.probed.lock();
        !probed.contains_key(server) && probed.insert(server.clone(), false).is_none()
    }

    /// Records what the probe has found.
    pub(crate) fn set_down(&self, server: &Address, is_down: bool) {
        let was_down = self.probed.lock().insert(server.clone(), is_down) == Some(true);
        if is_down && !was_down {
            self.began.notify_waiters();
        }
    }

    /// A server counts as down only while a probe can notice its return.
    pub(crate) fn end_probe(&self, server: &Address) {
        self.probed.lock().remove(server);
    }

    /// Counts a bypassed request. If an event is due, returns how many there were since the last one.
    pub(crate) fn count_bypass(&self) -> Option<u64> {
        let mut reports = self.reports.lock();
        reports.unreported += 1;
        if reports.last.is_some_and(|last| !last.plus(BETWEEN_REPORTS).passed()) {
            return None;
        }
        reports.last = Some(now());
        Some(std::mem::take(&mut reports.unreported))
    }
}
