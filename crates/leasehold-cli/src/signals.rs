//! The signals that this process receives.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use rustix::process::{Signal, getpid};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook::low_level::signal_name;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::failure::by_signal;

/// The signals that are not forwarded: they cannot be caught, or report a fault or the I/O of this process.
const NOT_FORWARDED: [Signal; 12] = [
    Signal::ABORT,
    Signal::BUS,
    Signal::FPE,
    Signal::ILL,
    Signal::KILL,
    Signal::PIPE,
    Signal::SEGV,
    Signal::STOP,
    Signal::SYS,
    Signal::TRAP,
    Signal::TTIN,
    Signal::TTOU,
];

/// No system has a signal with a higher number.
const MAX_SIGNAL: i32 = 127;

const TERMINAL_POLLS: u8 = 2;

static HAS_SEEN_CTRL_C: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) signal: Signal,
    /// The terminal or the shell has sent it to the whole process group.
    pub(crate) has_reached_group: bool,
}

impl Received {
    /// Whether it would end a process that has no handler for it.
    pub(crate) fn is_fatal(self) -> bool {
        let name = signal_name(self.signal.as_raw()).unwrap_or_default();
        let is_harmless =
            matches!(name, "SIGCHLD" | "SIGCONT" | "SIGINFO" | "SIGTSTP" | "SIGURG" | "SIGWINCH");
        !is_harmless && (self.signal != Signal::IO || cfg!(target_os = "linux"))
    }
}

/// The signals that are for the command, and `SIGCHLD`. None of them ends this process any more.
#[derive(Debug)]
pub(crate) struct Signals {
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    /// Becomes readable when a signal arrives.
    wakeup: tokio::net::UnixStream,
    received: VecDeque<Received>,
    /// How many more polls may find no terminal, before its SIGHUP is no longer expected.
    terminal_polls: u8,
    each_second: Interval,
}

impl Signals {
    /// Begins to receive the signals, except for those that the caller has switched off: `nohup` does that, and the
    /// command inherits it.
    pub(crate) fn receive() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        let wakeup = tokio::net::UnixStream::from_std(reader.try_clone()?)?;
        let delivery = deliver(reader, writer, &not_ignored(forwarded()))?;
        let mut each_second = interval(Duration::from_secs(1));
        each_second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let terminal_polls = if has_terminal() { TERMINAL_POLLS } else { 0 };
        Ok(Self { delivery, wakeup, received: VecDeque::new(), terminal_polls, each_second })
    }

    /// Whether the terminal has just gone. A process that has outlived it gets SIGHUP for other reasons.
    pub(crate) fn has_lost_terminal(&self) -> bool {
        self.terminal_polls > 0 && !has_terminal()
    }

    /// The next signal that has arrived, even if the runtime has not noticed it yet.
    pub(crate) fn take(&mut self) -> Option<Received> {
        self.collect();
        self.received.pop_front()
    }

    /// Notes that the signals so far came before the command existed, so none of them has reached it.
    pub(crate) fn mark_missed_by_command(&mut self) {
        self.collect();
        for received in &mut self.received {
            received.has_reached_group = false;
        }
    }

    fn collect(&mut self) {
        for info in self.delivery.pending() {
            let Some(signal) = signal_of(info.si_signo) else { continue };
            // On Linux, the code of a signal from a process is at most 0. Elsewhere, guess.
            let is_from_terminal =
                if cfg!(target_os = "linux") { info.si_code > 0 } else { has_terminal() };
            let name = signal_name(info.si_signo).unwrap_or_default();
            let is_typed =
                is_from_terminal && matches!(name, "SIGINFO" | "SIGINT" | "SIGQUIT" | "SIGWINCH");
            HAS_SEEN_CTRL_C.fetch_or(is_typed && signal == Signal::INT, Ordering::Relaxed);
            self.received.push_back(Received { signal, has_reached_group: is_typed });
        }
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
                if ready!(self.wakeup.poll_read_ready(context)).is_err() {
                    return Poll::Pending; // The runtime is ending.
                }
                drop(self.wakeup.try_read(&mut [0; 64])); // So the runtime learns that it is empty.
            }
        })
        .await
    }
}

/// Catches `SIGCHLD`, and those of these signals that the system allows: Valgrind keeps a real-time signal for itself.
fn deliver(
    reader: UnixStream,
    writer: UnixStream,
    numbers: &[i32],
) -> io::Result<SignalDelivery<UnixStream, WithRawSiginfo>> {
    let delivery =
        SignalDelivery::with_pipe(reader, writer, WithRawSiginfo, [Signal::CHILD.as_raw()])?;
    for number in numbers {
        match delivery.handle().add_signal(*number) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            added => added?,
        }
    }
    Ok(delivery)
}

/// The numbers of the signals that are for the command.
fn forwarded() -> Vec<i32> {
    // At a terminal, Ctrl-Z has to stop this process too, or the shell would go on waiting for it.
    let is_own = |signal: &Signal| {
        NOT_FORWARDED.contains(signal)
            || *signal == Signal::CHILD
            || *signal == Signal::TSTP && has_terminal()
    };
    (1..=MAX_SIGNAL).filter_map(signal_of).filter(|it| !is_own(it)).map(Signal::as_raw).collect()
}

#[cfg(target_os = "linux")]
fn signal_of(number: i32) -> Option<Signal> {
    rustix_libc_wrappers::process::SignalExt::from_raw(number)
}

#[cfg(not(target_os = "linux"))]
fn signal_of(number: i32) -> Option<Signal> {
    Signal::from_named_raw(number)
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

/// Those of these signals that this process was not started to ignore. Asking `sigaction` would need unsafe code.
fn not_ignored(numbers: Vec<i32>) -> Vec<i32> {
    ask_proc(&numbers).or_else(|| ask_shell(&numbers)).unwrap_or(numbers)
}

fn ask_proc(numbers: &[i32]) -> Option<Vec<i32>> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    let ignored = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(numbers.iter().copied().filter(|number| ignored & (1 << (number - 1)) == 0).collect())
}

/// A shell inherits which signals are ignored, and POSIX forbids it to trap those. So it sends itself each signal, and
/// prints the ones that arrive.
fn ask_shell(numbers: &[i32]) -> Option<Vec<i32>> {
    let script = r#"for n in "$@"; do trap "echo $n" $n; kill -$n $$; done"#;
    let mut shell = Command::new("/bin/sh");
    // In a group of its own, it gets no signal that is meant for this process.
    shell.args(["-c", script, "sh"]).args(numbers.iter().map(i32::to_string)).process_group(0);
    let output = shell.env_clear().output().ok().filter(|output| output.status.success())?;
    str::from_utf8(&output.stdout).ok()?.lines().map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The system refuses a handler for the number 100, as it does for a reserved signal.
    #[test]
    fn reserved_signal_is_left_out() {
        let (reader, writer) = UnixStream::pair().unwrap();
        let urgent = Signal::URG.as_raw();
        let mut delivery = deliver(reader, writer, &[100, urgent]).unwrap();
        signal_hook::low_level::raise(urgent).unwrap();
        assert!(delivery.pending().any(|info| info.si_signo == urgent));
    }
}
