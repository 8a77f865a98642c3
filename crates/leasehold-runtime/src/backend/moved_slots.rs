//! The slots that have just changed their master.
//!
//! Scripts presume a waiter dead, and skip it, if its session's Pub/Sub channel has no subscriber. But a new master has
//! no subscribers until the other sessions have found it, so the first release there would skip every healthy waiter.
//!
//! So for a while after a session sees the change, its calls for fair locks carry a flag that makes scripts skip only
//! expired waiters. The period is one turn (the time that a waiter has to collect a grant). That
//! is long enough: each waiter calls Redis at least twice in that time, and so finds the new master.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::address::Address;
use crate::clock::{AtomicMoment, Moment, now};
use crate::sync::Mutex;

/// Enough for one range per cluster slot.
const MAX_RANGES: usize = 16_384;

/// The masters that slots have had within the last period.
pub(crate) struct MovedSlots {
    period: Duration,
    /// The oldest comes first.
    former: Mutex<VecDeque<FormerMaster>>,
    /// The end of the latest period, so that calls usually need no lock.
    end: AtomicMoment,
}

struct FormerMaster {
    slots: RangeInclusive<u16>,
    master: Address,
    until: Moment,
}

impl MovedSlots {
    pub(crate) fn new(period: Duration) -> Self {
        Self { period, former: Mutex::default(), end: AtomicMoment::new(Moment::FIRST) }
    }

    /// Records the masters that these slots have had until now.
    pub(super) fn begin(&self, ranges: impl IntoIterator<Item = (RangeInclusive<u16>, Address)>) {
        let mut former = self.former.lock();
        let until = now().plus(self.period);
        former.extend(ranges.into_iter().map(|(slots, master)| FormerMaster {
            slots,
            master,
            until,
        }));
        while former.len() > MAX_RANGES || former.front().is_some_and(|it| it.until.passed()) {
            former.pop_front();
        }
        self.end.set(until);
    }

    /// Whether any slot may have moved within the last period.
    pub(super) fn is_active(&self, at: Moment) -> bool {
        at < self.end.get()
    }

    /// Whether the slot has had another master than `server` within the last period.
    pub(super) fn covers(&self, slot: u16, server: &Address, at: Moment) -> bool {
        let former = self.former.lock();
        former.iter().any(|it| it.slots.contains(&slot) && at < it.until && it.master != *server)
    }
}
