//! The limit of a semaphore is not above the number of a live process, unless it was set (I14, I22).

use std::collections::BTreeMap;
use std::time::Duration;

use super::Checker;
use crate::lock_state::LockState;
use crate::promises::Promise;

/// How long a number counts at least after a call, whatever becomes of its process. It is a minute after the last call
/// that the server has recorded, and it records one in 10 s.
const COUNTS: Duration = Duration::from_secs(45);

/// The numbers of the requests that let the lowest one apply.
#[derive(Debug, Default)]
pub(super) struct Numbers {
    /// By their labels, those that the server has not shown yet.
    expected: BTreeMap<String, u32>,
    /// For each number, the last request that arrived with it, and the time of the server, which a suspend advances too.
    arrived: BTreeMap<u32, (String, u128)>,
}

impl Checker {
    /// This request is about to acquire permits, with this number as its limit.
    pub(crate) fn seeks_limit(&self, label: &str, number: u32) {
        self.state.lock().numbers.expected.insert(label.to_owned(), number);
    }

    /// Checks a command that has changed the lock. A server that loses data also forgets the numbers.
    pub(super) fn check_limit(&self, lock: &LockState) {
        let mut state = self.state.lock();
        let is_excused = state.excuses.lost_data;
        let Numbers { expected, arrived } = &mut state.numbers;
        for (label, _) in lock.holds.iter().chain(&lock.waiters) {
            if let Some(number) = expected.remove(label) {
                arrived.insert(number, (label.clone(), lock.now_ms));
            }
        }
        let lowest = arrived.iter().find(|(_, (_, at))| lock.now_ms < at + COUNTS.as_millis());
        if let Some((number, (label, _))) = lowest.filter(|_| !lock.is_limit_set) {
            self.case(Promise::LowestLimit).excused_if(is_excused).fails_if(
                *number < lock.limit,
                format_args!("the limit is {}, although {label} has {number}", lock.limit),
            );
        }
    }
}
