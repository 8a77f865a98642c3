//! Nothing is held or waited for after a failed request or a shutdown, and every key expires.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::LockState;
use crate::promises::Promise;
use crate::server::View;

/// How long a session may take to undo a request while nothing disturbs it.
const CLEANUP: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// The requests that have given up within the time for a cleanup, and when they did. The oldest is first.
    recent: VecDeque<(String, Instant)>,
    /// Those that were undone in time. A late call may still bring them back.
    undone: BTreeMap<String, Instant>,
    /// The labels of all requests that have reached the server.
    seen: BTreeSet<String>,
}

impl Checker {
    /// A request has failed, or its future or its guard was dropped.
    pub(crate) fn gave_up(&self, label: &str) {
        self.state.lock().leftovers.recent.push_back((label.to_owned(), Instant::now()));
    }

    /// Checks that such a request soon neither holds nor waits, even if its cancellation has overtaken it (I9).
    pub(super) fn check_given_up(&self, lock: &LockState) {
        let State { leftovers: Leftovers { recent, undone, seen }, excuses, .. } =
            &mut *self.state.lock();
        let labels = || lock.entries().map(|(label, _)| label);
        for label in labels() {
            if !seen.contains(label) {
                seen.insert(label.clone());
            }
        }
        let overdue = recent.iter().take_while(|(_, at)| at.elapsed() > CLEANUP).count();
        let returned: Vec<_> = labels().filter_map(|label| undone.remove_entry(label)).collect();
        for (label, at) in recent.drain(..overdue).chain(returned) {
            let entry = lock.entries().find(|(other, _)| *other == label).map(|(_, entry)| entry);
            let is_left = entry.is_some();
            self.case(Promise::Cleanup)
                .excused_if(excuses.calls_hit(&label, at) || excuses.may_return(&label, entry))
                .fails_if(is_left, format_args!("{label} is still at the server after it gave up"));
            if !is_left {
                undone.insert(label, at);
            }
        }
    }

    /// Checks that no session has left a hold or a waiter behind. If an outage prevented a release, the hold has ended
    /// with its lease by now.
    pub(crate) fn all_shut_down(&self, lock: &LockState) {
        let State { leftovers, excuses, .. } = &*self.state.lock();
        let holds = lock.holds.iter().filter(|(_, hold)| !hold.is_cooling());
        let left = holds.chain(&lock.waiters).filter(|(_, entry)| !entry.is_stand_in());
        let mut all: BTreeMap<_, _> = leftovers.seen.iter().map(|label| (label, None)).collect();
        all.extend(left.map(|(label, entry)| (label, Some(entry))));
        for (label, entry) in all {
            self.case(Promise::Shutdown)
                .excused_if(excuses.is_dead(label) || excuses.prolonged.contains(label))
                .excused_if(excuses.may_return(label, entry))
                .fails_if(
                    entry.is_some(),
                    format_args!("{label} is still at the server after the shutdown"),
                );
        }
    }

    /// Checks after each command that every key expires, so that a process may die at any time.
    pub(super) fn keys_expire(&self, data: &View<'_>) {
        let problem = |key: &[u8]| format!("{} never expires", key.escape_ascii());
        self.case(Promise::KeysExpire).fails_with(data.lasting_keys().next().map(problem));
    }
}
