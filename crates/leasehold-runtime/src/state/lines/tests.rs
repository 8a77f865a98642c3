//! The rules of the lines, as a table of short stories, and what holds after any events.

use std::collections::BTreeMap;

use proptest::prelude::*;

use self::Event::{Answer, Decide, GaveUp, Jam, Join, Leave, Refused, Release, Wake};
use super::Verdict::{Failed, Granted, Queued};
use super::class::FEW;
use super::{
    AT_LEAST, FOR_A_CONNECTION, FOR_A_LOCK, Item, LATE, Lines, Lock, MANY, MOST_CLASSES, Shares,
    Step, Verdict,
};

const OWN: Shares<u8> = Shares::Nothing;
const TRY: Shares<u8> = Shares::Refusals(0);
const OTHER_TRY: Shares<u8> = Shares::Refusals(1);
const WAIT: Shares<u8> = Shares::Places(0);
const OTHER_WAIT: Shares<u8> = Shares::Places(1);
const BUSY: Verdict = Verdict::Refused;

/// Waiters and calls count from 1, each in its order.
#[derive(Clone, Debug)]
enum Event {
    /// Acquires join the line: how many, what they share, and their task.
    Join(usize, Shares<u8>, u8),
    Leave(usize),
    /// This task releases the lock.
    Release(u8),
    Answer(usize, Verdict),
    Decide(usize),
    /// Waiters with places of their own give up: how many, and what they share.
    GaveUp(usize, Shares<u8>),
    Refused(Shares<u8>),
    /// Late answers lower the connection's bound to its minimum.
    Jam,
    /// All timers end.
    Wake,
}

#[derive(Default)]
struct Rig {
    lines: Lines<u8, u8>,
    lock: Lock,
    waiters: Vec<Item>,
    calls: Vec<Item>,
    unanswered: Vec<usize>,
    undecided: Vec<usize>,
    timers: Vec<Item>,
    /// For each waiter that has left the line, the call that answers it.
    served: BTreeMap<usize, Option<usize>>,
    left: Vec<usize>,
    effects: Vec<String>,
}

fn index(items: &[Item], number: u64) -> usize {
    1 + items.iter().position(|it| it.number == number).unwrap()
}

impl Rig {
    /// Returns what the event has caused.
    fn play(&mut self, event: Event) -> String {
        let lock = self.lock.clone();
        match event {
            Join(count, shares, task) => (0..count).for_each(|_| {
                let (waiter, hurried) = self.lines.join(&lock, shares.clone(), task);
                self.waiters.push(waiter);
                hurried.into_iter().for_each(|step| self.take(step));
            }),
            Leave(waiter) => {
                let place = self.lines.leave(&self.waiters[waiter - 1]);
                self.served.entry(waiter).or_default();
                self.left.push(waiter);
                if let Some(call) = place.map(|place| index(&self.calls, place)) {
                    self.serve(waiter, call, "leaves");
                }
            }
            Release(task) => self.lines.hurry(&lock, task).into_iter().for_each(|it| self.take(it)),
            Answer(call, verdict) => {
                self.unanswered.retain(|it| *it != call);
                for waiter in self.lines.answered(&self.calls[call - 1], verdict) {
                    self.serve(index(&self.waiters, waiter), call, "shares");
                }
            }
            Decide(call) => {
                self.undecided.retain(|it| *it != call);
                if let Some(waiter) = self.lines.decided(&self.calls[call - 1]) {
                    self.serve(index(&self.waiters, waiter), call, "gets");
                }
            }
            GaveUp(count, shares) => {
                (0..count).for_each(|_| self.lines.gave_up(&lock, shares.clone()))
            }
            Refused(shares) => self.lines.refused(&lock, shares),
            Jam => (0..FOR_A_CONNECTION).for_each(|_| self.lines.took(LATE, true)),
            Wake => std::mem::take(&mut self.timers).iter().for_each(|it| self.lines.woke(it)),
        }
        while let Some(step) = self.lines.next_step() {
            self.take(step);
        }
        match std::mem::take(&mut self.effects).as_slice() {
            [first, _, _, .., last] => format!("{first} … {last}"),
            all => all.join(", "),
        }
    }

