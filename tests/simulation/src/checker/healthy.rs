//! While the server of a lock and a client's way to it are healthy, the client's calls succeed and its holds last,
//! whatever happens to other servers, clients and tasks.

use std::collections::BTreeMap;

use leasehold_runtime::{AcquireError, BackendError, BackendErrorKind, ConnectError, ReleaseError};
use tokio::time::Instant;

use super::Checker;
use crate::promises::Promise;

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

    /// Checks a request that began at `since` and has ended.
    pub(crate) fn acquire_ended(&self, label: &str, since: Instant, error: Option<&AcquireError>) {
        if matches!(error, Some(AcquireError::Closed { .. })) {
            let problem = format!("the session of {label} is closed before its shutdown");
            return self.case(Promise::AcquiresWork).fails_with(Some(problem));
        }
        self.check_quarantine(label, matches!(error, Some(AcquireError::Quarantined { .. })));
        let failure = if let Some(AcquireError::Backend { source, .. }) = error {
            Some(source)
        } else {
            None
        };
        let kind = failure.map(BackendError::kind);
        let lacks_right = self.state.lock().excuses.lacks_right;
        self.case(Promise::AcquiresWork)
            .excused_if(!self.is_spared(label, since))
            .excused_if(kind == Some(BackendErrorKind::NoPermission) && lacks_right)
            .excused_if(kind == Some(BackendErrorKind::OutOfMemory) && self.was_full_after(since))
            .fails_with(failure.map(|error| format!("{label} fails on a healthy server: {error}")));
    }

    /// The server of the lock has closed all subscriptions.
    pub(crate) fn subscriptions_closed(&self) {
        self.state.lock().excuses.outages.subscriptions = Instant::now();
    }

    /// Checks a session that began to open at `since`.
    pub(crate) fn connect_ended(&self, label: &str, since: Instant, error: Option<&ConnectError>) {
        let was_closed = self.state.lock().excuses.outages.subscriptions > since;
        let problem = |error| format!("{label} opens no session beside a healthy server: {error}");
        self.case(Promise::SessionsOpen)
            .excused_if(was_closed || !self.is_spared(label, since))
            .fails_with(error.map(problem));
    }

    /// Checks a request for locks that nobody else uses. It began at `since`.
    pub(crate) fn free_locks_requested(
        &self,
        label: &str,
        since: Instant,
        error: Option<&AcquireError>,
    ) {
        let timeout = error.filter(|error| matches!(error, AcquireError::TimedOut { .. }));
        self.case(Promise::FreeLocks)
            .excused_if(!self.is_spared(label, since))
            .fails_with(timeout.map(|error| format!("{label} calls a free lock busy: {error}")));
    }

    /// Checks a renewed hold that was requested at `since`.
    pub(crate) fn check_lasts(&self, label: &str, since: Instant, is_held: bool) {
        let excuses = &self.state.lock().excuses;
        self.case(Promise::HoldsLast)
            .excused_if(
                excuses.forgotten.contains(label) || !excuses.outages.spare_hold(label, since),
            )
            .fails_if(!is_held, format_args!("{label} loses its hold on a healthy server"));
    }

    /// Checks a release that began at `since`.
    pub(super) fn release_ended(&self, label: &str, since: Instant, error: Option<&ReleaseError>) {
        let failure = error.filter(|error| !matches!(error, ReleaseError::Lost(_)));
        let problem = |error| format!("the release of {label} fails on a healthy server: {error}");
        self.case(Promise::ReleasesWork)
            .excused_if(!self.is_spared(label, since))
            .fails_with(failure.map(problem));
    }
}
