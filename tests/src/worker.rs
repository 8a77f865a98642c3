//! A process that holds a lock. Unlike a task, a process can be killed and frozen.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// Much longer than any answer takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A process that runs `mutex_worker`. Each command and each answer is one line; `tests/src/bin/mutex_worker.rs`
/// describes them. The process is killed when this is dropped.
#[derive(Debug)]
pub struct Worker {
    child: Child,
    commands: ChildStdin,
    answers: UnboundedReceiver<String>,
}

impl Worker {
    /// Starts the process for one lock, and waits until its session is open. Tests get `program` from
    /// `env!("CARGO_BIN_EXE_mutex_worker")`.
    pub async fn start(program: impl AsRef<Path>, url: &str, name: &str, lease: Duration) -> Self {
        let mut child = Command::new(program.as_ref())
            .args([url, name, &lease.as_millis().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the worker's program");
        let commands = child.stdin.take().expect("a pipe");
        let output = child.stdout.take().expect("a pipe");
        let (sender, answers) = unbounded_channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                sender.send(line).ok();
            }
        });
        let mut worker = Self { child, commands, answers };
        assert_eq!(worker.receive().await, "ready");
        worker
    }

    /// Creates a script that runs `program` with its wall clock shifted by `shift_s` seconds. It uses the same library
    /// as [`ServerClock`](crate::ServerClock).
    #[must_use]
    pub fn with_wall_clock(program: &str, folder: &Path, name: &str, shift_s: i64) -> PathBuf {
        use std::os::unix::fs::PermissionsExt;
        let library = folder.join(format!("{name}.so"));
        let clock = folder.join(format!("{name}.clock"));
        crate::clock_shim::compile(&library);
        let settings = [shift_s * 1_000_000, 0].map(i64::to_ne_bytes).concat();
        std::fs::write(&clock, settings).expect("the test's folder");
        let script = format!(
            "#!/bin/sh\nLD_PRELOAD='{}' LEASEHOLD_CLOCK='{}' exec '{program}' \"$@\"\n",
            library.display(),
            clock.display(),
        );
        let wrapped = folder.join(name);
        std::fs::write(&wrapped, script).expect("the test's folder");
        let executable = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(&wrapped, executable).expect("the test's folder");
        wrapped
    }

    /// Sends a command without waiting for its answer. A frozen process reads it when it resumes.
    pub fn send(&mut self, command: &str) {
        writeln!(self.commands, "{command}").expect("a running worker");
    }

    /// The next answer.
    pub async fn receive(&mut self) -> String {
        let answer = tokio::time::timeout(TIMEOUT, self.answers.recv()).await;
        answer.expect("an answer in time").expect("a running worker")
    }

    /// Sends a command and waits for its answer.
    pub async fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.receive().await
    }

    /// The process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process (SIGKILL). The kernel closes its connections.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.child.wait().expect("a child process");
    }

    /// Asks the process to end (SIGTERM), and waits until it has.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Freezes the process (SIGSTOP), and returns when all its threads have stopped. Its connections stay open.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        let pid = Pid::from_child(&self.child);
        let changed = waitpid(Some(pid), WaitOptions::UNTRACED).expect("a child process");
        assert!(changed.is_some_and(|(_, status)| status.stopped()), "it has ended");
    }

    /// Resumes a frozen process (SIGCONT).
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Waits until the process has exited.
    pub fn wait(&mut self) -> ExitStatus {
        self.child.wait().expect("a child process")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a child process");
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // An error means that the process has already ended.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
