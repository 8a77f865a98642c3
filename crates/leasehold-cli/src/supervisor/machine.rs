//! The supervisor's decisions, as a state machine without I/O: when to signal or kill a command that runs under a lock.
//!
//! `supervisor.rs` feeds in [`Event`]s and carries out the [`Action`]s. The test at the end checks these invariants:
//!
//! - A request to stop is final: the machine never returns to `Waiting` afterwards.
//! - If the lease ends while a command runs, all its processes are killed.
//! - A run finishes only when all processes are gone, unless the command exits by itself in `Running`.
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

/// Which fatal signals end the supervisor while it waits to start the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalPolicy {
    /// Every fatal signal, as with flock(1).
    ExitOnFatal,
    /// Only requests to stop. A standby of `lead` survives the same signals as the leader, so that a reload signal sent
    /// to every machine does not end the standbys.
    Standby,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No command runs.
    Waiting,
    Running,
    /// The command was asked to stop. The lock is still renewed.
    Draining,
    /// The lease is running out, and all processes of the command were sent SIGTERM.
    Losing,
    /// All processes of the command are being sent SIGKILL.
    Killing,
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Signal(Received),
    /// The terminal is gone, which is a request to stop.
    HangUp(Received),
    Started,
    /// The command itself has exited with this code. Its descendants may still run.
    Exited(u8),
    /// No process of the command is left.
    AllGone,
    /// At most the grace period (the time between SIGTERM and SIGKILL) is left until the command must be dead.
    LeaseEnding,
    LeaseOver,
    /// The warden, a child process that enforces the deadline, did not learn of a renewal in time.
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
    /// Send SIGTERM to the processes that outlived the command, and start the grace period.
    TerminateLeftovers,
    /// Warn that the lease is ending: send SIGTERM to all processes of the command, and start the grace period.
    Warn,
    /// Kill every process, until all are gone.
    Kill,
    Finish(End),
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The command exited by itself or because of an external signal, with this exit code.
    Exited(u8),
    /// The command was stopped because its lock was lost, or about to be.
    Lost,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Machine {
    state: State,
    policy: SignalPolicy,
    /// This process was asked to stop. Never reset.
    is_stopped: bool,
    /// The outcome to report once all processes are gone.
    end: Option<End>,
}

impl Machine {
    pub(super) fn new(policy: SignalPolicy) -> Self {
        Self { state: State::Waiting, policy, is_stopped: false, end: None }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether the supervisor is waiting for all processes of the command to exit.
    pub(super) fn is_ending(&self) -> bool {
        matches!(self.state, State::Draining | State::Losing | State::Killing)
    }

    /// Whether [`Action::Warn`] is in effect, so that no further [`Event::LeaseEnding`] is needed.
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

            // After a normal exit, the command's background processes keep running.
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
