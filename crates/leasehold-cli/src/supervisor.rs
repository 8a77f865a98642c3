//! Runs the user's command for as long as a lock is held.
//!
//! A command knows nothing about its lock. So it must be dead before the lease ends, together with all its descendants,
//! even if this process is killed or paused. Three processes take part:
//!
//! - The *supervisor* (this process) holds the lock, and forwards signals to the command.
//! - The *warden* (`warden.rs`) is the supervisor's child. It kills the command when a deadline passes or the
//!   supervisor dies. The supervisor moves that deadline forward as the lease is renewed.
//! - The command is the warden's child. Idle siblings (`witness.rs`) show whether a signal has reached it too.
//!
//! [`Supervisor::run`] is an event loop. It feeds signals, the warden's reports and timers into a state machine
//! (`machine.rs`), and applies the resulting actions to the command's process tree, the *family* (`family.rs`).
//!
//! If renewals stop, the family gets SIGTERM when `grace + reserve` is left of the lease, and SIGKILL when `reserve` is
//! left. If the lock is lost, the family is killed at once. In both cases, and after a request to stop, `run` returns
//! only when the whole family is gone. If the command exits by itself, its background processes keep running.
//!
//! Deadlines are values of [`uptime`], a clock that the supervisor and the warden share.

mod family;
mod forwarding;
mod machine;
mod processes;
mod warden;
mod witness;

use std::ffi::OsString;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use leasehold::{Any, Guard};
use rustix::process::Signal;
use tokio::time::sleep;

use self::family::Family;
use self::machine::{Action, Event, Machine};
pub(crate) use self::machine::{End, SignalPolicy};
use self::warden::{KILL_INTERVAL, NEVER};
pub(crate) use self::warden::{is_warden, serve_as_warden};
use crate::failure::Failure;
use crate::messages::say;
use crate::signals::{Received, Signals};
use crate::times::uptime;

/// The default of `--grace`, unless the lease is short.
pub(crate) const DEFAULT_GRACE: Duration = Duration::from_secs(5);

/// How a command is run.
pub(crate) struct Setup<'a> {
    pub(crate) environment: Vec<(String, OsString)>,
    /// The time between SIGTERM and SIGKILL.
    pub(crate) grace: Duration,
    pub(crate) lease: Option<Lease<'a>>,
}

/// The lock under which a command runs.
pub(crate) struct Lease<'a> {
    pub(crate) guard: &'a Guard<Any>,
    /// The safety margin: the command is killed this long before the lease ends.
    pub(crate) reserve: Duration,
    /// The uptime at which `--max-hold` is over.
    pub(crate) limit: Duration,
}

pub(crate) struct Supervisor {
    machine: Machine,
    signals: Signals,
}

impl Supervisor {
    /// Installs the signal handlers. From now on, forwardable signals no longer have their default effect.
    pub(crate) fn new(policy: SignalPolicy) -> Result<Self, Failure> {
        processes::adopt_orphans();
        let signals = Signals::receive()?;
        Ok(Self { machine: Machine::new(policy), signals })
    }

    /// Whether this process was asked to stop, by SIGTERM, SIGINT or a hang-up of its terminal.
    pub(crate) fn is_stopped(&self) -> bool {
        self.machine.is_stopped()
    }