    fn take(&mut self, step: Step) {
        let number = self.calls.len() + 1;
        match step {
            Step::Send { call, waiter } => {
                self.calls.push(call);
                self.serve(index(&self.waiters, waiter), number, "sends");
            }
            Step::Place { call, .. } => {
                self.calls.push(call);
                self.undecided.push(number);
                self.effects.push(format!("place c{number}"));
            }
            Step::Sleep(timer, time) => {
                self.effects.push(format!("sleep {time:?}"));
                return self.timers.push(timer);
            }
        }
        self.unanswered.push(number);
    }

    fn serve(&mut self, waiter: usize, call: usize, how: &str) {
        let (waiting, sent) = (&self.waiters[waiter - 1], &self.calls[call - 1]);
        assert!(waiting.number < sent.number, "w{waiter} began after c{call} was sent");
        assert_eq!((&waiting.lock, waiting.class), (&sent.lock, sent.class));
        assert_eq!(self.served.insert(waiter, Some(call)).flatten(), None, "a second answer");
        self.effects.push(format!("w{waiter} {how} c{call}"));
    }
}

/// Each row is a rule, and events with what they cause.
macro_rules! rules {
    ($($rule:ident: $($event:expr => $caused:expr),+;)+) => {$(
        #[test]
        fn $rule() {
            let mut rig = Rig::default();
            $(assert_eq!(rig.play($event), $caused, "after {:?}", $event);)+
        }
    )+};
}

const OVERLOAD: Event = GaveUp(MANY, WAIT);

rules! {
    calls_leave_in_order_up_to_the_bound:
        Join(FOR_A_LOCK - 1, WAIT, 1) => "w1 sends c1 … w127 sends c127",
        Join(1, OWN, 2) => "w128 sends c128",
        Join(1, TRY, 3) => "", Join(1, WAIT, 4) => "",
        Answer(1, Queued) => "w129 sends c129",
        Answer(2, Failed) => "w130 sends c130";
    a_call_counts_until_it_is_answered_even_if_its_caller_is_gone:
        Join(FOR_A_LOCK + 1, OWN, 1) => "w1 sends c1 … w128 sends c128",
        Leave(1) => "",
        Answer(1, Queued) => "w129 sends c129";
    a_waiter_that_leaves_in_time_costs_no_call:
        Join(FOR_A_LOCK + 2, OWN, 1) => "w1 sends c1 … w128 sends c128",
        Leave(129) => "",
        Answer(1, Queued) => "w130 sends c129";
    a_refusal_answers_equal_acquires_that_began_before_it_was_sent:
        Refused(TRY) => "sleep 2ms",
        Join(3, TRY, 1) => "",
        Wake => "sleep 250ms, w1 sends c1",
        Join(1, TRY, 2) => "",
        Answer(1, BUSY) => "w2 shares c1, w3 shares c1, sleep 2ms",
        Wake => "sleep 250ms, w4 sends c2";
    a_refusal_answers_no_other_acquire:
        Refused(TRY) => "sleep 2ms", Refused(OTHER_TRY) => "sleep 2ms", Refused(OWN) => "",
        Join(1, TRY, 1) => "", Join(2, OTHER_TRY, 2) => "",
        Wake => "sleep 250ms … w2 sends c2",
        Answer(1, BUSY) => "sleep 2ms";
    after_a_pause_each_accepted_call_is_followed_by_two:
        Refused(TRY) => "sleep 2ms",
        Join(9, TRY, 1) => "",
        Wake => "sleep 250ms, w1 sends c1",
        Answer(1, Granted) => "w2 sends c2, w3 sends c3",
        Answer(2, Queued) => "w4 sends c4, w5 sends c5";
    a_burst_is_paced_until_a_period_after_the_last_refusal:
        Refused(TRY) => "sleep 2ms", Wake => "sleep 250ms",
        Join(3, TRY, 1) => "w1 sends c1",
        Wake => "w2 sends c2, w3 sends c3";
    a_few_that_give_up_change_nothing:
        GaveUp(MANY - 1, WAIT) => "sleep 250ms", Wake => "",
        GaveUp(MANY - 1, WAIT) => "sleep 250ms",
        Join(20, WAIT, 1) => "w1 sends c1 … w20 sends c20";
    in_a_jam_one_waiter_that_gives_up_in_the_line_is_an_overload:
        Jam => "", GaveUp(1, WAIT) => "sleep 250ms",
        Join(AT_LEAST / 2 + 3, WAIT, 1) => "w1 sends c1 … w16 sends c16",
        Leave(17) => "",
        Answer(1, Queued) => "place c17",
        Leave(18) => "",
        Decide(17) => "w19 gets c17";
    under_overload_the_oldest_waiter_gets_the_grant_of_one_of_a_few_places:
        OVERLOAD => "sleep 250ms",
        Join(20, WAIT, 1) => "place c1 … place c8",
        Answer(1, Queued) => "",
        Leave(1) => "", Leave(3) => "",
        Decide(1) => "w2 gets c1, place c9";
    nobody_gets_a_place_that_was_taken_before_it_began:
        OVERLOAD => "sleep 250ms",
        Join(FEW, WAIT, 1) => "place c1 … place c8",
        Join(1, WAIT, 2) => "",
        Leave(1) => "w1 leaves c8, place c9",
        Answer(8, Granted) => "", Decide(8) => "";
    places_that_are_granted_at_once_are_too_few:
        OVERLOAD => "sleep 250ms",
        Join(20, WAIT, 1) => "place c1 … place c8",
        Answer(1, Granted) => "place c9", Decide(1) => "w1 gets c1, place c10",
        Answer(2, Queued) => "", Decide(2) => "w2 gets c2";
    others_are_not_held_back_by_an_overload:
        OVERLOAD => "sleep 250ms", GaveUp(MANY, OWN) => "", GaveUp(MANY, TRY) => "",
        Join(20, WAIT, 1) => "place c1 … place c8",
        Join(1, OTHER_WAIT, 2) => "w21 sends c9",
        Join(1, OWN, 3) => "w22 sends c10",
        Join(1, TRY, 4) => "w23 sends c11";
    an_overload_ends_after_a_period_in_which_nobody_gives_up:
        OVERLOAD => "sleep 250ms",
        Join(FEW + 3, WAIT, 1) => "place c1 … place c8",
        Wake => "sleep 250ms",
        Leave(11) => "", Wake => "sleep 250ms",
        Wake => "w9 sends c9, w10 sends c10";
    nobody_overtakes_a_waiter_that_has_sent_its_own_call:
        OVERLOAD => "sleep 250ms",
        Join(FEW + 2, WAIT, 1) => "place c1 … place c8",
        Join(1, WAIT, 2) => "",
        Release(1) => "w9 sends c9, w10 sends c10",
        Leave(1) => "w1 leaves c8, place c11";
    a_release_follows_the_acquires_of_its_own_task:
        Join(FOR_A_LOCK + 1, WAIT, 1) => "w1 sends c1 … w128 sends c128",
        Join(2, WAIT, 2) => "",
        Release(3) => "",
        Release(2) => "w130 sends c129, w131 sends c130";
    an_acquire_follows_unequal_ones_of_its_own_task:
        OVERLOAD => "sleep 250ms",
        Join(FEW + 1, WAIT, 1) => "place c1 … place c8",
        Join(1, WAIT, 2) => "",
        Join(1, OTHER_WAIT, 2) => "w10 sends c9, w11 sends c10";
}

