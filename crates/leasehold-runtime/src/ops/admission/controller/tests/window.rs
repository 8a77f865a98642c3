//! Tests of the congestion window, and of the turns that locks take in it.

use std::time::Duration;

use super::Input::{Answer, Congest, Fire, Join, Leave};
use super::{OWN, Rig, WAIT, at_once};
use crate::backend::Pace;
use crate::ops::admission::controller::Verdict::Granted;
use crate::ops::admission::controller::throttle::Timer::Observation;
use crate::ops::admission::controller::window::{MAX_WINDOW, MIN_WINDOW, SATURATED_WINDOW};
use crate::ops::admission::controller::{LatencySample, MAX_QUEUEING_DELAY};

fn rig_for_many_locks(count: usize) -> Rig {
    let mut rig = Rig::default();
    for lock in 0..count {
        rig.lock = lock.to_be_bytes().into();
        rig.elapsed += Duration::from_millis(1);
        rig.play(Join(1, WAIT, 1));
    }
    rig
}

#[test]
fn locks_get_the_connection_by_turns_the_oldest_and_the_newest() {
    let mut rig = rig_for_many_locks(MAX_WINDOW + 100);
    assert_eq!(rig.calls.len(), MAX_WINDOW);
    let next: Vec<_> = (1..=4).map(|call| rig.play(Answer(call, Granted))).collect();
    assert_eq!(
        next,
        ["w1025 sends c1025", "w1124 sends c1026", "w1026 sends c1027", "w1123 sends c1028"]
    );
}

#[test]
fn locks_keep_their_order_while_all_fit() {
    let mut rig = Rig::default();
    for _ in 0..3 {
        rig.add_burst(1);
        rig.elapsed += 2 * MAX_QUEUEING_DELAY;
    }
    assert_eq!(rig.run_steps(), "w1 sends c1, w2 sends c2, w3 sends c3");
}

#[test]
fn locks_of_one_burst_keep_their_order() {
    let mut rig = Rig::default();
    rig.add_burst(MAX_WINDOW + 100);
    assert_eq!(rig.run_steps(), "w1 sends c1 … w1024 sends c1024");
    let next = [1, 2].map(|call| rig.play(Answer(call, Granted)));
    assert_eq!(next, ["w1025 sends c1025", "w1026 sends c1026"]);
}

#[test]
fn short_wait_overtakes_a_patient_burst() {
    let mut rig = Rig { limit: Duration::from_secs(5), ..Rig::default() };
    rig.add_burst(MAX_WINDOW + 100);
    rig.run_steps();
    rig.limit = Duration::from_millis(100);
    rig.add_burst(1);
    let next = [1, 2].map(|call| rig.play(Answer(call, Granted)));
    assert_eq!(next, ["w1025 sends c1025", "w1125 sends c1026"]);
}

impl Rig {
    /// Adds acquires of new locks, and runs no step.
    fn add_burst(&mut self, count: usize) {
        for _ in 0..count {
            let lock = self.waiters.len().to_be_bytes().into();
            self.waiters.push(self.controller.join(&lock, OWN, 1, self.wait(), true).0);
        }
    }

    /// Answers two windows of calls, and returns how many are in flight then. `sample` gets that number too.
    fn in_flight_after(&mut self, sample: impl Fn(u32) -> LatencySample) -> usize {
        for _ in 0..2 * MAX_WINDOW + 2 * MIN_WINDOW {
            let in_flight = self.unanswered.len().try_into().unwrap();
            self.answer(self.unanswered[0], Granted, sample(in_flight));
            self.run_steps();
        }
        self.unanswered.len()
    }
}

fn rig_with_full_window() -> Rig {
    let mut rig = rig_for_many_locks(10 * MAX_WINDOW);
    assert_eq!(rig.in_flight_after(|_| at_once()), MAX_WINDOW);
    assert!(!rig.controller.holds_back(b"another lock"));
    rig
}

fn late(latency: Duration) -> LatencySample {
    LatencySample { latency, ..at_once() }
}

#[test]
fn window_shrinks_while_the_server_is_slow() {
    let mut rig = rig_with_full_window();
    let in_flight = rig.in_flight_after(|calls| late(MAX_QUEUEING_DELAY * calls / 100));
    assert!(in_flight.abs_diff(100) <= 2, "{in_flight}");
    assert!(rig.controller.holds_back(b"another lock"));
    assert_eq!(rig.in_flight_after(|_| at_once()), MAX_WINDOW);
}

#[test]
fn window_shrinks_while_cancellations_wait() {
    let mut rig = rig_with_full_window();
    let in_flight = rig.in_flight_after(|_| LatencySample { cancels_wait: true, ..at_once() });
    assert_eq!(in_flight, MIN_WINDOW / 2);
    assert_eq!(rig.in_flight_after(|_| at_once()), MAX_WINDOW);
}

