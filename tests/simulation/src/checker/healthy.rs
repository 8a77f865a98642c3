//! While the server of a lock and a client's way to it are healthy, the client's calls succeed and its holds last,
//! whatever happens to other servers, clients and tasks.

use leasehold_runtime::{
    AcquireError, BackendError, BackendErrorKind, ConnectError, Name, ReleaseError,
};
use tokio::time::Instant;

use super::Checker;
use crate::promises::Promise;

impl Checker {
    /// Checks a request that began at `since` and has ended.
    pub(crate) fn acquire_ended(&self, label: &str, since: Instant, error: Option<&AcquireError>) {
        if matches!(error, Some(AcquireError::Closed { .. })) {
            let problem = format!("the session of {label} is closed before its shutdown");
            let is_drained =
                self.state.lock().excuses.drained.iter().any(|it| label.starts_with(it));
            return self
                .case(Promise::AcquiresWork)
                .excused_if(is_drained)
                .fails_with(Some(problem));
        }
        self.check_quarantine(
            label,
            since,
            matches!(error, Some(AcquireError::Quarantined { .. })),
        );
        let failure = if let Some(AcquireError::Backend { source, .. }) = error {
            Some(source)
        } else {
            None
        };
        let kind = failure.map(BackendError::kind);
        let is_unreachable = kind == Some(BackendErrorKind::Unreachable);
        let excuses = &self.state.lock().excuses;
        self.case(Promise::AcquiresWork)
            .excused_if(excuses.calls_hit(label, since))
            .excused_if(is_unreachable && excuses.could_not_connect(label, since))
            .excused_if(kind == Some(BackendErrorKind::NoPermission) && excuses.lacks_right)
            .excused_if(kind == Some(BackendErrorKind::OutOfMemory) && excuses.was_full(since))
            .fails_with(failure.map(|error| format!("{label} fails on a healthy server: {error}")));
    }

    /// The session of the requests that this task makes begins to drain.
    pub(crate) fn drains(&self, task: &str) {
        self.state.lock().excuses.drained.push(format!("{task} "));
    }

    /// Checks a waiter with `keep_turn` that began at `since`, and was awaited in time.
    pub(crate) fn check_kept_turn(&self, label: &str, since: Instant, has_missed: bool) {
        let is_forgotten = self.state.lock().excuses.forgotten.contains(label);
        self.case(Promise::KeptTurn)
            .excused_if(is_forgotten || self.was_kept_out(label, since))
            .fails_if(has_missed, format_args!("{label} misses its turn on a healthy server"));
    }

    /// The servers that don't have the lock fail until this time, in a run whose sessions connect lazily.
    pub(crate) fn others_fail_until(&self, end: Instant) {
        self.state.lock().excuses.others_fail_until = Some(end);
    }

    /// Checks a session that began to open at `since`.
    pub(crate) fn connect_ended(&self, label: &str, since: Instant, error: Option<&ConnectError>) {
        let was_closed = self.state.lock().excuses.closed_subscriptions > Some(since);
        let problem = |error| format!("{label} opens no session beside a healthy server: {error}");
        self.case(Promise::SessionsOpen)
            .excused_if(was_closed || self.calls_hit(label, since))
            .fails_with(error.map(problem));
    }

    /// Checks a request for locks that nobody else uses. It began at `since`. The call for the `first` of them may take
    /// longer than the wait, and then it times out like any other.
    pub(crate) fn free_locks_requested(
        &self,
        label: &str,
        since: Instant,
        first: &Name,
        error: Option<&AcquireError>,
    ) {
        let timeout = error.filter(|error| matches!(error, AcquireError::TimedOut { .. }));
        self.case(Promise::FreeLocks)
            .excused_if(self.calls_hit(label, since))
            .excused_if(matches!(error, Some(AcquireError::TimedOut { name, .. }) if name == first))
            .fails_with(timeout.map(|error| format!("{label} calls a free lock busy: {error}")));
    }

    /// Checks a renewed hold that was requested at `since`.
    pub(crate) fn check_lasts(&self, label: &str, since: Instant, is_held: bool) {
        let is_too_slow = self.outlasts_renewals();
        let excuses = &self.state.lock().excuses;
        self.case(Promise::HoldsLast)
            .excused_if(is_too_slow)
            .excused_if(excuses.forgotten.contains(label) || excuses.holds_hit(label, since))
            .fails_if(!is_held, format_args!("{label} loses its hold on a healthy server"));
    }

    /// Checks a release that began at `since`.
    pub(super) fn release_ended(&self, label: &str, since: Instant, error: Option<&ReleaseError>) {
        let excuses = &self.state.lock().excuses;
        let failure = error.filter(|error| !matches!(error, ReleaseError::Lost(_)));
        let problem = |error| format!("the release of {label} fails on a healthy server: {error}");
        // I7: the first copy finds that an outage has broken its connection, however long ago, and the second finds no hold.
        let may_be_unknown = excuses.forgotten.contains(label) && excuses.was_ever_hit(label);
        self.case(Promise::ReleasesWork)
            .excused_if(excuses.calls_hit(label, since))
            .excused_if(may_be_unknown && matches!(error, Some(ReleaseError::Unknown { .. })))
            .fails_with(failure.map(problem));
    }
}
