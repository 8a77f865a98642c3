//! Starts the process of a server, waits until it answers, and makes sure that it ends.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::ports::free_port;

/// Even a busy CI machine usually starts a server within 150 ms.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings for starting the server, once or several times.
#[derive(Debug)]
pub(super) struct Launch {
    pub(super) binary: PathBuf,
    pub(super) port: u16,
    pub(super) folder: PathBuf,
    /// Whether the port uses TLS.
    pub(super) tls: bool,
    /// The first arguments, with the configuration file of a sentinel.
    pub(super) first: Vec<OsString>,
    pub(super) arguments: Vec<OsString>,
    pub(super) environment: Vec<(&'static str, PathBuf)>,
}

impl Launch {
    /// Starts the server on a free port.
    pub(super) fn start_on_a_free_port(&mut self) -> Process {
        let (_, process) = on_a_free_port(|port| {
            self.port = port;
            self.start()
        });
        process
    }

    /// Starts the server and waits until it answers. An error contains the server's log.
    pub(super) fn start(&self) -> Result<Process, String> {
        let mut command = Command::new(&self.binary);
        command.args(&self.first).args(["--bind", "127.0.0.1"]);
        command.args([if self.tls { "--tls-port" } else { "--port" }, &self.port.to_string()]);
        command.args(if self.tls { &["--port", "0"][..] } else { &[] });
        if is_kvrocks() {
            // It always stores its data, and a server starts without any.
            std::fs::remove_dir_all(self.folder.join("db")).ok();
            command.args(["--log-dir", "stdout", "--workers", "2"]);
        } else {
            command.args(["--save", "", "--appendonly", "no"]);
            if self.first.is_empty() && !self.arguments.iter().any(|it| it == "--appendonly") {
                self.reset_log_to_snapshot();
                command.args(["--appendonly", "yes", "--appendfsync", "no"]);
            }
        }
        command.arg("--dir").arg(&self.folder).args(&self.arguments);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        Process::start(command, &self.folder, self.port, self.tls)
    }

    /// Job queues need an append-only file. Unless a test asks for one, a restart still keeps only the last snapshot.
    fn reset_log_to_snapshot(&self) {
        let log = self.folder.join("appendonly.aof");
        std::fs::remove_dir_all(self.folder.join("appendonlydir")).ok();
        std::fs::remove_file(&log).ok();
        std::fs::copy(self.folder.join("dump.rdb"), log).ok(); // A snapshot is a valid beginning.
    }
}

/// Whether the servers are Kvrocks, as under `scripts/servers kvrocks`.
pub(crate) fn is_kvrocks() -> bool {
    super::server_binary().ends_with("kvrocks")
}

/// Starts a process on a free port. If another process takes that port first, it tries the next one.
pub(super) fn on_a_free_port(
    mut start: impl FnMut(u16) -> Result<Process, String>,
) -> (u16, Process) {
    let mut failure = String::new();
    for _ in 0..20 {
        let port = free_port();
        match start(port) {
            Ok(process) => return (port, process),
            Err(text) => failure = text,
        }
        if !failure.contains("in use") {
            break;
        }
    }
    panic!("{failure}");
}

/// Whether the server answers to PING, even if it asks for a password. With TLS, it only has to accept a connection.
fn answers(port: u16, tls: bool) -> io::Result<bool> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    if tls {
        return Ok(true);
    }
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(b"PING\r\n")?;
    let mut answer = [0; 5];
    stream.read_exact(&mut answer)?;
    Ok(matches!(&answer, b"+PONG" | b"-NOAU"))
}

/// A running server. It is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Process {
    watcher: Child,
    server: Child,
}

/// Starts a process that kills the server and removes its folder when the test's process ends for any reason, even by
/// SIGKILL. It reads from a pipe that only the test's process holds open. (Linux could send a signal instead, but
/// asking for it needs unsafe code.)
fn start_watcher(server: &Child, folder: &Path) -> Child {
    Command::new("sh")
        .args(["-c", "read -r _; kill -KILL \"$1\"; rm -rf \"$2\"", "watcher"])
        .arg(server.id().to_string())
        .arg(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("a shell")
}

impl Process {
    /// Starts a server with its log in `folder`, and waits until it answers on `port`. An error contains the log.
    pub(super) fn start(
        mut command: Command,
        folder: &Path,
        port: u16,
        tls: bool,
    ) -> Result<Self, String> {
        let log = folder.join("log");
        let output = File::create(&log).expect("a folder of the test");
        command.stdin(Stdio::null()).stderr(output.try_clone().expect("a file")).stdout(output);
        let server = command.spawn().map_err(|error| {
            format!("{} cannot be started as a server: {error}", command.get_program().display())
        })?;
        Self { watcher: start_watcher(&server, folder), server }.wait_until_ready(port, tls, &log)
    }

    pub(super) fn id(&self) -> u32 {
        self.server.id()
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.server), signal).expect("a child process");
    }

    fn wait_until_ready(mut self, port: u16, tls: bool, log: &Path) -> Result<Self, String> {
        let begin = Instant::now();
        loop {
            // Check the log too, because another server on the same port could answer to PING.
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let ready = ["Ready to accept connections", "Sentinel ID is", "redis/master succeeded"];
            if ready.iter().any(|words| text.contains(words)) && answers(port, tls).unwrap_or(false)
            {
                return Ok(self);
            }
            let status = self.server.try_wait().expect("a child process");
            if status.is_some() || begin.elapsed() > START_TIMEOUT {
                let state = status.map_or("it is still running".to_owned(), |it| it.to_string());
                let text = std::fs::read_to_string(log).unwrap_or_default();
                return Err(format!("the server did not start ({state}):\n{text}"));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Process {
    /// The watcher must end first. Otherwise it could kill an unrelated process that gets the server's process ID
    /// later.
    fn drop(&mut self) {
        for child in [&mut self.watcher, &mut self.server] {
            // An error means that the process has already ended.
            child.kill().ok();
            child.wait().ok();
        }
    }
}
