//! Holds each signal back for a moment, until the witnesses (`witness.rs`) have shown who else has got it.

use std::collections::VecDeque;
use std::time::Duration;

use super::witness::Reach;
use crate::failure::by_signal;
use crate::signals::Received;

/// How far apart a signal and the report about a witness may arrive.
const WINDOW: Duration = Duration::from_millis(100);

/// All times are uptimes.
#[derive(Default)]
pub(super) struct Forwarding {
    waiting: VecDeque<Waiting>,
    /// The exit codes of witnesses that have died before the supervisor got their signal, and until when they count.
    witnessed: Vec<(u8, Reach, Duration)>,
}

struct Waiting {
    received: Received,
    /// The witnesses that have died of it.
    witnesses: Vec<Reach>,
    due: Duration,
}

impl Forwarding {
    pub(super) fn add(&mut self, received: Received, now: Duration) {
        let early = self.witnessed.extract_if(.., |it| it.0 == code_of(received));
        let witnesses = early.filter(|it| now < it.2).map(|it| it.1).collect();
        self.waiting.push_back(Waiting { received, witnesses, due: now + WINDOW });
    }

    pub(super) fn witness_died(&mut self, code: u8, reach: Reach, now: Duration) {
        self.witnessed.retain(|it| now < it.2);
        let mut copies = self.waiting.iter_mut().filter(|it| code_of(it.received) == code);
        match copies.find(|it| !it.witnesses.contains(&reach)) {
            Some(waiting) => waiting.witnesses.push(reach),
            None => self.witnessed.push((code, reach, now + WINDOW)),
        }
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.waiting.front().map(|it| it.due)
    }

    /// `timeout` signals its child, and then the whole group. A program that runs alone mostly sees that as one signal, so the
    /// signal for the group replaces the other.
    pub(super) fn take_next(&mut self) -> Option<(Received, Reach)> {
        let Waiting { received, witnesses, .. } = self.waiting.pop_front()?;
        let reach = witnesses.into_iter().max().unwrap_or(Reach::Supervisor);
        let is_other = |it: &Waiting| it.received == received && it.witnesses.is_empty();
        if reach == Reach::Group
            && let Some(index) = self.waiting.iter().position(is_other)
        {
            self.waiting.remove(index);
        }
        Some((received, reach))
    }
}

fn code_of(received: Received) -> u8 {
    by_signal(received.signal.as_raw())
}

#[cfg(test)]
mod tests {
    use rustix::process::Signal;

    use super::*;

    fn received(signal: Signal) -> Received {
        Received { signal, has_reached_group: false }
    }

    fn forwarded(forwarding: &mut Forwarding) -> Vec<(Signal, Reach)> {
        std::iter::from_fn(|| forwarding.take_next())
            .map(|(it, reach)| (it.signal, reach))
            .collect()
    }

    #[test]
    fn both_signals_of_timeout_arrive_as_one_and_a_later_one_arrives_too() {
        let (mut forwarding, term) = (Forwarding::default(), received(Signal::TERM));
        forwarding.add(term, Duration::ZERO);
        forwarding.add(received(Signal::USR1), Duration::ZERO);
        forwarding.add(term, WINDOW / 4);
        forwarding.witness_died(code_of(term), Reach::Group, WINDOW / 2);
        let expected = [(Signal::TERM, Reach::Group), (Signal::USR1, Reach::Supervisor)];
        assert_eq!(forwarded(&mut forwarding), expected);
        forwarding.add(term, WINDOW);
        assert_eq!(forwarded(&mut forwarding), [(Signal::TERM, Reach::Supervisor)]);
    }

    #[test]
    fn signals_for_the_supervisor_all_arrive_in_their_order() {
        let mut forwarding = Forwarding::default();
        let sent = [Signal::CONT, Signal::TSTP, Signal::CONT, Signal::TERM, Signal::TERM];
        for signal in sent {
            forwarding.add(received(signal), Duration::ZERO);
        }
        assert_eq!(forwarded(&mut forwarding), sent.map(|signal| (signal, Reach::Supervisor)));
    }

    #[test]
    fn each_repeat_has_its_own_reach() {
        use Reach::{Everybody, Group, Supervisor};

        let hup = received(Signal::HUP);
        let cases: [([&[Reach]; 2], _); 3] = [
            ([&[Everybody, Group], &[]], [Everybody, Supervisor]),
            ([&[Group, Everybody], &[Everybody, Group]], [Everybody, Everybody]),
            ([&[Group], &[Group]], [Group, Group]),
        ];
        for (signals, expected) in cases {
            let mut forwarding = Forwarding::default();
            for witnesses in signals {
                forwarding.add(hup, Duration::ZERO);
                for reach in witnesses {
                    forwarding.witness_died(code_of(hup), *reach, Duration::ZERO);
                }
            }
            assert_eq!(forwarded(&mut forwarding), expected.map(|reach| (Signal::HUP, reach)));
        }
    }
}
