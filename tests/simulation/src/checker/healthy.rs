//! While the server of a lock and a client's way to it are healthy, the client's calls succeed and its holds last,
//! whatever happens to other servers, clients and tasks.

use std::collections::BTreeMap;

use leasehold_runtime::{AcquireError, BackendErrorKind, ConnectError, ReleaseError};
use tokio::time::Instant;

use super::Checker;

/// The calls that a fault may make fail, and the holds that it may end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reach<'a> {
    Everybody,
    /// Only those of the process with this name.
    Client(&'a str),
    /// The calls of all clients, but no holds.
    Calls,
}

/// The end of the last fault of each [`Reach`].
#[derive(Debug, Clone)]
pub(super) struct Outages {
    everybody: Instant,
    clients: BTreeMap<String, Instant>,
    calls: Instant,
    /// A session does not open if its first subscription is closed before it was tested.
    subscriptions: Instant,
}

impl Outages {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { everybody: now, clients: BTreeMap::new(), calls: now, subscriptions: now }
    }

    pub(super) fn extend(&mut self, reach: Reach<'_>, end: Instant) {
        let known = match reach {
            Reach::Everybody => &mut self.everybody,
            Reach::Client(process) => self.clients.entry(format!("{process} ")).or_insert(end),
            Reach::Calls => &mut self.calls,
        };
        *known = end.max(*known);
    }

    pub(super) fn ends(&mut self) -> impl Iterator<Item = &mut Instant> {
        [&mut self.everybody, &mut self.calls].into_iter().chain(self.clients.values_mut())
    }

    /// Each label begins with the name of its process and a space.
    fn spare_hold(&self, label: &str, since: Instant) -> bool {
        let mut own = self.clients.iter().filter(|(process, _)| label.starts_with(*process));
        self.everybody <= since && own.all(|(_, end)| *end <= since)
    }
}

impl Checker {
    /// Whether no fault has affected the server of the lock, the way to it or any client since this time.
    pub(crate) fn is_healthy_since(&self, since: Instant) -> bool {
        self.state.lock().excuses.unhealthy_until <= since
    }

    /// Whether no fault has affected the calls of this request since this time.
    pub(crate) fn is_spared(&self, label: &str, since: Instant) -> bool {
        let outages = &self.state.lock().excuses.outages;
        outages.calls <= since && outages.spare_hold(label, since)
    }

    /// Checks a request that began at `since` and has failed.
    pub(crate) fn acquire_failed(&self, label: &str, since: Instant, error: &AcquireError) {
        if matches!(error, AcquireError::Closed { .. }) {
            return self.fail(format_args!("the session of {label} is closed before its shutdown"));
        }
        if matches!(error, AcquireError::Quarantined { .. }) {
            return self.quarantined(label);
        }
        let AcquireError::Backend { source, .. } = error else { return };
        let lacks_right = self.state.lock().excuses.lacks_right;
        let is_excused = (source.kind() == BackendErrorKind::NoPermission && lacks_right)
            || (source.kind() == BackendErrorKind::OutOfMemory && self.was_full_after(since));
        if !is_excused && self.is_spared(label, since) {
            self.fail(format_args!("{label} fails on a healthy server: {error}"));
        }
    }

    /// The server of the lock has closed all subscriptions.
    pub(crate) fn subscriptions_closed(&self) {
        self.state.lock().excuses.outages.subscriptions = Instant::now();
    }

    /// Checks a session that began to open at `since` and has failed.
    pub(crate) fn connect_failed(&self, label: &str, since: Instant, error: &ConnectError) {
        let was_closed = self.state.lock().excuses.outages.subscriptions > since;
        if !was_closed && self.is_spared(label, since) {
            self.fail(format_args!("{label} opens no session beside a healthy server: {error}"));
        }
    }

    /// Checks a request for locks that nobody else uses. It began at `since` and has failed.
    pub(crate) fn free_locks_failed(&self, label: &str, since: Instant, error: &AcquireError) {
        if matches!(error, AcquireError::TimedOut { .. }) && self.is_spared(label, since) {
            self.fail(format_args!("{label} calls a free lock busy: {error}"));
        }
    }

    /// Checks a renewed hold that was requested at `since` and is lost.
    pub(crate) fn hold_lost(&self, label: &str, since: Instant) {
        let excuses = &self.state.lock().excuses;
        if !excuses.forgotten.contains(label) && excuses.outages.spare_hold(label, since) {
            self.fail(format_args!("{label} loses its hold on a healthy server"));
        }
    }

    /// Checks a release that began at `since` and has failed.
    pub(super) fn release_failed(&self, label: &str, since: Instant, error: &ReleaseError) {
        if !matches!(error, ReleaseError::Lost(_)) && self.is_spared(label, since) {
            self.fail(format_args!("the release of {label} fails on a healthy server: {error}"));
        }
    }
}
