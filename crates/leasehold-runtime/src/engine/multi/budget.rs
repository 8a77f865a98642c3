//! Divides a multi-lock's wait among its member locks. The caller passes the current time in.
//!
//! When the wait ends, the remaining members may well be free, and only a call can tell. So they share one short grace
//! period, the *overtime*, in which each is tried without queueing. Time spent after the deadline on leaving a queue,
//! or on a quarantine's *confirmation* by replicas, counts against the overtime.

use std::time::Duration;

use crate::clock::Moment;
use crate::ops::{CONFIRM_TIMEOUT, MIN_WAIT};

/// When a wait is over, the members that are left have this long together.
pub(crate) const MAX_OVERTIME: Duration = Duration::from_millis(200);

pub(super) struct Budget {
    until: Moment,
    /// The caller does not wait, so each member gets one full attempt.
    pub(super) is_try: bool,
    has_quarantine: bool,
    /// When the overtime ends, once it has begun.
    overtime: Option<Moment>,
    /// An earlier call has used a part of the time.
    pub(super) has_asked: bool,
}

/// The time for one step.
pub(super) struct Allowance {
    pub(super) time: Duration,
    /// The step must not queue, and gets no extra time for a confirmation.
    pub(super) is_overtime: bool,
    /// Earlier calls may have left less than a round trip, so a timeout does not indicate an outage.
    pub(super) is_cut_short: bool,
}

pub(super) const UNLIMITED: Allowance =
    Allowance { time: Duration::MAX, is_overtime: false, is_cut_short: false };

impl Budget {
    pub(super) fn new(now: Moment, wait: Duration, has_quarantine: bool) -> Self {
        let until = now.plus(wait);
        let is_try = wait < MIN_WAIT;
        Self { until, is_try, has_quarantine, overtime: None, has_asked: false }
    }

    /// The time to acquire the next member.
    pub(super) fn for_member(&mut self, now: Moment) -> Allowance {
        let is_overtime = self.until.since(now) < MIN_WAIT && !self.is_try;
        let time = if is_overtime { self.overtime_left(now) } else { self.until.since(now) };
        let has_asked = std::mem::replace(&mut self.has_asked, true);
        Allowance {
            time,
            is_overtime,
            is_cut_short: has_asked && time < MAX_OVERTIME && !self.is_try,
        }
    }

    /// The time to restart the fixed leases, when all members are held.
    pub(super) fn for_restart(&mut self, now: Moment) -> Allowance {
        let left = self.until.since(now);
        let is_overtime = left < MIN_WAIT;
        let time = if is_overtime { self.overtime_left(now) } else { left.max(MAX_OVERTIME) };
        Allowance { time, is_overtime, is_cut_short: time < MAX_OVERTIME }
    }

    /// A confirmation may outlast the wait. If a step still runs at this moment, call [`overrun`](Self::overrun).
    pub(super) fn alarm(&self) -> Moment {
        let is_set = self.has_quarantine && !self.is_try && self.overtime.is_none();
        if is_set { self.until } else { Moment::NEVER }
    }

    /// Begins the overtime in the middle of a step. It lasts as long as one confirmation may.
    pub(super) fn overrun(&mut self, now: Moment) {
        self.overtime = Some(now.plus(CONFIRM_TIMEOUT));
    }

    /// A member was granted. The time by which it was `overdue` is a part of the overtime.
    pub(super) fn granted(&mut self, now: Moment, overdue: Duration) {
        if !overdue.is_zero() {
            self.overtime_left(now.minus(overdue));
        }
    }

    /// Returns the remaining overtime, and starts it at `now` if it has not begun.
    fn overtime_left(&mut self, now: Moment) -> Duration {
        self.overtime.get_or_insert(now.plus(MAX_OVERTIME)).since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Times are in milliseconds since the acquire began.
    enum Action {
        Member(u64),
        Restart(u64),
        /// The future is polled in the middle of a step.
        Poll(u64),
        /// A member is granted, and is overdue by the second time.
        Granted(u64, u64),
    }
    use Action::{Granted, Member, Poll, Restart};

    /// The rule, the wait, whether there is a quarantine, the steps, and the fields of the last allowance.
    type Row = (&'static str, u64, bool, &'static [Action], (u64, bool, bool));

    #[rustfmt::skip]
    const ROWS: [Row; 14] = [
        ("members share the wait", 900, false, &[Member(0), Member(300)], (600, false, false)),
        ("the first call is never cut short", 5, false, &[Member(0)], (5, false, false)),
        ("a try has no overtime", 0, true, &[Member(0), Poll(9), Member(10)], (0, false, false)),
        ("overtime counts from its beginning", 50, false, &[Member(0), Member(249)], (200, true, false)),
        ("the rest of the overtime is cut short", 50, false, &[Member(50), Member(249)], (1, true, true)),
        ("the rest of a wait is cut short", 50, false, &[Member(0), Member(48)], (2, false, true)),
        ("a confirmation uses up overtime", 50, true, &[Member(0), Poll(50), Member(280)], (20, true, true)),
        ("so does leaving a queue", 50, false, &[Member(0), Granted(200, 150), Member(200)], (50, true, true)),
        ("nothing else does", 50, false, &[Member(0), Poll(50), Member(280)], (200, true, false)),
        ("a late poll gets a whole confirmation", 50, true, &[Member(0), Poll(999), Member(999)], (250, true, false)),
        ("a suspend adds no overtime", 50, true, &[Member(0), Poll(50), Poll(999), Member(999)], (0, true, true)),
        ("a restart has the rest of the wait", 900, false, &[Restart(300)], (600, false, false)),
        ("but at least an overtime", 50, false, &[Restart(48)], (200, false, false)),
        ("which it shares with the members", 50, false, &[Member(50), Restart(200)], (50, true, true)),
    ];

    #[test]
    fn steps_share_one_wait_and_one_overtime() {
        let ms = Duration::from_millis;
        let at = |time| Moment::NEVER.minus(ms(10_000)).plus(ms(time));
        for (rule, wait, has_quarantine, steps, (time, is_overtime, is_cut_short)) in ROWS {
            let mut budget = Budget::new(at(0), ms(wait), has_quarantine);
            let mut last = None;
            for step in steps {
                match *step {
                    Member(now) => last = Some(budget.for_member(at(now))),
                    Restart(now) => last = Some(budget.for_restart(at(now))),
                    Poll(now) if budget.alarm() <= at(now) => budget.overrun(at(now)),
                    Poll(_) => {}
                    Granted(now, overdue) => budget.granted(at(now), ms(overdue)),
                }
            }
            let last = last.map(|it| (it.time, it.is_overtime, it.is_cut_short));
            assert_eq!(last, Some((ms(time), is_overtime, is_cut_short)), "{rule}");
        }
    }
}
