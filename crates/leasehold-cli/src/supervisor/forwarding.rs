//! Holds each signal back for a moment, until the witnesses (`witness.rs`) have shown who else has got it.

use std::collections::VecDeque;
use std::time::Duration;

use rustix::process::Signal;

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
    reach: Reach,
    due: Duration,
}

impl Forwarding {
    /// As in the kernel, a signal that is already waiting counts once, unless it is a real-time one. `timeout` relies on that: it
    /// signals its child, and then the whole group.
    pub(super) fn add(&mut self, received: Received, now: Duration) {
        let is_standard = Signal::from_named_raw(received.signal.as_raw()).is_some();
        if is_standard && self.waiting.iter().any(|it| it.received == received) {
            return;
        }
        let early = self.witnessed.extract_if(.., |it| it.0 == code_of(received));
        let reach = early.filter(|it| now < it.2).map(|it| it.1).max().unwrap_or(Reach::Supervisor);
        self.waiting.push_back(Waiting { received, reach, due: now + WINDOW });
    }

    pub(super) fn witness_died(&mut self, code: u8, reach: Reach, now: Duration) {
        self.witnessed.retain(|it| now < it.2);
        match self.waiting.iter_mut().find(|it| code_of(it.received) == code) {
            Some(waiting) => waiting.reach = waiting.reach.max(reach),
            None => self.witnessed.push((code, reach, now + WINDOW)),
        }
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.waiting.front().map(|it| it.due)
    }

    pub(super) fn take_next(&mut self) -> Option<(Received, Reach)> {
        self.waiting.pop_front().map(|it| (it.received, it.reach))
    }
}

fn code_of(received: Received) -> u8 {
    by_signal(received.signal.as_raw())
}

#[cfg(test)]
mod tests {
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
    #[cfg(target_os = "linux")]
    fn real_time_signals_are_all_forwarded() {
        use rustix_libc_wrappers::process::SignalExt;

        let mut forwarding = Forwarding::default();
        for _ in 0..2 {
            forwarding.add(received(Signal::rt_min()), Duration::ZERO);
        }
        assert_eq!(forwarded(&mut forwarding).len(), 2);
    }
}
