//! Tests of admission control: a table of event sequences with their effects, and a property test of the invariants.
//!
//! In the expected effects, `w1` is the first waiter and `c1` the first call.

mod window;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;

use self::Input::{
    Answer, Congest, Fail, Fire, GaveUp, Grant, Join, Leave, Pass, Refused, Release, SetLimit,
    SetOpen, TimedOut,
};
use super::Verdict::{Failed, Granted, Queued};
use super::queue::MAX_CLASSES;
use super::throttle::FAILURE_THRESHOLD;
use super::throttle::Timer::{self, Observation, Refill};
use super::window::{MAX_WINDOW, MIN_WINDOW};
use super::{
    Controller, DispatchStep, Id, LatencySample, LockKey, MAX_DIRECT_CALLS, Permit, Setback,
    Shares, Vacancy, Verdict,
};
use crate::clock::Moment;

const OWN: Shares<u8> = Shares::Nothing;
const TRY: Shares<u8> = Shares::Refusals(0);
const OTHER_TRY: Shares<u8> = Shares::Refusals(1);
const WAIT: Shares<u8> = Shares::Places(0);
const OTHER_WAIT: Shares<u8> = Shares::Places(1);
const BUSY: Verdict = Verdict::Busy;

fn at_once() -> LatencySample {
    LatencySample::default()
}

/// An event for the controller. Waiters and calls are numbered separately, from 1.
#[derive(Clone, Debug)]
enum Input {
    /// Acquires join the queue: how many, what they share, and their task.
    Join(usize, Shares<u8>, u8),
    Leave(usize),
    /// This task releases the lock.
    Release(u8),
    Answer(usize, Verdict),
    Grant(usize),
    /// A place fails.
    Fail(usize),
    /// The oldest waiters with places of their own give up: how many, and what they share.
    GaveUp(usize, Shares<u8>),
    /// An acquire on the fast path gets no answer in its whole wait.
    TimedOut(Shares<u8>),
    /// Acquires on the fast path are refused.
    Refused(usize, Shares<u8>),
    /// The congestion window shrinks to less than the calls in flight.
    Congest,
    /// All timers of a kind fire.
    Fire(Timer),
    SetOpen(bool),
    /// Sets the time limit of later waiters, in milliseconds.
    SetLimit(u64),
    /// This many milliseconds pass.
    Pass(u64),
}

#[derive(Default)]
struct Rig {
    controller: Controller<u8, u8>,
    lock: LockKey,
    is_opening: bool,
    elapsed: Duration,
    limit: Duration,
    waiters: Vec<Id>,
    calls: Vec<Id>,
    permits: Vec<Permit>,
    unanswered: Vec<usize>,
    undecided: Vec<usize>,
    timers: Vec<(Id, Timer)>,
    /// For each waiter that has left the queue, the call that answers it.
    served: BTreeMap<usize, Option<usize>>,
    left: Vec<usize>,
    effects: Vec<String>,
}

fn index(ids: &[Id], number: u64) -> usize {
    1 + ids.binary_search_by_key(&number, |it| it.number).unwrap()
}

