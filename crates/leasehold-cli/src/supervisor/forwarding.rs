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
    reach: Reach,
    due: Duration,
}

impl Forwarding {
    pub(super) fn add(&mut self, received: Received, now: Duration) {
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
