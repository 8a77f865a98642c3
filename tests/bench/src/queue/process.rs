//! Starts the programs that push and run jobs, and reads their results.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::ChildStdout;

use super::{GROUPMQ, UNCONFIRMED};
use crate::Result;
use crate::build::LAST_RELEASE;

const SCRIPT: &str = "node/groupmq.mjs";
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Installs the packages into the working directory, unless they are there already.
pub fn install_groupmq() -> Result<()> {
    if !Path::new("node/node_modules/groupmq").exists() {
        crate::python::run(
            "npm",
            &["install", "--prefix=node", "--ignore-scripts", "groupmq@1.1.0", "ioredis@6.2.0"],
        )?;
    }
    Ok(std::fs::write(SCRIPT, include_str!("groupmq.mjs"))?)
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Report {
    micros: f64,
    misordered: u64,
    pub runs: f64,
    /// The microseconds from the push to the start, for the first jobs.
    pub delays: Vec<f64>,
}

impl Report {
    pub fn rate(&self, jobs: usize) -> f64 {
        jobs as f64 / self.micros * 1e6
    }
}

/// Dropping it kills the process.
pub struct Process {
    pub child: Child,
    library: &'static str,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    pub async fn push(
        library: &'static str,
        url: &str,
        jobs: usize,
        keys: usize,
        gap_ms: usize,
    ) -> Result<Report> {
        Self::run(library, url, &format!("push {jobs} {keys} {gap_ms} 100")).await
    }

    pub async fn run(library: &'static str, url: &str, load: &str) -> Result<Report> {
        Self::start(library, url, load)?.report().await
    }

    /// Returns when the worker is ready.
    pub async fn work(library: &'static str, url: &str, jobs: usize) -> Result<Self> {
        Self::ready(library, url, &format!("work {jobs}")).await
    }

    /// Starts a load that says when it is ready.
    pub async fn ready(library: &'static str, url: &str, load: &str) -> Result<Self> {
        let mut worker = Self::start(library, url, load)?;
        worker.line().await?;
        Ok(worker)
    }

    /// Waits for the last job. Fails if a job was out of order, missing or repeated.
    pub async fn report(&mut self) -> Result<Report> {
        let report: Report = serde_json::from_str(&self.line().await?)?;
        match report.misordered {
            0 => Ok(report),
            count => Err(format!("{} has run {count} jobs out of order", self.library).into()),
        }
    }

    /// `scripts/bench` builds `queue-load` beside this program.
    fn start(library: &'static str, url: &str, arguments: &str) -> Result<Self> {
        let (program, script) = match library {
            GROUPMQ => ("node".into(), Some(SCRIPT)),
            LAST_RELEASE => {
                (std::env::current_exe()?.with_file_name("last-release-queue-load"), None)
            }
            _ => (std::env::current_exe()?.with_file_name("queue-load"), None),
        };
        let mut command = Command::new(program);
        let mut child = command
            .args(script)
            .args(arguments.split(' '))
            .env("REDIS_URL", url)
            .envs((library == UNCONFIRMED).then_some(("WAIT_FOR_NO_REPLICA", "1")))
            .stdout(Stdio::piped())
            .spawn()?;
        let lines =
            BufReader::new(ChildStdout::from_std(child.stdout.take().ok_or("no output")?)?).lines();
        Ok(Self { child, library, lines })
    }

    async fn line(&mut self) -> Result<String> {
        let line = tokio::time::timeout(LOAD_TIMEOUT, self.lines.next_line()).await??;
        Ok(line.ok_or_else(|| format!("the load of {} has ended early", self.library))?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
