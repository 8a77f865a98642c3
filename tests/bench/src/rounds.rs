//! Runs a plan in rounds: starts the servers, and a process for each load.

use std::io::IsTerminal;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::load::{Load, Sample};
use crate::locks::{self, OTHERS, PYTHON, UNSUBSCRIBED};
use crate::plan::{self, Network, Run};
use crate::server::{self, Server};
use crate::table::{Failure, Table};
use crate::{Result, python};

/// A load that takes longer is stuck.
const LONGEST_LOAD: Duration = Duration::from_secs(300);

/// Under their old names, which every version knows.
const LARGE_LISTPACKS: &[&str] =
    &["--hash-max-ziplist-value", "256", "--zset-max-ziplist-value", "128"];

/// What the process of a load prints: its sample, or why it has none.
type Outcome = std::result::Result<Sample, String>;

/// Which runs take turns in a round.
#[derive(Clone, Copy, PartialEq)]
pub enum Turns {
    /// Spreads a few rounds over a long time, so that another program cannot spoil all of them.
    AllRows,
    /// Finishes all rounds of a row before the next row. A machine can be slow for a second after a nearly idle load,
    /// which would distort a short run of another row.
    OneRow,
}

/// Lets the runs take turns, and records their figures for each round.
pub async fn measure(mut plan: Vec<Run>, rounds: usize, turns: Turns) -> Result<Table> {
    if plan.is_empty() {
        return Err("no table, lock or load has this text in its name".into());
    }
    if plan.iter().any(|run| run.lock == PYTHON)
        && let Err(error) = python::install()
    {
        eprintln!("{PYTHON} is skipped: {error}");
        plan.retain(|run| run.lock != PYTHON);
    }
    let (machine, medians) = (server::busy_machine()?, plan::count(rounds, "round"));
    let mut table = Table::new(format!("{machine}. Medians of {medians}."));
    let servers = Servers::start().await;
    let share_a_row = |a: &Run, b: &Run| a.rows.iter().any(|(row, _)| *row == b.rows[0].0);
    let mut id = 0;
    for group in plan.chunk_by(|a, b| turns == Turns::AllRows || share_a_row(a, b)) {
        let mut runs: Vec<_> = group.iter().collect();
        for round in 1..=rounds {
            let mut again = Vec::new();
            for run in runs {
                show_progress(&format!(
                    "round {round} of {rounds}: {}, {}",
                    run.lock, run.rows[0].0
                ));
                let (url, servers) = servers.prepare(run).await;
                id += 1;
                let outcome = start(run, &Load { id, url, servers, ..run.load.clone() }).await;
                if outcome.is_ok() && !run.once {
                    again.push(run);
                }
                record(&mut table, run, outcome);
            }
            // Every other round goes backwards, so that no run profits from its place.
            runs = again.into_iter().rev().collect();
        }
    }
    show_progress("");
    Ok(table)
}

/// Replaces the terminal's last line. A log would keep thousands of them, so it gets none.
fn show_progress(text: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K{text}");
    }
}

/// Runs a load in this process. Locks may still be held or waited for when the process ends.
pub async fn put_load(lock: &str) -> Result<()> {
    fn end(outcome: &Outcome) -> ! {
        // No other thread may add its outcome.
        let _output = std::io::stdout().lock();
        println!("{}", serde_json::to_string(outcome).expect("only numbers and texts"));
        std::process::exit(0)
    }
    let load = serde_json::from_reader(std::io::stdin())?;
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.payload().downcast_ref::<String>().cloned();
        end(&Err(message.unwrap_or_else(|| panic.to_string())))
    }));
    end(&Ok(locks::run(lock, &load).await))
}

fn record(table: &mut Table, run: &Run, outcome: Result<Sample>) {
    for (row, figure) in &run.rows {
        table.add([run.section, row, &run.column], outcome.as_ref().map_or(f64::NAN, figure));
    }
    if let Err(error) = outcome {
        table.failures.push(Failure {
            section: run.section.into(),
            what: format!("{} ({})", run.column, run.rows[0].0),
            why: error.to_string(),
            is_ours: !OTHERS.contains(&run.lock) && run.lock != PYTHON,
        });
    }
}

struct Servers {
    single: Reachable,
    /// It does not know the command `SUBSCRIBE`.
    without_messages: Reachable,
    large_listpacks: Reachable,
    cluster: Vec<Server>,
}

struct Reachable {
    server: [Server; 1],
    /// Leads to the same server.
    distant: String,
}

impl Servers {
    async fn start() -> Self {
        let start = async |options| {
            let server = Server::start(options).await;
            Reachable { distant: server.behind(Duration::from_millis(1)), server: [server] }
        };
        Self {
            single: start(&[]).await,
            without_messages: start(&["--rename-command", "SUBSCRIBE", ""]).await,
            large_listpacks: start(LARGE_LISTPACKS).await,
            cluster: Server::cluster(3).await,
        }
    }

    /// Deletes all data of this run's servers. Returns where locks connect to, and the servers' own addresses.
    async fn prepare(&self, run: &Run) -> (String, Vec<String>) {
        let one = match run.network {
            _ if run.lock == UNSUBSCRIBED => &self.without_messages,
            Network::LargeListpacks => &self.large_listpacks,
            _ => &self.single,
        };
        let servers = if run.network == Network::Cluster { &self.cluster[..] } else { &one.server };
        for server in servers {
            server.clear().await;
        }
        let urls: Vec<_> = servers.iter().map(Server::url).collect();
        let url =
            if run.network == Network::Distant { one.distant.clone() } else { urls.join(",") };
        (url, urls)
    }
}

/// Puts the load on the lock, in as many processes as the run asks for.
async fn start(run: &Run, load: &Load) -> Result<Sample> {
    let command = |_| match run.lock {
        PYTHON => Ok(python::command().into()),
        lock => run.build.command(&["load", lock]),
    };
    let commands = (0..run.processes).map(command).collect::<Result<_>>()?;
    let mut all = Sample::default();
    for outcome in outputs::<Outcome>(commands, load).await? {
        all.add(outcome?);
    }
    Ok(all)
}

/// Runs the commands at the same time. Each of them reads the load as JSON, and prints its result as JSON.
pub async fn outputs<T: DeserializeOwned>(
    commands: Vec<Command>,
    load: &impl Serialize,
) -> Result<Vec<T>> {
    let mut processes = Vec::new();
    for mut command in commands {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn()?;
        let mut input = process.stdin.take().expect("a pipe");
        input.write_all(&serde_json::to_vec(load)?).await?;
        processes.push(process);
    }
    let mut outputs = Vec::new();
    for process in processes {
        let output = tokio::time::timeout(LONGEST_LOAD, process.wait_with_output()).await;
        let output = output.map_err(|_| "it did not end")??;
        if !output.status.success() {
            return Err(format!("its process ended with {}", output.status).into());
        }
        outputs.push(serde_json::from_slice(&output.stdout)?);
    }
    Ok(outputs)
}
