//! Nothing is held or waited for after a failed request or a shutdown, and every key expires.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;
use crate::server::View;

/// How long a session may take to undo a request while nothing disturbs it.
const CLEANUP: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// The requests that have given up within the time for a cleanup, and when they did. The oldest is first.
    recent: VecDeque<(String, Instant)>,
    /// The earlier ones. An outage may have delayed their cleanup, and a late call may bring them back.
    earlier: BTreeMap<String, Instant>,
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
        let State { leftovers: Leftovers { recent, earlier, seen }, excuses, backlog, .. } =
            &mut *self.state.lock();
        for (label, _) in lock.entries() {
            if !seen.contains(label) {
                seen.insert(label.clone());
            }
        }
        let is_excused = |label: &str, at, entry: Option<&Entry>| {
            excuses.cleanup_hit(label, at)
                || backlog.was_saturated()
                || backlog.postponed_checks.is_some_and(|late_call| late_call >= at)
                || excuses.may_outlast(label, entry)
                || excuses.may_return(label, entry)
        };
        let judge = |label: &str, at, entry: Option<&Entry>| {
            self.case(Promise::Cleanup).excused_if(is_excused(label, at, entry)).fails_if(
                entry.is_some(),
                format_args!("{label} is still at the server after it gave up"),
            );
        };
        for (label, entry) in lock.entries() {
            // An excuse was counted when the time for the cleanup was over, and does not count at every change.
            if let Some(at) = earlier.get(label).filter(|at| !is_excused(label, **at, Some(entry)))
            {
                judge(label, *at, Some(entry));
            }
        }
        let overdue = recent.iter().take_while(|(_, at)| at.elapsed() > CLEANUP).count();
        for (label, at) in recent.drain(..overdue) {
            judge(
                &label,
                at,
                lock.entries().find(|(other, _)| *other == label).map(|(_, entry)| entry),
            );
            earlier.insert(label, at);
        }
    }

    /// Checks a session whose last request ended at `since`. It may have taken places that were for no request in
    /// particular.
    pub(crate) fn check_idle_session(&self, process: &str, since: Instant, lock: &LockState) {
        let own = format!("{process} ");
        let left = lock.entries().find(|(label, _)| label.starts_with(&own));
        self.case(Promise::Cleanup).excused_if(self.was_disturbed(since)).fails_with(
            left.map(|(label, _)| format!("{label} is still at the server, but nobody waits")),
        );
    }

    /// Checks that no session has left a hold or a waiter behind. If an outage prevented a release, the hold has ended
    /// with its lease by now.
    pub(crate) fn all_shut_down(&self, lock: &LockState) {
        let State { leftovers, excuses, detached, .. } = &*self.state.lock();
        let holds = lock.holds.iter().filter(|(_, hold)| !hold.is_cooling());
        let left = holds.chain(&lock.waiters).filter(|(_, entry)| !entry.is_stand_in());
        let mut all: BTreeMap<_, _> = leftovers.seen.iter().map(|label| (label, None)).collect();
        all.extend(left.map(|(label, entry)| (label, Some(entry))));
        for (label, entry) in all {
            // No session ends a hold that nobody has adopted.
            let is_detached = entry.is_some_and(|entry| detached.contains(&entry.owner));
            self.case(Promise::Shutdown)
                .excused_if(is_detached && excuses.is_prolonged(label, entry))
                .excused_if(excuses.is_dead(label))
                .excused_if(excuses.may_outlast(label, entry))
                .excused_if(excuses.may_return(label, entry))
                .fails_if(
                    entry.is_some(),
                    format_args!("{label} is still at the server after the shutdown"),
                );
        }
    }

    /// Checks after each command that every key expires, so that a process may die at any time. Only queued jobs and
    /// their indexes last.
    pub(super) fn keys_expire(&self, data: &View<'_>) {
        let problem = |key: &[u8]| format!("{} never expires", key.escape_ascii());
        let has_jobs = |key: &[u8]| {
            let suffix = key.rsplit(|byte| *byte == b'}').next();
            key.starts_with(b"lh1:queue:")
                && matches!(suffix, Some(b"" | b":jobs" | b":due" | b":oldest" | b":failed"))
        };
        self.case(Promise::KeysExpire)
            .fails_with(data.lasting_keys().find(|key| !has_jobs(key)).map(problem));
    }
}
