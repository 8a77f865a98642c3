//! The supervisor's handle on a *family*: the user's command and all its descendants.
//!
//! The supervisor (this process) holds the lock. It starts the command through the *warden*, a child process that kills
//! the family at a deadline (see `warden.rs`). [`Family`] sends deadlines to the warden, reads its reports, and chooses
//! the processes that get a signal.
//!
//! Normally the family consists of the warden's descendants. If the warden is killed, they are reparented to this
//! process, and must be distinguished from its unrelated children. Without a usable `/proc`, only the command itself
//! and its process group can be signalled.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::io::{self, IoSlice, stdin};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, WaitOptions, getpgid, getpid, kill_process_group, waitpid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use super::forwarding::Forwarding;
use super::machine::Event;
use super::processes::{
    Process, children, descendants, has_usable_procfs, is_in_our_group, kill_family, pid_of, reap,
    send,
};
use super::warden::{NAME, NEVER, Report, Start};
use super::witness::{Reach, Witness};
use crate::failure::Failure;
use crate::messages::say;
use crate::signals::{Received, Signals, has_terminal};
use crate::times::uptime;

pub(super) struct Family {
    /// `None` once the warden has been reaped.
    warden: Option<Pid>,
    /// If set, the command's processes were reparented to this process.
    was_warden_killed: bool,
    orders: OwnedWriteHalf,
    /// The deadline at which the warden kills the command, measured as the machine's uptime.
    until: Duration,
    /// The warden's reports; `None` after the end of the stream.
    reports: Option<Lines<BufReader<OwnedReadHalf>>>,
    /// The command's main process; `None` once it has exited, or if the warden never reported its pid.
    program: Option<Pid>,
    /// The process group in which the command started; `None` if it shares the supervisor's group.
    own_group: Option<Pid>,
    /// Descendants of this process that predate the command. A shell may have started them before it called `exec`.
    unrelated: Vec<Pid>,
    /// The processes that were already sent SIGTERM.
    sent_sigterm: HashSet<Pid>,
    forwarding: Forwarding,
    /// Shows signals for our group, if the command is in another one. It ends with the warden, so it never counts as family.
    witness: Option<Witness>,
    /// If set, the supervisor itself may have ended the witnesses.
    has_terminated_all: bool,
    has_reported_unkillable: bool,
}

impl Family {
    /// Starts the warden and the command, which may run until the uptime `until`. Returns `None` if `until` has passed.
    pub(super) async fn start(
        command: &[OsString],
        environment: Vec<(String, OsString)>,
        until: Duration,
        signals: &mut Signals,
    ) -> Result<Option<Self>, Failure> {
        let others = if reap(|_, _| ()) { descendants(getpid(), &[]) } else { Vec::new() };
        let unrelated = others.into_iter().map(|process| process.pid).collect();
        // Only the foreground process group can read from a terminal and gets its Ctrl-C. Without a terminal, the
        // command gets a separate group, so that a signal to our group does not reach it twice.
        let shares_group = has_terminal();
        let (warden, socket) = start_warden(shares_group)?;
        let witness = (!shares_group).then(|| Witness::start(Reach::Group));
        signals.mark_missed_by_command();
        let (reports, mut orders) = socket.into_split();
        let mut reports = BufReader::new(reports).lines();
        let start = Start { command: command.to_vec(), environment, until, shares_group };
        let start = serde_json::to_string(&start).map_err(io::Error::from)? + "\n";
        drop(orders.write_all(start.as_bytes()).await); // A failure shows up as a missing report.
        let program = match next_report(&mut reports).await {
            Some(Report::Started { pid, has_missed_key }) => {
                if has_missed_key {
                    signals.mark_missed_by_command();
                }
                pid_of(pid)
            }
            Some(Report::Expired) => return Ok(None),
            Some(Report::NotStarted { os_error }) => {
                let error = os_error
                    .map_or(io::ErrorKind::InvalidInput.into(), io::Error::from_raw_os_error);
                let program = command.first().cloned().unwrap_or_default();
                return Err(Failure::of_start(&program, &error));
            }
            // The warden was killed, perhaps after it had started the command.
            Some(Report::Exited { .. } | Report::Witnessed { .. }) | None => None,
        };
        Ok(Some(Self {
            warden: Some(warden),
            was_warden_killed: false,
            orders,
            until,
            reports: Some(reports),
            program,
            own_group: (!shares_group).then_some(warden),
            unrelated,
            sent_sigterm: HashSet::new(),
            forwarding: Forwarding::default(),
            witness,
            has_terminated_all: false,
            has_reported_unkillable: false,
        }))
    }

