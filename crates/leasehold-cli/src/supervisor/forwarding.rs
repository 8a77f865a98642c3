//! Holds each signal back for a moment, and drops it if the witness (`witness.rs`) has got it too.

use std::collections::VecDeque;
use std::time::Duration;

use crate::failure::by_signal;
use crate::signals::Received;

/// How far apart a signal and the report about the witness may arrive.
const WINDOW: Duration = Duration::from_millis(100);

/// All times are uptimes.
#[derive(Default)]
pub(super) struct Forwarding {
    /// Each signal, with the time at which it is due.
    waiting: VecDeque<(Received, Duration)>,
    /// The exit code of a witness that has died before the supervisor got its signal, and until when that counts.
    witnessed: Option<(u8, Duration)>,
}

impl Forwarding {
    pub(super) fn add(&mut self, received: Received, now: Duration) {
        if self.witnessed.take_if(|it| it.0 == code_of(received) && now < it.1).is_none() {
            self.waiting.push_back((received, now + WINDOW));
        }
    }

    pub(super) fn witness_died(&mut self, code: u8, now: Duration) {
        match self.waiting.iter().position(|it| code_of(it.0) == code) {
            Some(at) => drop(self.waiting.remove(at)),
            None => self.witnessed = Some((code, now + WINDOW)),
        }
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.waiting.front().map(|it| it.1)
    }

    pub(super) fn take_next(&mut self) -> Option<Received> {
        self.waiting.pop_front().map(|it| it.0)
    }
}

fn code_of(received: Received) -> u8 {
    by_signal(received.signal.as_raw())
}
