//! Worker processes. The program starts more copies of itself and exchanges lines with them over standard input and
//! output. It can also freeze them.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::Failure;

/// How long all workers together may take to exit before they are killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(8);

/// The worker processes, numbered from 0. Dropping the crew kills them, even frozen ones.
#[derive(Debug)]
pub struct Crew {
    workers: Vec<Worker>,
    output: mpsc::UnboundedReceiver<Output>,
    output_sender: mpsc::UnboundedSender<Output>,
    listeners: JoinSet<()>,
}

#[derive(Debug)]
struct Worker {
    child: Child,
    /// A worker exits when its input is closed.
    input: Option<ChildStdin>,
}

/// An event on the standard output of a worker, which is given by its number.
#[derive(Debug)]
enum Output {
    Line(usize, String),
    Closed(usize),
}

impl Default for Crew {
    fn default() -> Self {
        let (output_sender, output) = mpsc::unbounded_channel();
        Self { workers: Vec::new(), output, output_sender, listeners: JoinSet::new() }
    }
}

impl Crew {
    /// Starts this program again, with these arguments, as another worker for this server. Returns the worker's number.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start<A: AsRef<OsStr>>(
        &mut self,
        redis_url: &str,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<usize, Failure> {
        let index = self.workers.len();
        let mut child = Command::new(std::env::current_exe()?)
            .args(arguments)
            .env("REDIS_URL", redis_url)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let output = output.ok_or("a worker without an output")?;
        self.listeners.spawn(forward(index, output, self.output_sender.clone()));
        self.workers.push(Worker { child, input });
        Ok(index)
    }

    /// Waits for the next line of any worker, and returns it with the worker's number.
    ///
    /// # Errors
    /// A worker failed.
    ///
    /// # Cancel safety
    /// No line is lost.
    pub async fn next_line(&mut self) -> Result<(usize, String), Failure> {
        loop {
            // `self` keeps a sender, so the channel never closes.
            match self.output.recv().await.ok_or("the channel is closed")? {
                Output::Line(worker, line) => return Ok((worker, line)),
                Output::Closed(worker) => {
                    let status = self.worker(worker)?.child.wait().await?;
                    if !status.success() {
                        return Err(format!("worker {worker}: {status}").into());
                    }
                }
            }
        }
    }

    /// Writes a line to a worker's standard input.
    ///
    /// # Errors
    /// The worker has exited.
    pub async fn send(&mut self, worker: usize, line: &str) -> Result<(), Failure> {
        let input = self.worker(worker)?.input.as_mut().ok_or("the worker was stopped")?;
        Ok(input.write_all(format!("{line}\n").as_bytes()).await?)
    }

    /// Sends a signal to a worker.
    ///
    /// # Errors
    /// The worker has exited.
    pub fn signal(&mut self, worker: usize, signal: Signal) -> Result<(), Failure> {
        let id = self.worker(worker)?.child.id().ok_or("the worker has exited")?;
        let pid = Pid::from_raw(i32::try_from(id)?).ok_or("no process id")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Asks all workers to exit, by closing their inputs, and waits until they have.
    ///
    /// # Errors
    /// A worker failed, or did not exit in time.
    pub async fn stop(&mut self) -> Result<(), Failure> {
        for worker in &mut self.workers {
            worker.input = None;
        }
        let all = async {
            for (index, worker) in self.workers.iter_mut().enumerate() {
                let status = worker.child.wait().await?;
                if !status.success() {
                    return Err::<_, Failure>(format!("worker {index}: {status}").into());
                }
            }
            Ok(())
        };
        let exited = tokio::time::timeout(EXIT_TIMEOUT, all).await;
        exited.map_err(|_| "the workers did not exit in time")?
    }

    fn worker(&mut self, worker: usize) -> Result<&mut Worker, Failure> {
        self.workers.get_mut(worker).ok_or_else(|| "no such worker".into())
    }
}

/// Runs `work` with a crew, then stops the crew, even if `work` failed.
///
/// # Errors
/// `work` or a worker failed.
pub async fn with_crew<T>(
    work: impl AsyncFnOnce(&mut Crew) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut crew = Crew::default();
    let result = work(&mut crew).await;
    let stopped = crew.stop().await;
    let value = result?;
    stopped?;
    Ok(value)
}

/// Sends each line that a worker writes to the channel, until the worker closes its output.
async fn forward(worker: usize, output: ChildStdout, sender: mpsc::UnboundedSender<Output>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        sender.send(Output::Line(worker, line)).ok();
    }
    sender.send(Output::Closed(worker)).ok();
}