    /// Sets the uptime at which the warden kills the command.
    ///
    /// Write errors are ignored: if the warden was killed, the supervisor enforces the deadline alone.
    pub(super) fn set_deadline(&mut self, until: Duration) {
        self.until = until;
        let order = serde_json::to_string(&until).unwrap_or_default() + "\n";
        rustix::io::write(self.orders.as_ref(), order.as_bytes()).ok();
    }

    /// Whether the command's deadline has passed, even if the warden has not reported it yet.
    pub(super) fn is_overdue(&self) -> bool {
        uptime() >= self.until
    }

    /// Waits for the next report of the warden, or until a signal is due to be forwarded.
    pub(super) async fn report(&mut self) -> Option<Event> {
        let delay = self.forwarding.next_due().map_or(NEVER, |due| due.saturating_sub(uptime()));
        let reported = async {
            let Some(reports) = &mut self.reports else { return std::future::pending().await };
            next_report(reports).await
        };
        let Ok(report) = timeout(delay, reported).await else {
            let ((received, reach), program) = (self.forwarding.take_next()?, self.program?);
            match (reach, self.own_group) {
                (Reach::Everybody, _) => {}
                (Reach::Group, Some(group)) => self.send_to_group(group, program, received.signal),
                _ => self.send_unless_received(vec![program], received),
            }
            return None;
        };
        match report {
            Some(Report::Witnessed { code, reach }) => {
                self.witness_died(code, reach);
                None
            }
            Some(Report::Exited { code }) => self.program.take().map(|_| Event::Exited(code)),
            Some(Report::Expired) => Some(Event::Overdue),
            Some(Report::Started { .. } | Report::NotStarted { .. }) => None,
            None => {
                self.reports = None;
                None
            }
        }
    }

    fn witness_died(&mut self, code: u8, reach: Reach) {
        if !self.has_terminated_all {
            self.forwarding.witness_died(code, reach, uptime());
        }
    }

    /// Reaps the exited children of this process. The command is such a child only if the warden was killed.
    pub(super) fn reap(&mut self) -> Option<Event> {
        let mut event = None;
        reap(|pid, code| {
            if self.warden == Some(pid) {
                (self.warden, self.witness) = (None, None);
                self.was_warden_killed |= code != 0;
            }
            if let Some(reach) = self.witness.as_mut().and_then(|it| it.reaped(pid, code)) {
                self.witness_died(code, reach);
            }
            self.unrelated.retain(|other| *other != pid);
            if self.program.take_if(|program| *program == pid).is_some() {
                event = Some(Event::Exited(code));
            }
        });
        event
    }

    /// Whether the warden has ended, and all of its reports are read.
    pub(super) fn is_warden_gone(&self) -> bool {
        self.warden.is_none() && self.reports.is_none()
    }

    /// Whether the command is a child of [`Self::root`], so that its exit will be noticed.
    pub(super) fn sees_program(&self) -> bool {
        self.program.is_some_and(|program| self.children().contains(&program))
    }

    /// Whether the warden and the whole family are gone. This is race-free: a child stays listed until we reap it.
    pub(super) fn is_gone(&self) -> bool {
        self.is_warden_gone() && self.children().is_empty()
    }

    /// Forwards a signal to the command, which would have got it if it ran alone. Once the command has exited, all remaining
    /// descendants get the signal.
    pub(super) fn forward(&mut self, received: Received) {
        if self.program.is_some() {
            return self.forwarding.add(received, uptime());
        }
        let targets = self.members().into_iter().map(|process| process.pid).collect();
        self.send_unless_received(targets, received);
    }

    /// Signals the group in which the command started, and the command if it has left that.
    fn send_to_group(&mut self, group: Pid, program: Pid, signal: Signal) {
        let members =
            self.members().into_iter().filter(|it| it.group == Some(group) && it.pid != program);
        let targets = Vec::from_iter([program].into_iter().chain(members.map(|it| it.pid)));
        self.send(&targets, Some(group), signal);
    }

    /// Skips the processes that already got the signal as members of our group.
    fn send_unless_received(&mut self, mut targets: Vec<Pid>, received: Received) {
        targets.retain(|pid| !(received.has_reached_group && is_in_our_group(*pid)));
        let group = self.group_without_procfs().filter(|_| self.program.is_none());
        self.send(&targets, group, received.signal);
    }

    /// Sends SIGTERM to every process that has not been sent one. If `spares_children`, a process that got SIGTERM
    /// earlier is left to stop the descendants in its process group itself, as a service does with its workers.
    pub(super) fn terminate(&mut self, spares_children: bool) {
        self.has_terminated_all = true;
        let mut spared = HashMap::new();
        let mut targets = Vec::from_iter(self.program);
        for Process { pid, parent, group, .. } in self.members() {
            if self.sent_sigterm.contains(&pid) || spared.get(&parent) == Some(&group) {
                if spares_children {
                    spared.insert(pid, group);
                }
            } else if self.program != Some(pid) {
                targets.push(pid);
            }
        }
        targets.retain(|pid| !self.sent_sigterm.contains(pid));
        self.send(&targets, self.group_without_procfs(), Signal::TERM);
    }