#[test]
fn window_that_gave_way_reopens_while_cancellations_wait() {
    for (shows_load, expected) in [(false, MIN_WINDOW / 2), (true, SATURATED_WINDOW)] {
        let mut rig = rig_with_full_window();
        let slow = LatencySample { cancels_wait: true, ..late(Duration::from_millis(450)) };
        for _ in 0..MAX_WINDOW {
            rig.answer(rig.unanswered[0], Granted, LatencySample { pace: Pace::Saturated, ..slow });
            rig.run_steps();
        }
        rig.controller.pause_ended();
        rig.run_steps();
        let excused = LatencySample { pace: Pace::Excused, shows_load, ..slow };
        assert_eq!(rig.in_flight_after(|_| excused), expected);
    }
}

#[test]
fn window_closes_and_pauses_at_a_saturated_server() {
    let mut rig = rig_with_full_window();
    let saturated = LatencySample { pace: Pace::Saturated, ..late(Duration::from_millis(450)) };
    let mut effects = String::new();
    for _ in 0..MAX_WINDOW {
        rig.answer(rig.unanswered[0], Granted, saturated);
        effects = rig.run_steps();
    }
    assert_eq!((rig.unanswered.len(), &*effects), (0, "pause 900ms"));
    rig.controller.pause_ended();
    rig.run_steps();
    assert_eq!(rig.unanswered.len(), SATURATED_WINDOW);
    assert_eq!(rig.in_flight_after(|_| at_once()), MAX_WINDOW);
}

#[test]
fn window_reopens_if_the_server_has_moved_away() {
    let mut rig = rig_with_full_window();
    assert_eq!(rig.in_flight_after(|_| late(4 * MAX_QUEUEING_DELAY)), MAX_WINDOW);
}

#[test]
fn window_of_a_distant_server_reopens_in_fewer_round_trips() {
    for (round_trip, expected) in [(1, 32), (40, 48), (100, 64), (1_000, 64)] {
        let sample = late(Duration::from_millis(round_trip));
        let mut rig = rig_with_full_window();
        let closed = rig.in_flight_after(|_| LatencySample { cancels_wait: true, ..sample });
        for _ in 0..closed {
            rig.answer(rig.unanswered[0], Granted, sample);
            rig.run_steps();
        }
        assert_eq!((closed, rig.unanswered.len()), (16, expected), "{round_trip} ms");
    }
}

#[test]
fn window_grows_by_one_call_in_a_round_trip_only_at_a_standing_queue() {
    for (shows_standing_queue, expected) in [(true, 64), (false, MAX_WINDOW)] {
        let sample = LatencySample {
            pace: Pace::Late,
            shows_standing_queue,
            ..late(Duration::from_millis(200))
        };
        let mut rig = rig_with_full_window();
        let closed = rig.in_flight_after(|_| LatencySample { cancels_wait: true, ..sample });
        rig.add_burst(2 * MAX_WINDOW);
        for _ in 0..(closed..64).sum() {
            rig.answer(rig.unanswered[0], Granted, sample);
            rig.run_steps();
        }
        assert_eq!(rig.unanswered.len(), expected);
        assert_eq!(rig.in_flight_after(|_| at_once()), MAX_WINDOW);
    }
}

#[test]
fn blocked_thread_is_no_congestion() {
    let blocked = |calls| LatencySample {
        latency: MAX_QUEUEING_DELAY * calls,
        was_blocked: true,
        ..at_once()
    };
    assert_eq!(rig_with_full_window().in_flight_after(blocked), MAX_WINDOW);
}

#[test]
fn stall_shrinks_the_window_until_replies_come() {
    let mut rig = rig_for_many_locks(1);
    rig.controller.stalled();
    rig.play(Join(4 * MAX_WINDOW, OWN, 1));
    assert_eq!(rig.unanswered.len(), MAX_WINDOW / 4);
    assert!(!rig.controller.holds_back(b"another lock"));
    assert_eq!(rig.in_flight_after(|_| at_once()), MAX_WINDOW);
}

#[test]
fn idle_connection_gets_the_whole_window() {
    let mut rig = rig_for_many_locks(1);
    rig.play(Congest);
    assert!(rig.controller.holds_back(b"another lock"));
    rig.play(Answer(1, Granted));
    assert!(!rig.controller.holds_back(b"another lock"));
}

#[test]
fn locks_that_nobody_waits_for_are_forgotten_while_no_answer_comes() {
    let mut rig = rig_for_many_locks(MAX_WINDOW + 100);
    for waiter in 1..=rig.waiters.len() {
        rig.play(Leave(waiter));
    }
    rig.play(Fire(Observation));
    assert_eq!((rig.controller.queues.len(), rig.controller.ready.len()), (MAX_WINDOW, 0));
}
