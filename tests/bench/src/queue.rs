//! Whether the example `durable_queue` slows down or grows with its backlog.

use std::io::{BufWriter, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use redis::AsyncTypedCommands;

use crate::Result;
use crate::command::peak_memory;
use crate::server::{Meter, Server, busy_machine, connect};
use crate::table::Table;

pub const SECTION: &str = "One worker drains a backlog";
pub const RATE: &str = "jobs per second";
pub const MEMORY: &str = "peak memory of the worker, in MB";
pub const SMALL: &str = "10,000 jobs";
pub const LARGE: &str = "100,000 jobs";

const JOBS_PER_ACCOUNT: usize = 10;
const ROUNDS: usize = 5;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub async fn measure() -> Result<Table> {
    let mut table = Table::new(format!("{}. Medians of {ROUNDS} rounds.", busy_machine()?));
    let mut backlogs = [(SMALL, 1_000), (LARGE, 10_000)];
    for round in 1..=ROUNDS {
        for (column, accounts) in backlogs {
            eprintln!("round {round} of {ROUNDS}: the queue, {column}");
            let server = Server::start(&[]).await;
            submit(&server, accounts)?;
            let mut meter = Meter::connect(&[server.url()], &[]).await;
            let (time, megabytes) = drain(&server).await?;
            let micros = meter.end_phase().await.cpu.as_secs_f64() * 1e6;
            check_balances(&server, accounts).await?;

            let jobs = (accounts * JOBS_PER_ACCOUNT) as f64;
            table.add([SECTION, RATE, column], jobs / time.as_secs_f64());
            table.add([SECTION, MEMORY, column], megabytes);
            table.add([SECTION, "CPU time of Redis for each job, in µs", column], micros / jobs);
        }
        backlogs.reverse();
    }
    table.add_median_ratio(SECTION, LARGE, SMALL);
    Ok(table)
}

/// `scripts/bench` builds the example beside this program.
fn start(server: &Server, arguments: &[&str]) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?.with_file_name("durable_queue"));
    command.args(arguments).env("REDIS_URL", server.url());
    Ok(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?)
}

/// Each job adds 1 to its account.
fn submit(server: &Server, accounts: usize) -> Result<()> {
    let mut submitter = start(server, &["submit"])?;
    let mut input = BufWriter::new(submitter.stdin.as_mut().ok_or("no input")?);
    for job in 0..accounts * JOBS_PER_ACCOUNT {
        writeln!(input, "{} {job} 1 0", job % accounts)?;
    }
    input.flush()?;
    drop(input);
    if submitter.wait()?.success() { Ok(()) } else { Err("submitting the jobs failed".into()) }
}

/// Returns how long a new worker takes, and its peak memory.
async fn drain(server: &Server) -> Result<(Duration, f64)> {
    let mut connection = connect(&server.url()).await;
    let began = Instant::now();
    let mut worker = start(server, &["work", "64"])?;
    let emptied = async {
        while connection.exists("example:queue:due").await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Result::Ok((began.elapsed(), peak_memory(&worker).unwrap_or(f64::NAN)))
    };
    let figures = tokio::time::timeout(DRAIN_TIMEOUT, emptied).await;
    worker.kill()?;
    worker.wait()?;
    figures.map_err(|_| "the backlog was not drained in time")?
}

async fn check_balances(server: &Server, accounts: usize) -> Result<()> {
    let mut reads = redis::pipe();
    for account in 0..accounts {
        reads.lindex(format!("example:queue:balances:{account}"), -1);
    }
    let balances: Vec<usize> = reads.query_async(&mut connect(&server.url()).await).await?;
    if balances != vec![JOBS_PER_ACCOUNT; accounts] {
        return Err("a job was lost, or committed twice".into());
    }
    Ok(())
}