    /// Sends SIGKILL to the family. One call may miss a process, so repeat it until [`Self::is_gone`].
    pub(super) fn kill(&mut self) {
        self.set_deadline(Duration::ZERO);
        if let Some(warden) = self.warden {
            send(warden, Signal::CONT); // A stopped warden could not reap the killed processes.
        }
        let refused = kill_family(self.program, self.root());
        if let Some(pid) = refused.filter(|_| !self.has_reported_unkillable) {
            say(format!(
                "process {} belongs to another user and cannot be killed",
                pid.as_raw_pid()
            ));
            self.has_reported_unkillable = true;
        }
    }

    /// Kills and reaps the warden. If `kills_leftovers` and `/proc` is unusable, also kills the command's own process
    /// group.
    pub(super) fn stop_warden(self, kills_leftovers: bool) {
        if let Some(group) = self.own_group.filter(|_| kills_leftovers && !has_usable_procfs()) {
            kill_process_group(group, Signal::KILL).ok();
        }
        if let Some(warden) = self.warden {
            send(warden, Signal::KILL);
            // The warden must be dead before its socket closes, or it would kill the command's background processes.
            while waitpid(Some(warden), WaitOptions::empty()).err() == Some(rustix::io::Errno::INTR)
            {
            }
        }
    }

    /// The command's own group, if there is no other way to find its descendants.
    fn group_without_procfs(&self) -> Option<Pid> {
        self.own_group.filter(|_| !has_usable_procfs())
    }

    /// Signals `targets`, and the `whole` group.
    ///
    /// A shell must get the signal no later than its child, or it would run its next step. So `targets` lists parents
    /// first, and a group is signalled with a single call.
    fn send(&mut self, targets: &[Pid], whole: Option<Pid>, signal: Signal) {
        let is_outside = |pid: &&Pid| whole.is_none_or(|group| getpgid(Some(**pid)) != Ok(group));
        // Follow up with SIGCONT, because a stopped process cannot act on a request to exit.
        let wakes = [Signal::TERM, Signal::INT, Signal::HUP].contains(&signal);
        for signal in [signal].into_iter().chain(wakes.then_some(Signal::CONT)) {
            if let Some(group) = whole {
                kill_process_group(group, signal).ok();
            }
            for &pid in targets.iter().filter(is_outside) {
                send(pid, signal);
            }
        }
        if signal == Signal::TERM {
            self.sent_sigterm.extend(targets);
        }
    }

    fn members(&self) -> Vec<Process> {
        self.root().map_or_else(Vec::new, |(root, unrelated)| descendants(root, unrelated))
    }

    fn children(&self) -> Vec<Pid> {
        self.root().map_or_else(Vec::new, |(root, unrelated)| children(root, unrelated))
    }

    /// The process whose descendants are the family, and the descendants to exclude. The root is this process only if
    /// the warden was killed, because PID 1 of a container also adopts orphans that are unrelated to the command.
    fn root(&self) -> Option<(Pid, &[Pid])> {
        match self.warden {
            Some(warden) => Some((warden, &[])),
            None => self.was_warden_killed.then(|| (getpid(), &*self.unrelated)),
        }
    }
}

/// Starts the warden, and sends it the standard input.
fn start_warden(shares_group: bool) -> io::Result<(Pid, UnixStream)> {
    let mut command = Command::new(own_program()?);
    if !shares_group {
        command.process_group(0);
    }
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let input = stdin();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let sent = [input.as_fd()];
    control.push(SendAncillaryMessage::ScmRights(&sent));
    sendmsg(&ours, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    ours.set_nonblocking(true)?;
    let ours = UnixStream::from_std(ours)?;
    let warden = command.arg0(NAME).stdin(OwnedFd::from(theirs)).spawn()?;
    Ok((Pid::from_child(&warden), ours))
}

#[cfg(target_os = "linux")]
fn own_program() -> io::Result<PathBuf> {
    use std::os::unix::ffi::OsStrExt;
    // The link leads to the program even if the file has been replaced meanwhile.
    let link = PathBuf::from("/proc/self/exe");
    // `current_exe` needs `/proc` too. The path that `exec` got may be relative, and must not be looked up in PATH.
    let started = std::ffi::OsStr::from_bytes(rustix::param::linux_execfn().to_bytes());
    Ok(if link.exists() { link } else { PathBuf::from(".").join(started) })
}

#[cfg(not(target_os = "linux"))]
fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

async fn next_report(reports: &mut Lines<BufReader<OwnedReadHalf>>) -> Option<Report> {
    serde_json::from_str(&reports.next_line().await.ok()??).ok()
}
