//! Fencing tokens grow (I5).

use std::collections::BTreeSet;

use leasehold_lua::Share;

use super::{Checker, Grant, State};
use crate::lock_state::{Entry, LockState};
use crate::promises::Promise;

/// Tokens may run this far ahead of the clock, because a passing hold takes 64 microseconds' worth of them.
const AHEAD_MS: u128 = 2;

#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// The writer with the highest fencing token so far.
    highest: Option<Grant>,
    /// Most clients have a `fence_memory` of zero.
    are_forgotten: bool,
    /// The server has lost the last token, and has not stored a higher one since.
    is_lost: bool,
    /// The highest time in milliseconds that the clock had reached before it was set.
    reached_ms: u128,
    /// The labels and owners of the holds that got their token without the last one.
    unfenced: BTreeSet<String>,
    /// The labels of the holds that a fault has brought back, and of their re-entries. They have an old token.
    pub(super) restored: BTreeSet<String>,
    /// The requests that have held the lock at a former primary. Their tokens are unknown to the new one.
    pub(super) deposed: BTreeSet<String>,
}

impl Tokens {
    pub(super) fn lost(&mut self) {
        self.is_lost = true;
    }

    pub(super) fn clock_set_back(&mut self, from_ms: u128) {
        self.reached_ms = self.reached_ms.max(from_ms + AHEAD_MS);
    }

    /// Notes a hold that gets a token. Without the last token, a reader gets none. A writer gets the time, which is too
    /// low only after the clock was set back, and until it has caught up.
    pub(super) fn granted(&mut self, label: &str, hold: &Entry, now_ms: u128) {
        self.restored.remove(label);
        if hold.share != Share::Read && now_ms > self.reached_ms {
            self.is_lost = false;
        } else if self.is_lost || self.are_forgotten {
            self.unfenced.extend([label.to_owned(), hold.owner.clone()]);
        }
    }

    /// Notes a hold that keeps the token of its owner's earlier ones.
    pub(super) fn reentered(&mut self, label: &str, hold: &Entry, before: &LockState) {
        let is_joined = |it: &Entry| it.owner == hold.owner && it.share == hold.share;
        if before.holds.iter().any(|(known, it)| is_joined(it) && self.restored.contains(known)) {
            self.restored.insert(label.to_owned());
        }
    }
}

impl Checker {
    pub(crate) fn expect_no_fence_memory(&self) {
        self.state.lock().tokens.are_forgotten = true;
    }

    /// Checks that the token of a writer is higher than all earlier ones, and that a reader gets the token of the last
    /// writer. An owner that acquires the lock again keeps its token.
    pub(super) fn check_token(&self, grant: &Grant) {
        let Grant { label, owner, share, token: Some(token), .. } = grant else { return };
        let State { tokens, excuses, .. } = &mut *self.state.lock();
        let grows = |highest: &Grant| match share {
            Share::Exclusive | Share::Passing if highest.owner != *owner => {
                Some(*token) > highest.token
            }
            Share::Exclusive | Share::Passing | Share::Read => Some(*token) >= highest.token,
            Share::Weight(_) => true,
        };
        let problem = tokens.highest.as_ref().filter(|highest| !grows(highest)).map(|highest| {
            let (before, highest) = (&highest.label, highest.token.unwrap_or_default());
            format!("{label} has token {token}, after {before} had {highest}")
        });
        if problem.is_none() && *share == Share::Exclusive && !tokens.deposed.contains(label) {
            tokens.highest = Some(grant.clone());
        }
        self.case(Promise::Tokens)
            .excused_if(tokens.unfenced.contains(label) || tokens.unfenced.contains(owner))
            // A reader's token is read when it learns of its grant, which can be after the loss.
            .excused_if(tokens.is_lost && *share == Share::Read && *token == 0)
            .excused_if(excuses.forgotten.contains(label) || tokens.restored.contains(label))
            .fails_with(problem);
    }
}
