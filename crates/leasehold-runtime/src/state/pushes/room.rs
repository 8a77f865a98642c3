//! Divides a window's room among its send queues: in order of arrival, except that one which has its whole share is skipped.

use std::collections::BTreeMap;
use std::hash::Hash;

use rustc_hash::FxHashMap;

/// A link of 100 Mbit/s carries this much within the default response timeout. Less would slow a distant server down.
const SEND_QUEUE_BYTES: usize = 16 * 1024 * 1024;
const SEND_QUEUE_PUSHES: usize = 4096;

/// A send queue that is stuck leaves room for the largest payload of another.
const WINDOW_BYTES: usize = SEND_QUEUE_BYTES + 1024 * 1024;

/// Up to this load, callers send their own pushes. So those that nobody polls can't fill the window.
const DIRECT_BYTES: usize = SEND_QUEUE_BYTES / 4;

/// The room that a payload takes. A least weight bounds the number of pushes too.
fn weight(bytes: usize) -> usize {
    bytes.clamp(SEND_QUEUE_BYTES / SEND_QUEUE_PUSHES, SEND_QUEUE_BYTES)
}

/// Pushes are named by their send queue `L` and a number, which rises with each arrival.
pub(super) struct Room<L> {
    used: usize,
    /// Only send queues that have pushes.
    shares: FxHashMap<L, Share>,
}

/// The weights of a send queue's pushes, by their numbers.
#[derive(Default)]
struct Share {
    waiting: BTreeMap<u64, usize>,
    admitted: BTreeMap<u64, usize>,
    /// The sum of `admitted`.
    used: usize,
}

impl<L: Copy + Eq + Hash> Room<L> {
    /// Adds a push with a payload of `bytes`. It waits until [`admit_next`](Self::admit_next) reaches it.
    pub(super) fn add(&mut self, send_queue: L, number: u64, bytes: usize) {
        self.shares.entry(send_queue).or_default().waiting.insert(number, weight(bytes));
    }

    /// Gives room to the next waiting push if it fits, and returns its send queue.
    pub(super) fn admit_next(&mut self) -> Option<L> {
        let fronts = self.shares.iter_mut().filter_map(|(send_queue, share)| {
            let (&number, &weight) = share.waiting.first_key_value()?;
            (share.used + weight <= SEND_QUEUE_BYTES).then_some((
                number,
                weight,
                *send_queue,
                share,
            ))
        });
        let (number, weight, send_queue, share) = fronts.min_by_key(|(number, ..)| *number)?;
        if self.used + weight > WINDOW_BYTES {
            return None;
        }
        share.waiting.remove(&number);
        share.admitted.insert(number, weight);
        share.used += weight;
        self.used += weight;
        Some(send_queue)
    }

    /// Removes a push in either state. Does nothing if it is gone.
    pub(super) fn remove(&mut self, send_queue: L, number: u64) {
        let Some(share) = self.shares.get_mut(&send_queue) else { return };
        share.waiting.remove(&number);
        let freed = share.admitted.remove(&number).unwrap_or(0);
        share.used -= freed;
        self.used -= freed;
        if share.waiting.is_empty() && share.admitted.is_empty() {
            self.shares.remove(&send_queue);
        }
    }

    pub(super) fn is_admitted(&self, send_queue: L, number: u64) -> bool {
        self.shares.get(&send_queue).is_some_and(|share| share.admitted.contains_key(&number))
    }

    pub(super) fn first_waiting(&self, send_queue: L) -> Option<u64> {
        self.shares.get(&send_queue)?.waiting.keys().next().copied()
    }

    pub(super) fn allows_direct_push(&self, bytes: usize) -> bool {
        self.used + weight(bytes) <= DIRECT_BYTES
    }
}

impl<L> Default for Room<L> {
    fn default() -> Self {
        Self { used: 0, shares: FxHashMap::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    fn room_with(pushes: &[(char, usize)]) -> Room<char> {
        let mut room = Room::default();
        for (number, &(send_queue, bytes)) in (0..).zip(pushes) {
            room.add(send_queue, number, bytes);
        }
        room
    }

    fn admit(room: &mut Room<char>) -> String {
        std::iter::from_fn(|| room.admit_next()).collect()
    }

    #[test]
    fn only_a_full_send_queue_is_overtaken() {
        let mut room = room_with(&[('a', 16 * MIB), ('a', 0), ('b', 0), ('b', MIB), ('c', 0)]);
        assert_eq!(admit(&mut room), "ab");
        room.remove('a', 0);
        assert_eq!(admit(&mut room), "abc");
    }

    #[test]
    fn empty_payloads_are_bounded_by_their_number() {
        assert_eq!(admit(&mut room_with(&vec![('a', 0); 5000])).len(), 4096);
    }

    #[test]
    fn removal_frees_room_once_and_leaves_nothing() {
        let mut room = room_with(&[('a', 8 * MIB); 5]);
        assert_eq!(admit(&mut room), "aa");
        for number in [0, 0, 2] {
            room.remove('a', number);
        }
        assert_eq!(admit(&mut room), "a");
        assert!(room.is_admitted('a', 3));
        for number in 0..5 {
            room.remove('a', number);
        }
        assert!(room.used == 0 && room.shares.is_empty());
    }
}
