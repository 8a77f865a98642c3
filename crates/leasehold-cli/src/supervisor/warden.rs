//! The warden: a child process that starts the user's command, and kills it if the supervisor cannot.
//!
//! The supervisor is the `leasehold` process that holds the lock. If it is killed, or paused for too long, another
//! client gets the lock while the command still runs. The warden is a dead man's switch against that: it kills the
//! command when a deadline passes, or when the supervisor's socket closes.
//!
//! The warden is the command's parent and a subreaper, so it also finds the command's descendants. `PR_SET_PDEATHSIG`
//! would reach only the command itself.
//!
//! The warden is this executable, started with [`NAME`] as `argv[0]` and a Unix socket as standard input. The
//! supervisor first passes the descriptor of the real standard input over the socket. It then sends a [`Start`], and
//! from time to time a new deadline (an *order*). The warden sends [`Report`]s. Each message is a line of JSON.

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
use super::witness::{Reach, Witness};
use crate::signals::Signals;
use crate::times::uptime;

/// The warden's process name. It differs from the executable's name, so that `killall leasehold` spares the warden.
pub(super) const NAME: &str = "lock-warden";

/// An [`uptime`] or a delay that is too large to be reached.
pub(super) const NEVER: Duration = Duration::from_secs(1 << 32);

/// Timers stand still while the machine is suspended, so the warden reads the clock at least this often.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A process may start another one while it is being killed, so killing is repeated.
pub(super) const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// The supervisor's first message. The command is not in the warden's arguments, where `pkill -f` would match it.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) command: Vec<OsString>,
    pub(super) environment: Vec<(String, OsString)>,
    /// The [`uptime`] at which the command is killed, unless the supervisor sends a new deadline.
    pub(super) until: Duration,
    /// Whether the warden and the command start in the supervisor's process group.
    pub(super) shares_group: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    Started {
        pid: i32,
        /// The user pressed Ctrl-C or Ctrl-\ before the command existed. The supervisor cannot determine that itself,
        /// because it may read this report long after the command has started.
        has_missed_key: bool,
    },
    NotStarted {
        os_error: Option<i32>,
    },
    Exited {
        code: u8,
    },
    /// A signal has ended a witness, which gives this exit code.
    Witnessed {
        code: u8,
        reach: Reach,
    },
    /// The deadline has passed. The warden kills all processes of the command, or does not start it.
    Expired,
}

/// Whether this process was started as the warden.
pub(crate) fn is_warden() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs the warden until the last process of the command has exited.
pub(crate) async fn serve_as_warden() -> ExitCode {
    #[cfg(target_os = "linux")]
    rustix::thread::set_name(c"lock-warden").ok(); // The name is only cosmetic.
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
    let mut witness = Some(Witness::start(Reach::Everybody));
    let has_missed_key =
        std::iter::from_fn(|| signals.take()).any(|it| it.has_reached_group && it.is_fatal());
    let program = match spawn(&start, input) {
        Ok(program) => program,
        Err(failure) => {
            drop(witness);
            return report(&mut reports, failure).await;
        }
    };
    // From here on, ignore write errors: they mean that the supervisor is gone, and the warden must kill the command.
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
        let (mut exit, mut witnessed) = (None, Vec::new());
        reap(|pid, code| {
            if program == Some(pid) {
                program = None;
                exit = Some(code);
            }
            let reach = witness.as_mut().and_then(|it| it.reaped(pid, code));
            witnessed.extend(reach.map(|reach| Report::Witnessed { code, reach }));
        });
        for death in witnessed {
            drop(report(&mut reports, death).await);
        }
        if let Some(code) = exit {
            witness = None;
            drop(report(&mut reports, Report::Exited { code }).await);
        }
        let has_children = program.is_some() || reap(|_, _| ());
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
    // Unlike the received descriptor, the duplicate is close-on-exec.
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
        // Leave the session, so that neither Ctrl-Z nor `kill -9 %1` reaches the warden. A new process group would not
        // do: the command's group could then never be orphaned, so the kernel would assume that a shell is there to
        // continue a stopped command.
        setsid().ok();
    }
    Ok(Pid::from_child(&child))
}

async fn report(reports: &mut WriteHalf<'_>, report: Report) -> io::Result<()> {
    reports.write_all(format!("{}\n", serde_json::to_string(&report)?).as_bytes()).await
}

/// Kills the command and its descendants. Returns whether another attempt could find survivors.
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

/// Reads new deadlines from the supervisor. Returns when the latest deadline passes, or the supervisor is gone.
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