fn rig_for_many_locks(count: usize) -> Rig {
    let mut rig = Rig::default();
    for lock in 0..count {
        rig.lock = lock.to_be_bytes().into();
        rig.play(Join(1, WAIT, 1));
    }
    rig
}

#[test]
fn locks_get_the_connection_by_turns_the_oldest_and_the_newest() {
    let mut rig = rig_for_many_locks(FOR_A_CONNECTION + 100);
    assert_eq!(rig.calls.len(), FOR_A_CONNECTION);
    let next: Vec<_> = (1..=4).map(|call| rig.play(Answer(call, Granted))).collect();
    assert_eq!(next, ["w257 sends c257", "w356 sends c258", "w258 sends c259", "w355 sends c260"]);
}

#[test]
fn late_answers_lower_the_bound_of_the_connection_and_timely_ones_raise_it() {
    let (mut rig, far) = (rig_for_many_locks(2000), 10 * LATE);
    let mut unanswered_after = |took, cancels_wait| {
        for _ in 0..FOR_A_CONNECTION {
            rig.lines.took(took, cancels_wait);
            rig.play(Answer(rig.unanswered[0], Granted));
        }
        (rig.unanswered.len(), rig.lines.holds_back(b"another lock"))
    };
    assert_eq!(unanswered_after(far, false), (FOR_A_CONNECTION, false));
    assert_eq!(unanswered_after(far + 2 * LATE, false), (AT_LEAST, true));
    assert_eq!(unanswered_after(far + LATE, false), (FOR_A_CONNECTION, false));
    assert_eq!(unanswered_after(far, true), (AT_LEAST / 2, true));
    assert_eq!(unanswered_after(far + 2 * LATE, false), (AT_LEAST, true));
}

