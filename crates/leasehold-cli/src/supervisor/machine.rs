//! What the supervisor does, as a state machine without I/O.
//!
//! ```text
//!            Started         TERM, INT, HangUp          AllGone
//!  Waiting ───────────► Running ───────────► Draining ───────────► Over
//!     ▲                    │                    │  GraceOver        ▲
//!     │                    │ LeaseEnding        ▼                   │
//!     │                    └──────► Losing ─► Killing ──────────────┘
//!     └─────────────────────────────────────────┘ AllGone, if the lock was lost and nobody has asked to stop
//! ```

use rustix::process::Signal;

use crate::signals::Received;

/// Which fatal signals a process survives while it waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalPolicy {
    /// None, like flock.
    ExitOnFatal,
    /// Those that it would survive as the leader: a reload that is sent to every machine must not end the standbys.
    Standby,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No command runs.
    Waiting,
    Running,
    /// The command was asked to stop. The lock is still renewed.
    Draining,
    /// The lease is running out, and everything was warned.
    Losing,
    /// Everything is being killed.
    Killing,
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Signal(Received),
    /// The terminal is gone, which is a request to stop.
    HangUp(Received),
    Started,
    /// The command itself has ended with this code. What it has started may go on.
    Exited(u8),
    /// No process of the command is left.
    AllGone,
    /// Only the grace is left of the lease.
    LeaseEnding,
    LeaseOver,
    /// The warden has not heard of a renewal in time.
    Overdue,
    GraceOver,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    /// End the wait, and this process.
    GiveUp(Signal),
    /// Pass a signal on to the command.
    Forward(Received),
    /// Ask what the command has left behind to end, and begin the grace.
    TerminateLeftovers,
    /// Ask every process to end, and begin the grace.
    Warn,
    /// Kill every process, until all are gone.
    Kill,
    Finish(End),
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// By itself, or by a signal from outside; with this exit code.
    Exited(u8),
    /// It was stopped, because its lock was lost or about to be.
    Lost,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Machine {
    state: State,
    policy: SignalPolicy,
    /// Somebody has asked this process to stop. Nothing takes that back.
    is_stopped: bool,
    /// The result, as far as it is known.
    end: Option<End>,
}

impl Machine {
    pub(super) fn new(policy: SignalPolicy) -> Self {
        Self { state: State::Waiting, policy, is_stopped: false, end: None }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether it waits for the last process of the command.
    pub(super) fn is_ending(&self) -> bool {
        matches!(self.state, State::Draining | State::Losing | State::Killing)
    }

    /// Whether the command has been warned, so that only the end of the lease matters.
    pub(super) fn has_warned(&self) -> bool {
        self.state == State::Losing
    }

    pub(super) fn is_killing(&self) -> bool {
        self.state == State::Killing
    }

    pub(super) fn step(&mut self, event: Event) -> Action {
        use State::{Draining, Killing, Losing, Over, Running, Waiting};
        let is_stop = matches!(event, Event::HangUp(_))
            || matches!(event, Event::Signal(it) if [Signal::TERM, Signal::INT].contains(&it.signal));
        self.is_stopped |= is_stop;
        let (state, action) = match (self.state, event) {
            (Waiting, Event::Signal(it)) if !it.is_fatal() => (Waiting, Action::Nothing),
            (Waiting, Event::Signal(_)) if self.policy == SignalPolicy::Standby && !is_stop => {
                (Waiting, Action::Nothing)
            }
            (Waiting, Event::Signal(it) | Event::HangUp(it)) => (Over, Action::GiveUp(it.signal)),
            (Waiting, Event::Started) => {
                self.end = None;
                (Running, Action::Nothing)
            }

            (Running, Event::Signal(it) | Event::HangUp(it)) if is_stop => {
                (Draining, Action::Forward(it))
            }
            (state @ (Running | Draining | Losing), Event::Signal(it) | Event::HangUp(it)) => {
                (state, Action::Forward(it))
            }

            // What it has left in the background lives on.
            (Running, Event::Exited(code)) => (Waiting, Action::Finish(End::Exited(code))),
            (Draining, Event::Exited(code)) => {
                self.end = Some(End::Exited(code));
                (Draining, Action::TerminateLeftovers)
            }

            (Running | Draining, Event::LeaseEnding) => {
                self.end = Some(End::Lost);
                (Losing, Action::Warn)
            }
            (Running | Draining | Losing, Event::LeaseOver | Event::Overdue) => {
                self.end = Some(End::Lost);
                (Killing, Action::Kill)
            }
            (Draining | Losing, Event::GraceOver) => (Killing, Action::Kill),
            (Draining | Losing | Killing, Event::AllGone) => {
                (Waiting, Action::Finish(self.end.unwrap_or(End::Lost)))
            }
            (state, _) => (state, Action::Nothing),
        };
        self.state = if state == Waiting && self.is_stopped { Over } else { state };
        action
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signal(signal: Signal) -> Event {
        Event::Signal(Received { signal, has_reached_group: false })
    }

    /// Tries every order of up to six events.
    fn explore(machine: Machine, history: &mut Vec<Event>) {
        let events = [
            signal(Signal::TERM),
            signal(Signal::USR1),
            Event::HangUp(Received { signal: Signal::HUP, has_reached_group: false }),
            Event::Started,
            Event::Exited(3),
            Event::AllGone,
            Event::LeaseEnding,
            Event::LeaseOver,
            Event::GraceOver,
        ];
        for event in events {
            let mut next = machine;
            let action = next.step(event);
            history.push(event);
            let was_stopped = history.iter().any(|it| events[0] == *it || events[2] == *it);
            let runs = !matches!(machine.state, State::Waiting | State::Over);
            assert!(!(was_stopped && next.state == State::Waiting), "a stop is final: {history:?}");
            if let Action::Finish(end) = action {
                let is_normal = machine.state == State::Running && end == End::Exited(3);
                assert!(
                    is_normal && !was_stopped || event == Event::AllGone,
                    "something is left: {history:?}"
                );
            }
            assert!(!(runs && event == Event::LeaseOver) || next.is_killing(), "{history:?}");
            assert!(!(runs && matches!(action, Action::GiveUp(_))), "{history:?}");
            if event == events[1] && (runs || machine.policy == SignalPolicy::Standby) {
                assert_eq!(next.state, machine.state, "it is only forwarded: {history:?}");
            }
            if history.len() < 6 {
                explore(next, history);
            }
            history.pop();
        }
    }

    #[test]
    fn promises_hold_in_every_order_of_events() {
        for policy in [SignalPolicy::ExitOnFatal, SignalPolicy::Standby] {
            explore(Machine::new(policy), &mut Vec::new());
        }
    }
}
