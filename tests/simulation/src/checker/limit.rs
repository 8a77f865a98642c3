//! The limit of a semaphore is not above the number of a live process, unless it was set (I14, I22).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Checker;
use crate::lock_state::LockState;
use crate::promises::Promise;

/// How long a number counts at least after a call, whatever becomes of its process. It is a minute after the last call
/// that the server has recorded, and it records one in 10 s.
const COUNTS: Duration = Duration::from_secs(45);

/// A session states its number once in this time, unless the limit is higher.
const RESTATED_WITHIN: Duration = Duration::from_secs(5);

/// The numbers of the requests that let the lowest one apply.
#[derive(Debug, Default)]
pub(super) struct Numbers {
    /// By their labels, those that the server has not shown yet.
    expected: BTreeMap<String, u32>,
    /// For each number, the last request that arrived with it, and the time of the server, which a suspend advances too.
    arrived: BTreeMap<u32, (String, u128)>,
    /// The same for the numbers that the server has lost.
    lost: BTreeMap<u32, (String, u128)>,
    lost_at: Option<Instant>,
}

impl Numbers {
    /// The server has lost the numbers. Each of them counts again when it is next stated.
    pub(super) fn lost(&mut self) {
        self.lost_at = Some(Instant::now());
        self.lost.append(&mut self.arrived);
    }
}

impl Checker {
    /// This request is about to acquire permits, with this number as its limit.
    pub(crate) fn seeks_limit(&self, label: &str, number: u32) {
        self.state.lock().numbers.expected.insert(label.to_owned(), number);
    }

    /// Checks a command that has run during a pause. An adoption replaces a hold by one of the same owner, and a reclaim
    /// restores one, also from a former primary that had ended the pause.
    pub(super) fn check_pause(&self, before: &LockState, now: &LockState) {
        if before.is_paused && now.is_paused {
            let is_known = |owner| before.holds.iter().any(|(_, hold)| hold.owner == owner);
            let granted = now.holds.iter().find(|(label, it)| {
                let state = self.state.lock();
                let is_restored = state.is_reclaim(it) || state.tokens.deposed.contains(label);
                !it.is_cooling() && !is_known(it.owner.as_str()) && !is_restored
            });
            let problem = granted.map(|(label, _)| format!("{label} gets permits during a pause"));
            self.case(Promise::Pause).fails_with(problem);
        }
    }

    /// Checks a command that has changed the lock.
    pub(super) fn check_limit(&self, lock: &LockState) {
        let Numbers { expected, arrived, lost, lost_at } = &mut self.state.lock().numbers;
        for (label, _) in lock.entries() {
            if let Some(number) = expected.remove(label) {
                let may_be_unstated = lock.limit <= number
                    && lost_at.is_some_and(|at| at.elapsed() < RESTATED_WITHIN);
                let numbers = if may_be_unstated { &mut *lost } else { &mut *arrived };
                numbers.insert(number, (label.clone(), lock.now_ms));
            }
        }
        for numbers in [&mut *arrived, &mut *lost] {
            numbers.retain(|_, (_, at)| lock.now_ms < *at + COUNTS.as_millis());
        }
        let lowest = arrived.iter().chain(&*lost).next();
        if let Some((number, (label, _))) = lowest.filter(|_| !lock.is_limit_set) {
            self.case(Promise::LowestLimit).excused_if(arrived.is_empty()).fails_if(
                *number < lock.limit,
                format_args!("the limit is {}, although {label} has {number}", lock.limit),
            );
        }
    }
}