    /// Awaits a step that precedes the command, such as connecting or acquiring. Fails if a signal ends the wait.
    pub(crate) async fn wait_for<T, E: Into<Failure>>(
        &mut self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Failure> {
        let mut step = Box::pin(step);
        loop {
            let received = tokio::select! {
                biased;
                received = self.signals.next() => received,
                done = &mut step => return done.map_err(Into::into),
            };
            // As PID 1 of a container, this process can inherit orphans at any time.
            processes::reap(|_, _| ());
            let event = self.event_of(received);
            if let Some(Action::GiveUp(signal)) = event.map(|event| self.machine.step(event)) {
                return Err(Failure::of_signal(signal));
            }
        }
    }

    /// Runs a command until it exits. If the command is made to stop, also waits until all its descendants are gone.
    pub(crate) async fn run(
        &mut self,
        command: &[OsString],
        Setup { environment, grace, lease }: Setup<'_>,
    ) -> Result<End, Failure> {
        let until = lease.as_ref().map_or(NEVER, |lease| uptime() + lease.left());
        let Some(mut family) =
            Family::start(command, environment, until, &mut self.signals).await?
        else {
            return Ok(End::Lost);
        };
        self.machine.step(Event::Started);
        let mut grace_ends = None;
        loop {
            let event = self.next_event(&mut family, lease.as_ref(), grace, grace_ends).await;
            let was_ending = self.machine.is_ending();
            let has_warned = self.machine.has_warned();
            match event.map_or(Action::Nothing, |event| self.machine.step(event)) {
                Action::Nothing | Action::GiveUp(_) => {}
                Action::Forward(received) => family.forward(received),
                Action::TerminateLeftovers => {
                    family.terminate(true);
                    grace_ends.get_or_insert(uptime() + grace);
                }
                Action::Warn => {
                    if let Some(lease) = &lease {
                        say(lease.warning());
                    }
                    family.terminate(false);
                    grace_ends.get_or_insert(uptime() + grace);
                }
                Action::Kill => {
                    let is_overdue = event == Some(Event::Overdue) || family.is_overdue();
                    family.kill();
                    // Given a grace period, the supervisor sends SIGTERM before the deadline. It has not, so it must
                    // have been paused.
                    if is_overdue && !has_warned && !grace.is_zero() {
                        say(
                            "this process was paused for too much of the lease (--ttl), so the command was killed",
                        );
                    }
                }
                Action::Finish(end) => {
                    family.stop_warden(was_ending);
                    return Ok(end);
                }
            }
        }
    }

    /// Waits for a signal, a report or a timer. Returns `None` if the wake-up yields no event for the state machine.
    async fn next_event(
        &mut self,
        family: &mut Family,
        lease: Option<&Lease<'_>>,
        grace: Duration,
        grace_ends: Option<Duration>,
    ) -> Option<Event> {
        let machine = self.machine;
        if machine.is_ending() && family.is_gone() {
            return Some(Event::AllGone);
        }
        if !machine.is_ending() && family.is_warden_gone() && !family.sees_program() {
            say("the warden was killed, so the command is killed too");
            return Some(Event::LeaseOver);
        }
        if machine.is_killing() {
            family.kill();
        }
        let warn_before = if machine.has_warned() { Duration::ZERO } else { grace };
        let (alarm, delay) =
            lease.map_or((None, NEVER), |lease| lease.check(family, warn_before, &machine));
        if alarm.is_some() {
            return alarm;
        }
        let mut lost = pin!(async {
            match lease {
                Some(lease) => drop(lease.guard.lost().await),
                None => pending().await,
            }
        });
        let grace_left = grace_ends.map_or(NEVER, |end| end.saturating_sub(uptime()));
        tokio::select! {
            biased;
            received = self.signals.next() => self.event_of(received).or_else(|| family.reap()),
            event = family.report() => event,
            () = sleep(KILL_INTERVAL), if machine.is_killing() => None,
            () = &mut lost, if !machine.is_killing() => Some(Event::LeaseOver),
            () = sleep(grace_left), if !machine.is_killing() => Some(Event::GraceOver),
            () = sleep(delay) => None,
        }
    }

    /// Converts a signal to an event. Returns `None` for SIGCHLD.
    fn event_of(&self, received: Received) -> Option<Event> {
        match received.signal {
            Signal::CHILD => None,
            Signal::HUP if self.signals.has_lost_terminal() => Some(Event::HangUp(Received {
                has_reached_group: !processes::leads_session(),
                ..received
            })),
            _ => Some(Event::Signal(received)),
        }
    }
}

impl Lease<'_> {
    /// How long the command may run if the lease is never renewed again.
    fn left(&self) -> Duration {
        self.guard.remaining().saturating_sub(self.reserve)
    }

    /// Sends the current deadline to the warden. Returns an event if the command has at most `warn_before` left, and
    /// the delay until the next check.
    fn check(
        &self,
        family: &mut Family,
        warn_before: Duration,
        machine: &Machine,
    ) -> (Option<Event>, Duration) {
        if machine.is_killing() {
            return (None, NEVER);
        }
        // Read the clock first: if this process is paused between the two reads, the deadline is early, not late.
        let now = uptime();
        let left = self.left();
        if left.is_zero() {
            return (Some(Event::LeaseOver), NEVER);
        }
        family.set_deadline(now + left);
        let event = (left <= warn_before).then_some(Event::LeaseEnding);
        // Check often, so that the warden learns of a renewal long before its deadline.
        (event, left.saturating_sub(warn_before).min(left / 8))
    }

    fn warning(&self) -> &'static str {
        if uptime() + self.guard.remaining() + self.reserve >= self.limit {
            "--max-hold is almost over, so the command has to end"
        } else {
            "the lease cannot be renewed and is running out, so the command has to end"
        }
    }
}
