//! The witness: an idle sibling of the command, whose death shows that the command has got a signal too.
//!
//! systemd and Heroku stop a service by signalling all its processes. Forwarding that signal would deliver it twice, which
//! many programs take as an order to quit at once. The warden itself can't be the witness: it has the supervisor's
//! executable, so `kill $(pidof leasehold)` reaches it, and not the command.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal};

use crate::failure::by_signal;

/// Has no process if there is no shell. Every signal is forwarded then.
pub(super) struct Witness(Option<Child>);

impl Witness {
    /// Its input is a pipe, so it ends with the warden at the latest. It has a process group of its own, because the
    /// command may leave any other.
    pub(super) fn start() -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read line", "lock-witness"]).env_clear().process_group(0);
        Self(shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok())
    }

    /// Learns that a child was reaped. If a signal has ended the witness, starts another, and returns that exit code.
    pub(super) fn reaped(&mut self, pid: Pid, code: u8) -> Option<u8> {
        self.0.take_if(|child| Pid::from_child(child) == pid)?;
        let is_signal = code > by_signal(0) && code != by_signal(Signal::KILL.as_raw());
        is_signal.then(|| {
            *self = Self::start();
            code
        })
    }

    pub(super) fn dismiss(&mut self) {
        if let Some(mut child) = self.0.take() {
            child.kill().and_then(|()| child.wait()).ok();
        }
    }
}