impl Rig {
    /// Returns what the event has caused.
    fn play(&mut self, event: Input) -> String {
        let lock = self.lock.clone();
        match event {
            Join(count, shares, task) => {
                for _ in 0..count {
                    let (waiter, flushed) = self.controller.join(
                        &lock,
                        shares.clone(),
                        task,
                        self.wait(),
                        !self.is_opening,
                    );
                    self.waiters.push(waiter);
                    for step in flushed {
                        self.take(step);
                    }
                }
            }
            Leave(waiter) => {
                let vacancy = self.controller.leave(&self.waiters[waiter - 1], self.wait().start);
                self.served.entry(waiter).or_default();
                self.left.push(waiter);
                if let Some(Vacancy::Wasted { call }) = vacancy {
                    self.serve(waiter, index(&self.calls, call), "wastes");
                }
            }
            Release(task) => {
                for step in self.controller.flush_task(&lock, task) {
                    self.take(step);
                }
            }
            Answer(call, verdict) => self.answer(call, verdict, at_once()),
            Grant(call) | Fail(call) => {
                if self.unanswered.contains(&call) {
                    self.answer(call, Queued, at_once());
                }
                self.undecided.retain(|it| *it != call);
                let is_granted = matches!(event, Grant(_));
                if let Some(waiter) = self.controller.decided(&self.calls[call - 1], is_granted) {
                    self.serve(index(&self.waiters, waiter), call, "gets");
                }
            }
            GaveUp(count, shares) => {
                let setback = Setback::WastedPlace { by_oldest: true };
                for _ in 0..count {
                    self.controller.failed(&lock, shares.clone(), setback);
                }
            }
            Refused(count, shares) => {
                for _ in 0..count {
                    self.controller.failed(&lock, shares.clone(), Setback::NotAccepted);
                }
            }
            Congest => {
                let sample = LatencySample { cancels_wait: true, ..at_once() };
                _ = self.controller.window.adjust(sample);
            }
            Fire(kind) => {
                for (id, timer) in self.timers.extract_if(.., |(_, timer)| *timer == kind) {
                    self.controller.timer_fired(&id, timer);
                }
            }
            TimedOut(shares) => self.controller.failed(&lock, shares, Setback::TimedOut),
            SetOpen(is_open) => self.is_opening = !is_open,
            SetLimit(limit) => self.limit = Duration::from_millis(limit),
            Pass(time) => self.elapsed += Duration::from_millis(time),
        }
        self.run_steps()
    }

    /// A wait that begins now.
    fn wait(&self) -> Range<Moment> {
        let now = Moment::FIRST.plus(self.elapsed);
        now..now.plus(self.limit)
    }

    fn answer(&mut self, call: usize, verdict: Verdict, sample: LatencySample) {
        self.unanswered.retain(|it| *it != call);
        let sample = LatencySample { permit: self.permits[call - 1], ..sample };
        for waiter in
            self.controller.answered(&self.calls[call - 1], verdict, sample, !self.is_opening)
        {
            self.serve(index(&self.waiters, waiter), call, "shares");
        }
    }

    fn run_steps(&mut self) -> String {
        while let Some(step) = self.controller.next_step() {
            self.take(step);
        }
        match std::mem::take(&mut self.effects).as_slice() {
            [first, _, _, .., last] => format!("{first} … {last}"),
            all => all.join(", "),
        }
    }

    fn take(&mut self, step: DispatchStep) {
        let number = self.calls.len() + 1;
        match step {
            DispatchStep::Send { call, permit, waiter } => {
                self.calls.push(call);
                self.permits.push(permit);
                self.serve(index(&self.waiters, waiter), number, "sends");
            }
            DispatchStep::TakePlace { call, permit, .. } => {
                self.calls.push(call);
                self.permits.push(permit);
                self.undecided.push(number);
                self.effects.push(format!("place c{number}"));
            }
            DispatchStep::Sleep(id, timer, duration) => {
                self.effects.push(format!("sleep {duration:?}"));
                return self.timers.push((id, timer));
            }
            DispatchStep::Pause(duration) => {
                return self.effects.push(format!("pause {duration:?}"));
            }
        }
        self.unanswered.push(number);
    }

    fn serve(&mut self, waiter: usize, call: usize, how: &str) {
        let waiting = &self.waiters[waiter - 1];
        let sent = &self.calls[call - 1];
        assert!(waiting.number < sent.number, "w{waiter} began after c{call} was sent");
        assert_eq!((&waiting.lock, waiting.class), (&sent.lock, sent.class));
        assert_eq!(self.served.insert(waiter, Some(call)).flatten(), None, "a second answer");
        self.effects.push(format!("w{waiter} {how} c{call}"));
    }
}

