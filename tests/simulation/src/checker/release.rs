//! A release returns the right result, and a released hold never comes back.

use leasehold_runtime::{Lost, LostReason, Owner, ReleaseError};
use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;

/// A hold just before its release.
#[derive(Debug)]
pub(crate) struct BeforeRelease {
    pub(crate) label: String,
    pub(crate) owner: String,
    /// Whether the guard reports the lock as held.
    pub(crate) is_held: bool,
    /// The hold at the server, if it still exists there.
    pub(crate) at_server: Option<Entry>,
    pub(crate) since: Instant,
}

impl State {
    /// A late call or a step of the clock may bring back a hold that the server has lost. Then its release cannot notice
    /// the loss.
    pub(super) fn note_holds(&mut self, lock: &LockState) {
        self.vanished.retain(|id, label| {
            lock.holds.iter().all(|(other, hold)| other != label && hold.id != *id)
        });
    }
}

impl Checker {
    /// An owner was detached. From now on any process may adopt its holds.
    pub(crate) fn detached(&self, owner: &Owner) {
        self.state.lock().detached.insert(owner.as_str().to_owned());
    }

    pub(crate) fn released(&self, before: &BeforeRelease, result: &Result<(), ReleaseError>) {
        let BeforeRelease { label, owner, is_held, at_server, since } = before;
        self.release_ended(label, *since, result.as_ref().err());
        let had_two_primaries = self.state.lock().excuses.had_two_primaries(*since);
        let case = self.case(Promise::ReleaseResult).excused_if(had_two_primaries);
        let is_void = matches!(result, Err(ReleaseError::Lost(it)) if it.reason == LostReason::Expired)
            && self.state.lock().may_have_missed_a_master(label);
        let State { released, vanished, detached, excuses, .. } = &mut *self.state.lock();
        if result.is_ok() && vanished.values().any(|lost| lost == label) {
            return case.fails_with(Some(format!(
                "the release of {label} succeeds, but the server had lost its hold"
            )));
        }
        if result.is_ok() && !had_two_primaries {
            released.extend(at_server.as_ref().map(|hold| hold.id.clone()));
        }
        // If the server's clock runs fast, a lease may end up to one percent earlier.
        let took = since.elapsed() + excuses.suspended_since(*since);
        let outlasts = |hold: &Entry| took < hold.left * 98 / 100;
        let problem = match (result, at_server) {
            (Ok(()), None) => Some("succeeds, but it had lost the lock".to_owned()),
            (Err(ReleaseError::Lost(Lost { reason, .. })), Some(hold))
                if *is_held && outlasts(hold) =>
            {
                Some(format!("reports a lost lock ({reason}), but it held the lock"))
            }
            _ => None,
        };
        case.excused_if(excuses.forgotten.contains(label) || excuses.revived.contains(label))
            .excused_if(detached.contains(owner) || is_void)
            .fails_with(problem.map(|problem| format!("the release of {label} {problem}")));
    }

    /// An upgrade or a downgrade has ended this hold. It must not have come back meanwhile, and must not later.
    pub(crate) fn exchanged(&self, label: &str, old: Option<Entry>) {
        let Some(old) = old else { return };
        let State { released, lock, excuses, .. } = &mut *self.state.lock();
        let is_back = lock.holds.iter().any(|(_, hold)| hold.id == old.id);
        self.case(Promise::NoReturn)
            .excused_if(excuses.may_return(label, Some(&old)))
            .fails_if(is_back, format_args!("{label} still has the hold that it has exchanged"));
        released.insert(old.id);
    }

    /// Checks a command that has changed the lock. A late copy of a call must not bring back a released hold (I9).
    pub(super) fn check_released(&self, before: &LockState, now: &LockState) {
        let State { released, excuses, .. } = &*self.state.lock();
        let is_new = |hold: &Entry| {
            !hold.is_cooling() && before.holds.iter().all(|(_, other)| other.id != hold.id)
        };
        for (label, hold) in now.holds.iter().filter(|(_, hold)| is_new(hold) && !now.has_parts) {
            self.case(Promise::NoReturn)
                .excused_if(excuses.may_return(label, Some(hold)))
                .fails_if(
                    released.contains(&hold.id),
                    format_args!("{label} holds the lock again although it was released"),
                );
        }
    }
}
