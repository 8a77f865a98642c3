//! Witnesses: idle processes beside the command, whose death shows who else has got a signal.
//!
//! systemd and Heroku stop a service by signalling all its processes. Forwarding that signal would deliver it twice, which
//! many programs take as an order to quit at once. The warden itself can't be the witness: it has the supervisor's
//! executable, so `kill $(pidof leasehold)` reaches it, and not the command.
//!
//! `timeout` signals a process group. If the command ran alone, its children would get that signal too.
//!
//! The witness in the supervisor's group has to be the supervisor's own child. With a parent in another group, its end would leave
//! the group *orphaned*. If a member is stopped at that moment, the kernel hangs up on the group, which kills that member.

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
}

impl Witness {
    /// Its input is a pipe, so it ends with this process at the latest.
    pub(super) fn start(reach: Reach) -> Self {
        let mut shell = Command::new("/bin/sh");
        // Without the trap, SIGQUIT makes dash dump core, and bash ignores it.
        shell.args(["-c", "trap 'exit 131' QUIT; read line", "lock-witness"]).env_clear();
        if reach == Reach::Everybody {
            shell.process_group(0);
        }
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { child: shell.spawn().ok(), reach }
    }

    /// Learns that a child was reaped. If a signal has ended this witness, starts another, and returns what that shows.
    pub(super) fn reaped(&mut self, pid: Pid, code: u8) -> Option<Reach> {
        self.child.take_if(|child| Pid::from_child(child) == pid)?;
        let is_signal = code > by_signal(0) && code != by_signal(Signal::KILL.as_raw());
        is_signal.then(|| {
            *self = Self::start(self.reach);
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