#[test]
fn bound_recovers_if_the_server_has_moved_away() {
    let mut lines = rig_for_many_locks(1).lines;
    lines.took(LATE, false);
    let mut bound_after = |answers| {
        (0..answers).for_each(|_| lines.took(3 * LATE, false));
        lines.most_unanswered
    };
    assert_eq!(bound_after(1000), AT_LEAST);
    assert_eq!(bound_after(5000), FOR_A_CONNECTION);
}

#[test]
fn locks_that_nobody_waits_for_are_forgotten_while_no_answer_comes() {
    let mut rig = rig_for_many_locks(FOR_A_CONNECTION + 100);
    (1..=rig.waiters.len()).for_each(|waiter| drop(rig.play(Leave(waiter))));
    rig.play(Wake);
    assert_eq!((rig.lines.lines.len(), rig.lines.turns.len()), (FOR_A_CONNECTION, 0));
}

#[test]
fn a_line_has_a_bounded_number_of_classes() {
    let mut rig = Rig::default();
    (0..=u8::MAX).for_each(|like| drop(rig.play(Join(1, Shares::Places(like), like))));
    assert_eq!(rig.lines.lines[&rig.lock].classes.len(), MOST_CLASSES + 1);
}

fn any_event() -> impl Strategy<Value = Event> {
    let shares = || prop::sample::select(&[OWN, TRY, OTHER_TRY, WAIT, WAIT, OTHER_WAIT][..]);
    let verdict = prop::sample::select(&[Granted, Queued, BUSY, Failed][..]);
    prop_oneof![
        3 => (1..60_usize, shares(), 0..6_u8).prop_map(|(count, it, task)| Join(count, it, task)),
        6 => (0..40_usize).prop_map(Leave),
        1 => (0..6_u8).prop_map(Release),
        6 => (0..4_usize, verdict).prop_map(|(call, verdict)| Answer(call, verdict)),
        3 => (0..4_usize).prop_map(Decide),
        1 => (1..=MANY, shares()).prop_map(|(count, shares)| GaveUp(count, shares)),
        1 => shares().prop_map(Refused),
        1 => Just(Jam),
        1 => Just(Wake),
    ]
}

impl Rig {
    /// Plays an event, whose number counts among the waiters or calls that it can happen to.
    fn play_if_possible(&mut self, event: Event) {
        let mut waiting = (1..=self.waiters.len()).filter(|it| !self.served.contains_key(it));
        let mut answered = self.undecided.iter().filter(|it| !self.unanswered.contains(it));
        let event = match event {
            Leave(nth) => waiting.nth(nth).map(Leave),
            Answer(nth, verdict) => self.unanswered.get(nth).map(|call| Answer(*call, verdict)),
            Decide(nth) => answered.nth(nth).copied().map(Decide),
            Join(..) | Release(_) | GaveUp(..) | Refused(_) | Jam | Wake => Some(event),
        };
        event.into_iter().for_each(|event| drop(self.play(event)));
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
        let (mut rig, mut tasks) = (Rig::default(), Vec::new());
        for event in events {
            if let Join(count, shares, task) = &event {
                tasks.extend(vec![(*task, matches!(shares, Shares::Refusals(_))); *count]);
            }
            rig.play_if_possible(event);
        }
        while rig.unanswered.len() + rig.undecided.len() + rig.timers.len() > 0 {
            for event in [Answer(0, Queued), Decide(0), Wake] {
                rig.play_if_possible(event);
            }
        }
        prop_assert_eq!(rig.served.len(), rig.waiters.len());
        prop_assert!(rig.lines.lines.is_empty() && rig.lines.turns.is_empty());
        prop_assert_eq!(rig.lines.unanswered, 0);
        let mut latest = BTreeMap::new();
        for (waiter, call) in rig.served.iter().filter(|(waiter, _)| !rig.left.contains(waiter)) {
            let (task, may_share) = tasks[waiter - 1];
            let before = latest.insert(task, *call).flatten();
            prop_assert!(before < *call || may_share, "w{} has overtaken one of its task", waiter);
        }
    }
}