/// Makes a test of each row: a rule's name, followed by `event => expected effects`.
macro_rules! rules {
    ($($rule:ident: $($event:expr => $caused:expr),+;)+) => {$(
        #[test]
        fn $rule() {
            let mut rig = Rig::default();
            $(assert_eq!(rig.play($event), $caused, "after {:?}", $event);)+
        }
    )+};
}

/// Halves the place window down to 8.
const OVERLOAD: Input = GaveUp(7, WAIT);

const MANY_REFUSALS: Input = Refused(FAILURE_THRESHOLD, TRY);

rules! {
    calls_leave_in_order_up_to_the_window:
        Join(MAX_WINDOW - 1, WAIT, 1) => "w1 sends c1 … w1023 sends c1023",
        Join(1, OWN, 2) => "w1024 sends c1024",
        Join(1, TRY, 3) => "", Join(1, WAIT, 4) => "",
        Answer(1, Granted) => "w1025 sends c1025",
        Answer(2, Failed) => "w1026 sends c1026";
    busy_lock_gets_a_part_of_the_window:
        Join(MAX_DIRECT_CALLS + 1, OWN, 1) => "w1 sends c1 … w129 sends c129",
        Answer(1, Queued) => "", Join(9, OWN, 1) => "",
        Answer(2, Queued) => "w130 sends c130",
        Answer(3, Granted) => "w131 sends c131 … w138 sends c138";
    call_without_a_caller_stays_in_flight:
        Join(MAX_WINDOW + 1, OWN, 1) => "w1 sends c1 … w1024 sends c1024",
        Leave(1) => "",
        Answer(1, Granted) => "w1025 sends c1025";
    waiter_that_leaves_in_time_costs_no_call:
        Join(MAX_WINDOW + 2, OWN, 1) => "w1 sends c1 … w1024 sends c1024",
        Leave(1025) => "",
        Answer(1, Granted) => "w1026 sends c1025";
    opening_session_sends_one_call_at_a_time:
        SetOpen(false) => "",
        Join(2, WAIT, 1) => "w1 sends c1", Join(1, TRY, 1) => "",
        Answer(1, Failed) => "w2 sends c2",
        SetOpen(true) => "", Join(1, OTHER_WAIT, 1) => "",
        Answer(2, Granted) => "w3 sends c3, w4 sends c4";
    few_refusals_change_nothing:
        Refused(FAILURE_THRESHOLD - 1, TRY) => "sleep 250ms",
        Join(999, TRY, 1) => "w1 sends c1 … w999 sends c999";
    refusal_answers_only_earlier_acquires:
        MANY_REFUSALS => "sleep 250ms",
        Join(252, TRY, 1) => "w1 sends c1 … w250 sends c250",
        Join(1, TRY, 2) => "",
        Answer(1, BUSY) => "w251 shares c1, w252 shares c1",
        Fire(Refill) => "sleep 1ms, w253 sends c251";
    refusal_answers_only_equal_acquires:
        MANY_REFUSALS => "sleep 250ms", Refused(FAILURE_THRESHOLD, OWN) => "",
        Join(252, TRY, 1) => "w1 sends c1 … w250 sends c250",
        Join(1, OTHER_TRY, 2) => "w253 sends c251",
        Answer(251, BUSY) => "sleep 250ms";
    accepted_call_earns_two_more:
        MANY_REFUSALS => "sleep 250ms",
        Join(260, TRY, 1) => "w1 sends c1 … w250 sends c250",
        Answer(1, Failed) => "",
        Answer(2, Granted) => "w251 sends c251, w252 sends c252",
        Answer(3, Granted) => "w253 sends c253, w254 sends c254";
    budget_ends_after_an_interval_without_refusals:
        MANY_REFUSALS => "sleep 250ms", Fire(Observation) => "sleep 250ms",
        Join(252, TRY, 1) => "w1 sends c1 … w250 sends c250",
        Fire(Observation) => "w251 sends c251, w252 sends c252";
    timeout_starts_the_limits_from_their_minimum:
        MANY_REFUSALS => "sleep 250ms", TimedOut(TRY) => "",
        Join(9, TRY, 1) => "w1 sends c1, sleep 250ms",
        OVERLOAD => "sleep 250ms", TimedOut(WAIT) => "",
        Join(9, WAIT, 2) => "place c2";
    unanswered_calls_are_bounded_after_a_timeout:
        TimedOut(TRY) => "sleep 250ms",
        Join(9, TRY, 1) => "w1 sends c1, sleep 250ms",
        Fire(Refill) => "",
        Pass(99) => "", Join(1, TRY, 1) => "", Leave(10) => "",
        Answer(1, Granted) => "sleep 62.5ms … w4 sends c4";
    grant_that_was_barely_in_time_adds_no_place:
        GaveUp(99, WAIT) => "sleep 250ms",
        Join(1, WAIT, 1) => "place c1", Join(9, WAIT, 1) => "",
        Grant(1) => "w1 gets c1, place c2";
    few_that_give_up_change_nothing:
        GaveUp(FAILURE_THRESHOLD - 1, WAIT) => "sleep 250ms", Fire(Observation) => "",
        GaveUp(FAILURE_THRESHOLD - 1, WAIT) => "sleep 250ms",
        Join(999, WAIT, 1) => "w1 sends c1 … w999 sends c999";
    congestion_and_one_timeout_start_coalescing:
        Join(MIN_WINDOW, WAIT, 1) => "w1 sends c1 … w32 sends c32",
        Congest => "", Join(3, WAIT, 1) => "",
        Leave(33) => "sleep 250ms",
        Answer(1, Queued) => "place c33",
        Leave(34) => "",
        Grant(33) => "w35 gets c33";
    oldest_waiter_gets_the_grant_which_adds_a_place:
        OVERLOAD => "sleep 250ms",
        Join(20, WAIT, 1) => "place c1 … place c8",
        Answer(1, Queued) => "",
        Leave(1) => "", Leave(3) => "",
        Grant(1) => "w2 gets c1, place c9, place c10",
        Fail(2) => "w4 gets c2, place c11";
    oldest_waiter_that_wastes_a_place_halves_the_window:
        OVERLOAD => "sleep 250ms",
        Join(1, WAIT, 1) => "place c1", Answer(1, Queued) => "", Leave(1) => "w1 wastes c1",
        Join(20, WAIT, 1) => "place c2 … place c5";
    window_keeps_one_place:
        GaveUp(99, WAIT) => "sleep 250ms",
        Join(1, WAIT, 1) => "place c1", Join(9, WAIT, 1) => "",
        Leave(1) => "w1 wastes c1", Answer(1, Queued) => "place c2";
    longer_limit_adds_a_place_at_once:
        GaveUp(99, WAIT) => "sleep 250ms", SetLimit(200) => "",
        Join(1, WAIT, 1) => "place c1", Join(2, WAIT, 1) => "", Leave(2) => "",
        SetLimit(250) => "", Join(1, WAIT, 1) => "",
        SetLimit(5000) => "", Join(2, WAIT, 1) => "place c2, place c3";
    waiters_that_outlast_others_add_places:
        GaveUp(99, WAIT) => "sleep 250ms",
        Join(3, WAIT, 1) => "place c1", Pass(50) => "",
        Join(1, WAIT, 1) => "", Pass(200) => "", Leave(4) => "",
        Join(9, WAIT, 1) => "", Pass(200) => "", Leave(5) => "place c2, place c3, place c4";
    long_wait_that_fails_counts_for_two_intervals:
        GaveUp(99, WAIT) => "sleep 250ms", SetLimit(5000) => "",
        Join(2, WAIT, 1) => "place c1", Leave(2) => "", Fire(Observation) => "sleep 250ms",
        SetLimit(200) => "", Join(1, WAIT, 1) => "", Leave(3) => "",
        SetLimit(5000) => "", Join(1, WAIT, 1) => "",
        Fire(Observation) => "sleep 250ms", Join(1, WAIT, 1) => "place c2";
    cancelled_waiter_costs_only_one_place:
        OVERLOAD => "sleep 250ms",
        Join(2, WAIT, 1) => "place c1, place c2", Answer(2, Queued) => "", Leave(2) => "w2 wastes c2",
        Join(20, WAIT, 1) => "place c3 … place c8";
    window_keeps_half_of_what_was_granted_meanwhile:
        OVERLOAD => "sleep 250ms",
        Join(8, WAIT, 1) => "place c1 … place c8",
        Grant(1) => "w1 gets c1", Grant(2) => "w2 gets c2", Grant(3) => "w3 gets c3", Grant(4) => "w4 gets c4",
        Answer(5, Queued) => "", Answer(6, Queued) => "", Answer(7, Queued) => "", Answer(8, Queued) => "",
        Leave(5) => "w5 wastes c8", Leave(6) => "w6 wastes c7", Leave(7) => "w7 wastes c6", Leave(8) => "w8 wastes c5",
        Join(20, WAIT, 1) => "place c9, place c10";
    nobody_gets_a_place_taken_before_it_began:
        OVERLOAD => "sleep 250ms",
        Join(8, WAIT, 1) => "place c1 … place c8",
        Join(1, WAIT, 2) => "",
        Leave(1) => "w1 wastes c8",
        Answer(8, Granted) => "", Grant(8) => "";
    overload_holds_back_no_other_class:
        OVERLOAD => "sleep 250ms", GaveUp(99, OWN) => "",
        Join(20, WAIT, 1) => "place c1 … place c8",
        Join(1, OTHER_WAIT, 2) => "w21 sends c9",
        Join(1, OWN, 3) => "w22 sends c10",
        Join(1, TRY, 4) => "w23 sends c11";
    overload_ends_after_an_interval_without_timeouts:
        OVERLOAD => "sleep 250ms",
        Join(11, WAIT, 1) => "place c1 … place c8",
        Fire(Observation) => "sleep 250ms",
        Leave(11) => "", Fire(Observation) => "sleep 250ms",
        Fire(Observation) => "w9 sends c9, w10 sends c10";
    nobody_overtakes_a_waiter_with_its_own_call:
        GaveUp(99, WAIT) => "sleep 250ms",
        Join(1, WAIT, 1) => "place c1", Join(2, WAIT, 1) => "", Join(1, WAIT, 2) => "",
        Fail(1) => "w1 gets c1, place c2",
        Release(1) => "w3 sends c3",
        Answer(2, Queued) => "", Answer(3, Queued) => "",
        Leave(2) => "w2 wastes c2, place c4";
    release_follows_the_acquires_of_its_task:
        Join(MAX_WINDOW + 1, WAIT, 1) => "w1 sends c1 … w1024 sends c1024",
        Join(2, WAIT, 2) => "",
        Release(3) => "",
        Release(2) => "w1026 sends c1025, w1027 sends c1026";
    acquire_follows_unequal_ones_of_its_task:
        OVERLOAD => "sleep 250ms",
        Join(9, WAIT, 1) => "place c1 … place c8",
        Join(1, WAIT, 2) => "",
        Join(1, OTHER_WAIT, 2) => "w10 sends c9, w11 sends c10";
}

