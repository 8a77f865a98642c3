//! Whether another server may take over from a master, so that job queues have to wait for a replica (I28).
//!
//! A master can't tell a replica that is down from one that was promoted. If a sole replica leaves or falls silent, queues
//! wait for as long as sessions need to follow a failover, and then rely on the append-only file. If several leave together,
//! the master is more likely to be the one that is cut off, so they wait until a replica is back.

use std::time::Duration;

use crate::clock::Moment;

const FAILOVER_TIME: Duration = Duration::from_secs(10);

/// What the replies of one incarnation of a master have shown.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Standby {
    /// The replicas that were heard within [`FAILOVER_TIME`].
    count: usize,
    /// For how long none had been heard, when the master last listed any.
    silence: Duration,
    /// Until then, the loss of the last replica counts as that of several.
    several_until: Option<Moment>,
    needed_until: Option<Moment>,
}

impl Standby {
    /// The state after a reply that shows, `at` this moment, how long each replica has been silent.
    pub(crate) fn after(self, silences: &[Duration], at: Moment) -> Self {
        let count = silences.iter().filter(|silence| **silence < FAILOVER_TIME).count();
        let silence = silences.iter().min().copied().unwrap_or(self.silence);
        let mut next = Self { count, silence, ..self };
        if count > 0 {
            next.needed_until = Some(Moment::NEVER);
            if self.count > 1 {
                next.several_until = Some(at.plus(FAILOVER_TIME));
            }
        } else if self.count == 1 && self.several_until.is_none_or(|until| until <= at) {
            next.needed_until = Some(at.plus(FAILOVER_TIME.saturating_sub(silence)));
        }
        next.needed_until = next.needed_until.filter(|until| *until > at);
        next
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.needed_until.is_some()
    }

    /// Whether the wait for a replica may end soon, so that the master has to be asked often.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.needed_until.is_some_and(|until| until != Moment::NEVER)
            || (self.count == 1 && self.silence > Duration::from_secs(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a replica is needed after each reply. A reply has its time and the silences, in seconds.
    fn needs(replies: &[(u64, &[u64])]) -> Vec<bool> {
        let mut standby = Standby::default();
        let read = |(at, silences): &(u64, &[u64])| {
            let silences = Vec::from_iter(silences.iter().map(|it| Duration::from_secs(*it)));
            standby = standby.after(&silences, Moment::FIRST.plus(Duration::from_secs(*at)));
            standby.is_needed()
        };
        replies.iter().map(read).collect()
    }

    #[test]
    fn sole_replica_is_awaited_for_ten_seconds_and_again_when_it_is_back() {
        let replies: [(_, &[_]); 6] =
            [(0, &[]), (1, &[0]), (2, &[]), (11, &[]), (12, &[]), (13, &[0])];
        assert_eq!(needs(&replies), [false, true, true, true, false, true]);
    }

    #[test]
    fn silence_counts_towards_the_ten_seconds() {
        assert_eq!(needs(&[(0, &[0]), (9, &[9]), (10, &[10])]), [true, true, false]);
        assert_eq!(needs(&[(8, &[8]), (9, &[]), (11, &[])]), [true, true, false]);
    }

    #[test]
    fn replicas_that_leave_together_are_awaited_until_one_is_back() {
        assert_eq!(needs(&[(0, &[0, 0]), (1, &[]), (9000, &[])]), [true; 3]);
        assert_eq!(needs(&[(0, &[0, 0]), (10, &[10, 9]), (11, &[11, 10]), (99, &[])]), [true; 4]);
    }

    #[test]
    fn replicas_that_leave_one_by_one_are_not() {
        let replies: [(_, &[_]); 4] = [(0, &[0, 0]), (1, &[0]), (11, &[]), (21, &[])];
        assert_eq!(needs(&replies), [true, true, true, false]);
    }
}
