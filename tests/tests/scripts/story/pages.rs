//! Listings that continue after a cursor.

use leasehold_lua::inspect::{Inspection, Listed, QueueReply, Waiting};

use super::{KINDS, Story, VERBS, keys, same};
use crate::rules::Kind;
use crate::server::Outcome;

const PAGE_LENGTH: u32 = 2;

impl Story<'_> {
    /// Uses each entry as a cursor: as it is, as if it had ended, and as if it had been renewed.
    pub(super) fn list_pages(&mut self, at: usize) -> Outcome {
        let waiters = self.locks[at].queue(u32::MAX).waiting;
        for (index, last) in waiters.iter().enumerate() {
            self.expect_waiters(at, last, &waiters[index + 1..])?;
            let ended = Waiting { id: b"ended".to_vec(), ..last.clone() };
            let first = waiters.partition_point(|waiter| waiter.ticket < last.ticket);
            self.expect_waiters(at, &ended, &waiters[first..])?;
        }
        if KINDS[at] == Kind::Exclusive {
            return Ok(());
        }
        let mut holds = self.locks[at].inspect().holds;
        holds.sort_by_key(|hold| (hold.deadline_ms, !hold.cooling));
        for (index, last) in holds.iter().enumerate() {
            self.expect_holds(at, last, &holds[index + 1..])?;
            let ended = Listed { id: b"ended".to_vec(), ..last.clone() };
            let renewed = Listed { deadline_ms: last.deadline_ms - 20_000, ..last.clone() };
            for cursor in [ended, renewed] {
                let first = holds.partition_point(|hold| hold.deadline_ms < cursor.deadline_ms);
                self.expect_holds(at, &cursor, &holds[first..])?;
            }
        }
        Ok(())
    }

    fn expect_waiters(&mut self, at: usize, last: &Waiting, rest: &[Waiting]) -> Outcome {
        let call = VERBS[at].queue(&keys(at), PAGE_LENGTH, Some(last));
        same(&&*self.once(&call, QueueReply::decode)?.waiting, &page_of(rest))
    }

    fn expect_holds(&mut self, at: usize, last: &Listed, rest: &[Listed]) -> Outcome {
        let call = VERBS[at].inspect(&keys(at), PAGE_LENGTH, Some(last));
        let found = self.once(&call, Inspection::decode)?;
        let lock = &self.locks[at];
        same(&(found.holds.len() as u64 + found.unlisted), &(lock.holds.len() as u64))?;
        same(&found.pause_ms, &lock.rest_of_pause_ms())?;
        same(&&*found.holds, &page_of(rest))
    }
}

fn page_of<T>(rest: &[T]) -> &[T] {
    &rest[..rest.len().min(PAGE_LENGTH as usize)]
}
