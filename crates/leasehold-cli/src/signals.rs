//! The signals that this process receives.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use rustix::process::{Signal, getpid};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::failure::by_signal;

const FORWARDED: [Signal; 6] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

const TERMINAL_POLLS: u8 = 2;

static HAS_SEEN_CTRL_C: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) signal: Signal,
    /// The terminal or the shell has sent it to the whole process group.
    pub(crate) has_reached_group: bool,
}

/// The signals that are for the command, and `SIGCHLD`. None of them ends this process any more.
#[derive(Debug)]
pub(crate) struct Signals {
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    /// Becomes readable when a signal arrives.
    alarm: tokio::net::UnixStream,
    received: VecDeque<Received>,
    /// How many more polls may find no terminal, before its SIGHUP is no longer expected.
    terminal_polls: u8,
    each_second: Interval,
}

impl Signals {
    /// Begins to receive the signals, except for those that the caller has switched off: `nohup` does that, and the
    /// command inherits it.
    pub(crate) fn receive() -> io::Result<Self> {
        let ignored = ignored();
        let wanted = FORWARDED.into_iter().filter(|it| ignored & (1 << (it.as_raw() - 1)) == 0);
        let numbers = wanted.chain([Signal::CHILD]).map(Signal::as_raw);
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        let alarm = tokio::net::UnixStream::from_std(reader.try_clone()?)?;
        let delivery = SignalDelivery::with_pipe(reader, writer, WithRawSiginfo, numbers)?;
        let mut each_second = interval(Duration::from_secs(1));
        each_second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let terminal_polls = if has_terminal() { TERMINAL_POLLS } else { 0 };
        Ok(Self { delivery, alarm, received: VecDeque::new(), terminal_polls, each_second })
    }

    /// Whether the terminal has just gone. A process that has outlived it gets SIGHUP for other reasons.
    pub(crate) fn has_lost_terminal(&self) -> bool {
        self.terminal_polls > 0 && !has_terminal()
    }

    /// The next signal that has arrived, even if the runtime has not noticed it yet.
    pub(crate) fn take(&mut self) -> Option<Received> {
        for info in self.delivery.pending() {
            let Some(signal) = Signal::from_named_raw(info.si_signo) else { continue };
            // On Linux, the code of a signal from a process is at most 0. Elsewhere, guess.
            let is_from_terminal =
                if cfg!(target_os = "linux") { info.si_code > 0 } else { has_terminal() };
            let is_typed = [Signal::INT, Signal::QUIT].contains(&signal) && is_from_terminal;
            HAS_SEEN_CTRL_C.fetch_or(is_typed && signal == Signal::INT, Ordering::Relaxed);
            self.received.push_back(Received { signal, has_reached_group: is_typed });
        }
        self.received.pop_front()
    }

    /// The next signal. Each poll finds one that has arrived, so a biased `select!` sees Ctrl-C before its effects.
    pub(crate) async fn next(&mut self) -> Received {
        poll_fn(|context| {
            loop {
                if let Some(received) = self.take() {
                    return Poll::Ready(received);
                }
                while self.terminal_polls > 0 && self.each_second.poll_tick(context).is_ready() {
                    self.terminal_polls =
                        if has_terminal() { TERMINAL_POLLS } else { self.terminal_polls - 1 };
                }
                if ready!(self.alarm.poll_read_ready(context)).is_err() {
                    return Poll::Pending; // The runtime is ending.
                }
                drop(self.alarm.try_read(&mut [0; 64])); // So the runtime learns that it is empty.
            }
        })
        .await
    }
}

/// Whether this process has a controlling terminal, whatever its standard streams are.
pub(crate) fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

/// A shell ends its script after Ctrl-C only if the command has died of it. It shows the same exit code either way.
pub(crate) fn die_after_ctrl_c(code: u8) {
    let number = Signal::INT.as_raw();
    // The first process of a container cannot die of its own signal.
    if code == by_signal(number) && HAS_SEEN_CTRL_C.load(Ordering::Relaxed) && !getpid().is_init() {
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
}

/// The signals that this process was started to ignore, one bit each. Only Linux says so.
fn ignored() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
