//! Remembers which masters each sentinel has named, and which masters the session has followed.

use std::collections::VecDeque;

use super::{Vote, Voter};
use crate::backend::address::Address;
use crate::backend::connection_id::ConnectionId;

const MAX_ENTRIES: usize = 64;

/// Both lists begin with their latest entry.
#[derive(Default)]
pub(in crate::backend) struct History {
    votes: VecDeque<(Voter, Option<ConnectionId>, Address)>,
    followed: VecDeque<Address>,
}

impl History {
    pub(in crate::backend) fn record_vote(&mut self, vote: &Vote) {
        remember(
            &mut self.votes,
            (vote.voter.clone(), vote.connection.clone(), vote.master.clone()),
        );
    }

    pub(in crate::backend) fn record_master(&mut self, master: &Address) {
        remember(&mut self.followed, master.clone());
    }

    /// Whether the sentinel of this vote has named `master` on the same connection, so without a restart in between.
    pub(in crate::backend) fn has_named(&self, vote: &Vote, master: &Address) -> bool {
        let earlier = (vote.voter.clone(), vote.connection.clone(), master.clone());
        vote.connection.is_some() && self.votes.contains(&earlier)
    }

    pub(in crate::backend) fn has_followed(&self, master: &Address) -> bool {
        self.followed.contains(master)
    }

    /// The masters that a sentinel has named, the latest first.
    pub(super) fn named_by(&self, voter: &Voter) -> impl Iterator<Item = &Address> {
        self.votes.iter().filter(move |(it, ..)| it == voter).map(|(.., master)| master)
    }
}

fn remember<T: PartialEq>(entries: &mut VecDeque<T>, entry: T) {
    entries.retain(|it| *it != entry);
    entries.push_front(entry);
    entries.truncate(MAX_ENTRIES);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_and_repeats_displace_nothing() {
        let mut entries = VecDeque::new();
        (0..1000).chain([999; 1000]).for_each(|entry| remember(&mut entries, entry));
        assert!(entries.into_iter().eq((0..1000).rev().take(MAX_ENTRIES)));
    }
}
