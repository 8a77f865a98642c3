//! Starts an example, reads what it prints, and stops it.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::{Server, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

/// A process of an example. Dropping it kills the process.
pub(crate) struct Program {
    child: Child,
    /// Standard output and standard error. In one file, a line could split another, because `eprintln!` writes in pieces.
    output: [NamedTempFile; 2],
}

impl Program {
    pub(crate) fn start(path: &str, server: &Server, arguments: &[&str]) -> Self {
        Self::start_at(path, &server.url(), arguments)
    }

    pub(crate) fn start_at(path: &str, url: &str, arguments: &[&str]) -> Self {
        let output = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let [stdout, stderr] = output.each_ref().map(|it| it.as_file().try_clone().unwrap());
        let mut command = Command::new(path);
        command
            .args(arguments)
            .env("REDIS_URL", url)
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr);
        Self { child: command.spawn().unwrap(), output }
    }

    /// Its standard output so far, followed by its standard error.
    pub(crate) fn printed(&self) -> String {
        self.output.iter().map(|file| std::fs::read_to_string(file).unwrap()).collect()
    }

    /// Waits for a line that begins with `start`, and returns its rest.
    pub(crate) async fn line(&self, start: &str) -> String {
        let find = || after(&self.printed(), start).first().map(|rest| (*rest).to_owned());
        eventually(TIMEOUT, start, async || find().is_some()).await;
        find().unwrap()
    }

    /// Waits for the exit. Returns whether it was a success, and the output.
    pub(crate) async fn exit(mut self) -> (bool, String) {
        let has_exited = async || self.child.try_wait().unwrap().is_some();
        eventually(3 * TIMEOUT, "the program exits", has_exited).await;
        (self.child.wait().unwrap().success(), self.printed())
    }

    /// Waits for a successful exit, and returns the output.
    pub(crate) async fn finish(self) -> String {
        let (success, printed) = self.exit().await;
        assert!(success, "{printed}");
        printed
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends a signal, after which the program has to exit successfully.
    pub(crate) async fn stop(self, signal: Signal) -> String {
        self.signal(signal);
        self.finish().await
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// The rest of each complete line that begins with `start`.
pub(crate) fn after<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    text.split_inclusive('\n')
        .filter_map(|line| line.strip_prefix(start)?.strip_suffix('\n'))
        .collect()
}

/// Sends an HTTP request such as `GET /` for a tenant.
pub(crate) fn send(address: &str, request: &str, tenant: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("{request} HTTP/1.1\r\nhost: test\r\nx-tenant: {tenant}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Waits until a server that has got a signal accepts no more connections.
pub(crate) async fn until_closed(address: &str) {
    eventually(TIMEOUT, "the listener is closed", async || TcpStream::connect(address).is_err())
        .await;
}

/// The head of the response, in lower case.
pub(crate) fn head(stream: &TcpStream) -> String {
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n").to_lowercase()
}