#[test]
fn place_window_has_a_ceiling() {
    let mut rig = Rig::default();
    rig.play(OVERLOAD);
    rig.play(Join(4 * MAX_WINDOW, WAIT, 1));
    for call in 1..=2 * MAX_WINDOW {
        while let Some(unanswered) = rig.unanswered.first() {
            rig.play(Answer(*unanswered, Queued));
        }
        rig.play(Grant(call));
    }
    assert_eq!(rig.undecided.len(), MAX_WINDOW);
}

#[test]
fn queue_has_a_bounded_number_of_classes() {
    let mut rig = Rig::default();
    for like in 0..=u8::MAX {
        rig.play(Join(1, Shares::Places(like), like));
    }
    assert_eq!(rig.controller.queues[&rig.lock].classes.len(), MAX_CLASSES + 1);
}

fn any_event() -> impl Strategy<Value = Input> {
    let shares = || prop::sample::select(&[OWN, TRY, OTHER_TRY, WAIT, WAIT, OTHER_WAIT][..]);
    let verdict = prop::sample::select(&[Granted, Queued, BUSY, Failed][..]);
    prop_oneof![
        3 => (1..60_usize, shares(), 0..6_u8).prop_map(|(count, it, task)| Join(count, it, task)),
        6 => (0..40_usize).prop_map(Leave),
        1 => (0..6_u8).prop_map(Release),
        6 => (0..4_usize, verdict).prop_map(|(call, verdict)| Answer(call, verdict)),
        3 => (0..4_usize).prop_map(Grant),
        1 => (0..4_usize).prop_map(Fail),
        1 => (1..=12_usize, shares()).prop_map(|(count, shares)| GaveUp(count, shares)),
        1 => (1..=2 * FAILURE_THRESHOLD, shares()).prop_map(|(count, it)| Refused(count, it)),
        1 => shares().prop_map(TimedOut),
        1 => Just(Congest),
        1 => (0..1000_u64).prop_map(SetLimit),
        1 => (0..1000_u64).prop_map(Pass),
        1 => Just(Fire(Observation)),
        1 => Just(Fire(Refill)),
    ]
}

