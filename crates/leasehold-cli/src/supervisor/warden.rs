//! A second process, which starts the command, and ends it when the first one cannot.
//!
//! If the first process is killed, or stands still for too long, somebody else gets the lock while the command goes on.
//! The warden kills the command before that. It is the command's parent and adopts its orphans, so it also finds what the
//! command has started. A signal at the parent's death (`PR_SET_PDEATHSIG`) would reach only the command itself.
//!
//! Its standard input is a socket. The first process sends the real standard input over it, a [`Start`], and then a new
//! deadline from time to time. The warden answers with [`Report`]s. Each of these is a line of JSON.

use std::ffi::OsString;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, getpid, kill_current_process_group, setsid};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::WriteHalf;
use tokio::time::{sleep, timeout};

use super::processes::{adopt_orphans, has_usable_procfs, kill_family, reap};
use crate::signals::Signals;
use crate::times::uptime;

/// The name of the process. It is another one than that of the program, so `killall leasehold` does not hit it.
pub(super) const NAME: &str = "lock-warden";

/// No command runs until this [`uptime`].
pub(super) const NEVER: Duration = Duration::from_secs(1 << 32);

/// Timers stand still while the machine is suspended, so the warden reads the clock at least this often.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A process may start another one while it is being killed, so killing is repeated.
pub(super) const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// The command does not travel in the warden's arguments, where `pkill -f` would find it.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) command: Vec<OsString>,
    pub(super) environment: Vec<(String, OsString)>,
    /// The [`uptime`] at which the command is killed, unless a later one follows.
    pub(super) until: Duration,
    /// The warden and the command begin in the group of the first process.
    pub(super) shares_group: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    Started {
        pid: i32,
        /// Somebody pressed Ctrl-C or Ctrl-\ before the command existed. The first process cannot know that, because
        /// it may read this report long after the command has started.
        has_missed_key: bool,
    },
    NotStarted {
        os_error: Option<i32>,
    },
    Exited {
        code: u8,
    },
    /// The time is up, so the warden kills everything.
    Expired,
}

/// Whether this process is to be the warden.
pub(crate) fn is_warden() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs the warden. It ends with the last process of the command.
pub(crate) async fn serve_as_warden() -> ExitCode {
    #[cfg(target_os = "linux")]
    rustix::thread::set_name(c"lock-warden").ok(); // The name is only for people.
    serve().await.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn serve() -> io::Result<()> {
    let mut signals = Signals::receive()?;
    adopt_orphans();
    let socket = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let input = receive_input(&socket)?;
    socket.set_nonblocking(true)?;
    let mut socket = UnixStream::from_std(socket)?;
    let (orders, mut reports) = socket.split();
    let mut orders = BufReader::new(orders).lines();
    let start: Start = serde_json::from_str(&orders.next_line().await?.unwrap_or_default())?;
    let has_missed_key =
        std::iter::from_fn(|| signals.take()).any(|it| it.has_reached_group && it.is_fatal());
    let program = match spawn(&start, input) {
        Ok(program) => program,
        Err(failure) => return report(&mut reports, failure).await,
    };
    // From here on, an error means that the first process is gone, and must not end this one.
    drop(report(&mut reports, Report::Started { pid: program.as_raw_pid(), has_missed_key }).await);
    let mut expiry = Box::pin(follow_orders(orders, start.until, uptime));
    let mut is_expired = false;
    let mut program = Some(program);
    loop {
        tokio::select! {
            () = &mut expiry, if !is_expired => {
                is_expired = true;
                drop(report(&mut reports, Report::Expired).await);
            }
            _ = signals.next() => {}
            () = sleep(KILL_INTERVAL), if is_expired => {}
        }
        let mut exit = None;
        let has_children = reap(|pid, code| {
            if program == Some(pid) {
                program = None;
                exit = Some(code);
            }
        });
        if let Some(code) = exit {
            drop(report(&mut reports, Report::Exited { code }).await);
        }
        if is_expired && !kill_all(program, start.shares_group) || !has_children {
            return Ok(());
        }
    }
}

fn receive_input(socket: impl AsFd) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let Some(RecvAncillaryMessage::ScmRights(mut sent)) = control.drain().next() else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    // Unlike the original, the copy is closed when the command starts.
    sent.next().ok_or(io::ErrorKind::InvalidInput)?.try_clone()
}

fn spawn(start: &Start, input: OwnedFd) -> Result<Pid, Report> {
    let [program, arguments @ ..] = &*start.command else {
        return Err(Report::NotStarted { os_error: None });
    };
    if uptime() >= start.until {
        return Err(Report::Expired);
    }
    let environment = start.environment.iter().cloned();
    let child = Command::new(program).args(arguments).envs(environment).stdin(input).spawn();
    let child = child.map_err(|error| Report::NotStarted { os_error: error.raw_os_error() })?;
    if start.shares_group {
        // Now neither Ctrl-Z nor `kill -9 %1` reaches the warden. In a mere group of its own, it would also make the
        // kernel believe that a shell is there to continue a stopped command.
        setsid().ok();
    }
    Ok(Pid::from_child(&child))
}

async fn report(reports: &mut WriteHalf<'_>, report: Report) -> io::Result<()> {
    reports.write_all(format!("{}\n", serde_json::to_string(&report)?).as_bytes()).await
}

/// Returns whether it is worth another round.
fn kill_all(program: Option<Pid>, shares_group: bool) -> bool {
    kill_family(program, Some((getpid(), &[])));
    if has_usable_procfs() || program.is_some() {
        return true;
    }
    if !shares_group {
        kill_current_process_group(Signal::KILL).ok();
    }
    false
}

/// Returns when the time is up, or when the first process is gone.
async fn follow_orders(
    mut orders: Lines<impl AsyncBufRead + Unpin>,
    mut until: Duration,
    uptime: impl Fn() -> Duration,
) {
    loop {
        let delay = until.saturating_sub(uptime()).min(CLOCK_CHECK_INTERVAL);
        match timeout(delay, orders.next_line()).await {
            Ok(Ok(Some(order))) => until = serde_json::from_str(&order).unwrap_or_default(),
            Err(_) if uptime() < until => {}
            Ok(Ok(None) | Err(_)) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn time_runs_out_during_a_suspend() {
        let (_supervisor, orders) = tokio::io::duplex(64);
        let clock = Cell::new(Duration::ZERO);
        let following = async {
            follow_orders(BufReader::new(orders).lines(), HOUR, || clock.get()).await;
            clock.get()
        };
        let suspend = async {
            sleep(3 * CLOCK_CHECK_INTERVAL).await;
            clock.set(HOUR);
        };
        let (ended, ()) = tokio::join!(timeout(HOUR / 60, following), suspend);
        assert_eq!(ended, Ok(HOUR));
    }
}
