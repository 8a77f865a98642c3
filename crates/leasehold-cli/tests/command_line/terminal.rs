//! Terminals, and what a command can do at one.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use leasehold_tests::Server;
use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::running::Running;
use crate::{PROGRAM, leasehold};

/// Where a program is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setting {
    /// As by cron or systemd.
    NoTerminal,
    /// In the foreground of a terminal, from which it reads.
    Terminal,
    /// The same, but none of its standard streams is the terminal.
    Redirected,
}

impl Setting {
    pub(crate) const ALL: [Self; 3] = [Self::NoTerminal, Self::Terminal, Self::Redirected];

    /// Starts a program as the leader of a new session, with no signal ignored. Also returns the keyboard.
    pub(crate) fn start(self, url: &str, words: &[&str]) -> (Running, File) {
        let (user, program) = terminal().expect("a terminal");
        let mut command = Command::new("setsid");
        match self {
            Self::NoTerminal => command.stdin(Stdio::null()),
            Self::Terminal => command.stdin(program).arg("--ctty"),
            // Descriptor 9 keeps the terminal open.
            Self::Redirected => command.stdin(program).args([
                "--ctty",
                "sh",
                "-c",
                "exec \"$@\" 9<&0 </dev/null",
                "sh",
            ]),
        };
        command.args(["env", "--default-signal"]).args(words);
        let environment = leasehold(url, &[]);
        for (name, value) in environment.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        (Running::start(command.current_dir(std::env::temp_dir())), user)
    }
}

/// Changes the size of a new terminal, as a user does with its window.
pub(crate) fn resize(keys: &File) {
    let size = Winsize { ws_row: 30, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(keys, size).expect("a terminal");
}

/// The two ends of a terminal: the user's, and the program's.
fn terminal() -> std::io::Result<(File, File)> {
    let user = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    grantpt(&user)?;
    unlockpt(&user)?;
    let name = ptsname(&user, Vec::new())?;
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let program = rustix::fs::open(OsStr::from_bytes(name.as_bytes()), flags, Mode::empty())?;
    Ok((user.into(), program.into()))
}

#[tokio::test]
async fn command_at_a_terminal_stays_in_its_group() {
    let server = Server::start();
    // Its process group, and the foreground group of its terminal.
    let script = "cut -d' ' -f5 /proc/$$/stat; cut -d' ' -f8 /proc/$$/stat; exec sleep 1000";
    for signal in [Signal::TERM, Signal::KILL] {
        let words = [PROGRAM, "lock", "a", "--", "sh", "-c", script];
        let (mut running, _keys) = Setting::Terminal.start(&server.url(), &words);
        let own = running.hear().await.unwrap();
        assert_eq!(own.trim(), running.hear().await.unwrap().trim(), "it is in the foreground");
        running.signal(signal);
        assert_eq!(running.hear().await, None, "the command is dead");
        running.wait();
        assert_eq!(
            crate::ended(&server, &["force-release", "a", "--all"]).0,
            i32::from(signal == Signal::TERM)
        );
    }
}