impl Rig {
    /// Plays an event, reading its number as an index into the eligible waiters or calls. Skips it if that is out of
    /// range.
    fn play_if_possible(&mut self, event: Input) {
        let mut waiting = (1..=self.waiters.len()).filter(|it| !self.served.contains_key(it));
        let mut answered = self.undecided.iter().filter(|it| !self.unanswered.contains(it));
        let event = match event {
            Leave(nth) => waiting.nth(nth).map(Leave),
            Answer(nth, verdict) => self.unanswered.get(nth).map(|call| Answer(*call, verdict)),
            Grant(nth) => answered.nth(nth).copied().map(Grant),
            Fail(nth) => answered.nth(nth).copied().map(Fail),
            Congest => self.unanswered.first().map(|_| Congest),
            Join(..) | Release(_) | GaveUp(..) | Refused(..) | Fire(_) | SetOpen(_)
            | SetLimit(_) | Pass(_) | TimedOut(_) => Some(event),
        };
        if let Some(event) = event {
            self.play(event);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        cases: 64,
        ..ProptestConfig::default()
    })]

    /// `Rig::serve` checks that each waiter gets one answer, from an equal call that was sent after it began.
    #[test]
    fn every_waiter_is_served_in_the_order_of_its_task_and_nothing_is_left(
        events in prop::collection::vec(any_event(), 0..100),
    ) {
        let mut rig = Rig::default();
        let mut tasks = Vec::new();
        for event in events {
            if let Join(count, shares, task) = &event {
                tasks.extend(vec![(*task, matches!(shares, Shares::Refusals(_))); *count]);
            }
            rig.play_if_possible(event);
        }
        while rig.unanswered.len() + rig.undecided.len() + rig.timers.len() > 0 {
            for event in [Answer(0, Queued), Grant(0), Fire(Observation), Fire(Refill)] {
                rig.play_if_possible(event);
            }
        }
        prop_assert_eq!(rig.served.len(), rig.waiters.len());
        prop_assert!(rig.controller.queues.is_empty() && rig.controller.ready.is_empty());
        prop_assert_eq!(rig.controller.window.room(), MAX_WINDOW);
        let mut latest = BTreeMap::new();
        for (waiter, call) in rig.served.iter().filter(|(waiter, _)| !rig.left.contains(waiter)) {
            let (task, may_share) = tasks[waiter - 1];
            let before = latest.insert(task, *call).flatten();
            prop_assert!(before < *call || may_share, "w{} has overtaken one of its task", waiter);
        }
    }
}
