//! Nothing is held or waited for after a failed request or a shutdown, and every key expires.

use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, Excuses, State};
use crate::lock_state::LockState;
use crate::server::View;

/// How long a session may take to undo a request while nothing disturbs it.
const CLEANUP: Duration = Duration::from_millis(200);

impl Checker {
    /// A request has failed, or its future or its guard was dropped.
    pub(crate) fn gave_up(&self, label: &str) {
        self.state.lock().given_up.insert(label.to_owned(), Instant::now());
    }

    /// Checks that such a request soon neither holds nor waits, even if its cancellation has overtaken it (I9).
    pub(super) fn check_given_up(&self, lock: &LockState) {
        let State { given_up, excuses, .. } = &*self.state.lock();
        let is_overdue = |at: &Instant| *at > excuses.disturbed_until && at.elapsed() > CLEANUP;
        for (label, _) in lock.holds.iter().chain(&lock.waiters) {
            if given_up.get(label).is_some_and(is_overdue) {
                self.fail(format_args!("{label} is still at the server after it gave up"));
            }
        }
    }

    /// Checks that no session has left a hold or a waiter behind. If an outage prevented a release, the hold ends with
    /// its lease. That time has passed, unless the clock was set back. `read` returns the lock as it will be after the
    /// given time.
    pub(crate) fn all_shut_down(&self, read: impl Fn(Duration) -> LockState) {
        let Excuses { set_back, lost_marks, dead, .. } = self.state.lock().excuses.clone();
        let lock = read(set_back);
        let holds = lock.holds.iter().filter(|(_, hold)| !hold.is_cooling());
        let entries = holds.chain(&lock.waiters).filter(|(_, entry)| !entry.is_stand_in());
        // Each label begins with the name of its process.
        let is_excused = |label: &str| {
            lost_marks || dead.iter().any(|process| label.starts_with(&format!("{process} #")))
        };
        for label in entries.map(|(label, _)| label).filter(|label| !is_excused(label)) {
            self.fail(format_args!("{label} is still at the server after the shutdown"));
        }
    }

    /// Checks after each command that every key expires, so that a process may die at any time.
    pub(crate) fn keys_expire(&self, data: &View<'_>) {
        for key in data.lasting_keys() {
            self.fail(format_args!("{} never expires", key.escape_ascii()));
        }
    }
}
