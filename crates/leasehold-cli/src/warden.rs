//! A second process, which ends the command when the first one cannot.
//!
//! If the first process is killed, or stands still for too long, somebody else gets the lock while the command goes on.
//! The warden kills the command before that. It leads the command's process group, so that everything that the command
//! has started ends, too.
//!
//! A signal at the parent's death (`PR_SET_PDEATHSIG`) would reach only the command itself, only on Linux, and already
//! when the thread ends that has started it.

use std::io;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_current_process_group, kill_process};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWriteExt, BufReader, stdin};
use tokio::process::{Child, ChildStdin, Command};

use crate::signals::Signals;

/// The name of the process. It is another one than that of the program, so `killall leasehold` does not hit it.
const NAME: &str = "lock-warden";

/// No command runs until this [`uptime`].
pub(crate) const NEVER: Duration = Duration::from_secs(1 << 32);

/// Timers stand still while the machine is suspended, so the warden looks at the clock at least this often.
const LONGEST_SLEEP: Duration = Duration::from_millis(100);

/// The warden, as the first process sees it.
#[derive(Debug)]
pub(crate) struct Warden {
    process: Child,
    orders: ChildStdin,
    pub(crate) group: Pid,
}

impl Warden {
    /// Starts the warden, and returns when it leads its group and survives the signals that the group receives.
    pub(crate) async fn start() -> io::Result<Self> {
        // The link leads to the program even if the file has been replaced meanwhile.
        let program = if cfg!(target_os = "linux") {
            "/proc/self/exe".into()
        } else {
            std::env::current_exe()?
        };
        let mut command = Command::new(program);
        command.arg0(NAME).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.spawn()?;
        let gone = || io::Error::other("the warden has ended");
        let orders = process.stdin.take().ok_or_else(gone)?;
        let answers = process.stdout.take().ok_or_else(gone)?;
        BufReader::new(answers).lines().next_line().await?.ok_or_else(gone)?;
        let group = process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self { process, orders, group: group.ok_or_else(gone)? })
    }

    /// Lets the command run until this [`uptime`], and no longer unless this is called again. `process`: the command is
    /// outside the group.
    ///
    /// If somebody has killed the warden, the first process goes on alone.
    pub(crate) async fn allow(&mut self, until: Duration, process: Option<Pid>) {
        let order = format!("{} {}\n", until.as_millis(), process.map_or(0, Pid::as_raw_pid));
        drop(self.orders.write_all(order.as_bytes()).await);
    }

    /// Ends the warden alone.
    pub(crate) async fn dismiss(mut self) {
        drop(self.process.kill().await); // An error means that it has ended.
    }
}

/// Whether this process is to be the warden.
pub(crate) fn is_called() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs the warden, which kills the command when its time is up.
pub(crate) async fn guard() -> ExitCode {
    #[cfg(target_os = "linux")]
    rustix::thread::set_name(c"lock-warden").ok(); // The name is only for people.
    let Ok(_signals) = Signals::receive() else { return ExitCode::FAILURE };
    println!("ready");
    if let Some(process) = follow_orders(BufReader::new(stdin()), uptime).await {
        kill_process(process, Signal::KILL).ok();
    }
    kill_current_process_group(Signal::KILL).ok();
    ExitCode::FAILURE
}

/// Returns when the time is up, or when the first process is gone; with the command, if it is outside the group.
async fn follow_orders(
    orders: impl AsyncBufRead + Unpin,
    uptime: impl Fn() -> Duration,
) -> Option<Pid> {
    let (mut orders, mut until, mut process) = (orders.lines(), NEVER, None);
    loop {
        let pause = until.saturating_sub(uptime()).min(LONGEST_SLEEP);
        match tokio::time::timeout(pause, orders.next_line()).await {
            Ok(Ok(Some(order))) => {
                let (millis, pid) = order.split_once(' ').unwrap_or_default();
                until = Duration::from_millis(millis.parse().unwrap_or(0));
                process = pid.parse().ok().and_then(Pid::from_raw);
            }
            Err(_) if uptime() < until => {}
            Ok(Ok(None) | Err(_)) | Err(_) => return process,
        }
    }
}

/// A clock that both processes share. Like a lease, it goes on while the machine is suspended.
pub(crate) fn uptime() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::{sleep, timeout};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn time_runs_out_during_a_suspend() {
        let (mut first_process, orders) = tokio::io::duplex(64);
        first_process.write_all(format!("{} 7\n", HOUR.as_millis()).as_bytes()).await.unwrap();
        let clock = Cell::new(Duration::ZERO);
        let following = async {
            let process = follow_orders(BufReader::new(orders), || clock.get()).await;
            (process, clock.get())
        };
        let suspend = async {
            sleep(3 * LONGEST_SLEEP).await;
            clock.set(HOUR);
        };
        let (ended, ()) = tokio::join!(timeout(HOUR / 60, following), suspend);
        assert_eq!(ended, Ok((Pid::from_raw(7), HOUR)));
    }
}
