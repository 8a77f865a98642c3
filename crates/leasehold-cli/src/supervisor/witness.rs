//! Witnesses: idle siblings of the command, whose death shows who else has got a signal.
//!
//! systemd and Heroku stop a service by signalling all its processes. Forwarding that signal would deliver it twice, which
//! many programs take as an order to quit at once. The warden itself can't be the witness: it has the supervisor's
//! executable, so `kill $(pidof leasehold)` reaches it, and not the command.
//!
//! `timeout` signals a process group. If the command ran alone, its children would get that signal too.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use crate::failure::by_signal;

/// Whom a signal was sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Reach {
    Supervisor,
    /// The supervisor's process group, which the command is not in.
    Group,
    Everybody,
}

/// Has no process if there is no shell. Every signal then counts as one for the supervisor.
pub(super) struct Witness {
    child: Option<Child>,
    reach: Reach,
    /// Its process group; 0 for one of its own.
    group: i32,
}

impl Witness {
    /// The witnesses for a command. It gets the supervisor's group if the command is in another one.
    pub(super) fn all(supervisor_group: Option<Pid>) -> Vec<Self> {
        let of_group = supervisor_group.map(|group| Self::start(Reach::Group, group.as_raw_pid()));
        of_group.into_iter().chain([Self::start(Reach::Everybody, 0)]).collect()
    }

    /// Its input is a pipe, so it ends with the warden at the latest.
    fn start(reach: Reach, group: i32) -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read line", "lock-witness"]).env_clear().process_group(group);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { child: shell.spawn().ok(), reach, group }
    }

    /// Learns that a child was reaped. If a signal has ended this witness, starts another, and returns what that shows.
    pub(super) fn reaped(&mut self, pid: Pid, code: u8) -> Option<Reach> {
        self.child.take_if(|child| Pid::from_child(child) == pid)?;
        let is_signal = code > by_signal(0) && code != by_signal(Signal::KILL.as_raw());
        is_signal.then(|| {
            *self = Self::start(self.reach, self.group);
            self.reach
        })
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().and_then(|()| child.wait()).ok();
        }
    }
}
