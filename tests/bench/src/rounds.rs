//! Runs a plan in rounds: starts the servers, and a process for each load.

use std::io::IsTerminal;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::load::{Load, Sample};
use crate::locks::{self, EAGER_RSLOCK, OTHERS, PYTHON, UNSUBSCRIBED};
use crate::run::{Group, Network, Row, Run};
use crate::selection::Selection;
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

/// Measures the selected runs.
///
/// Each group finishes all its rounds before the next begins. A machine can be slow for a second after a nearly idle
/// load, which would distort a short run of another group.
pub async fn measure(mut plan: Vec<Group>, selection: Selection<'_>) -> Result<Table> {
    plan.iter_mut().for_each(|group| group.retain(|run| run.is_selected(selection)));
    if plan.iter().all(Vec::is_empty) {
        return Err("no table, lock or load has this text in its name".into());
    }
    if plan.iter().flatten().any(|run| run.lock == PYTHON)
        && let Err(error) = python::install()
    {
        eprintln!("{PYTHON} is skipped: {error}");
        plan.iter_mut().for_each(|group| group.retain(|run| run.lock != PYTHON));
    }
    let mut table = Table::new(format!("{}.", server::busy_machine()?));
    let servers = Servers::start().await;
    let mut id = 0;
    for mut group in plan {
        let rounds = group.iter().map(|run| run.rounds).max().unwrap_or(0);
        for round in 0..rounds {
            for run in group.iter_mut().filter(|run| run.takes_part(round, rounds)) {
                let row = &run.rows[0].name;
                show_progress(&format!("round {} of {rounds}: {}, {row}", round + 1, run.lock));
                let (url, servers) = servers.prepare(run).await;
                id += 1;
                let outcome = start(run, &Load { id, url, servers, ..run.load.clone() }).await;
                if outcome.is_err() {
                    run.rounds = 0;
                }
                record(&mut table, run, outcome);
            }
            // Every other round goes backwards, so that no run profits from its place.
            group.reverse();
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
    for Row { section, name, figure } in &run.rows {
        table.add([section, name, run.column], outcome.as_ref().map_or(f64::NAN, figure));
    }
    if let Err(error) = outcome {
        table.failures.push(Failure {
            section: run.rows[0].section.into(),
            what: format!("{} ({})", run.column, run.rows[0].name),
            why: error.to_string(),
            is_ours: !OTHERS.contains(&run.lock) && ![EAGER_RSLOCK, PYTHON].contains(&run.lock),
        });
    }
}

struct Servers {
    single: Reachable,
    /// It does not know the command `SUBSCRIBE`.
    without_messages: Reachable,
    large_listpacks: Reachable,
    cluster: Vec<Server>,
    /// The master comes first.
    replicated: Vec<Server>,
    independent: [Server; 3],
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
            replicated: Server::replicated(2, None, &[]).await,
            independent: [
                Server::start(&[]).await,
                Server::start(&[]).await,
                Server::start(&[]).await,
            ],
        }
    }

    /// Deletes all data of this run's servers. Returns where locks connect to, and the servers' own addresses.
    async fn prepare(&self, run: &Run) -> (String, Vec<String>) {
        let one = match run.network {
            _ if run.lock == UNSUBSCRIBED => &self.without_messages,
            Network::LargeListpacks => &self.large_listpacks,
            _ => &self.single,
        };
        let servers = match run.network {
            Network::Cluster => &self.cluster[..],
            Network::Replicated => &self.replicated[..1],
            Network::Independent => &self.independent[..],
            _ => &one.server,
        };
        // A loss of data would start a quarantine.
        if run.network != Network::Replicated {
            for server in servers {
                server.clear().await;
            }
        }
        let urls: Vec<_> = servers.iter().map(Server::url).collect();
        let url = match run.network {
            Network::Distant => one.distant.clone(),
            _ => urls.join(","),
        };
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
