//! Compares the locks of leasehold with bare commands and with other crates. `scripts/bench` runs it.
//!
//! `plan.rs` lists what is measured, and `limits.rs` how fast leasehold has to be. This process starts the servers, and
//! another copy of itself for each load. To compare one more crate, implement `Lock` for it in `locks.rs`, and add its
//! name there.

mod guide;
mod limits;
mod load;
mod locks;
mod plan;
mod plots;
mod server;
mod table;

use std::error::Error;
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::runtime::Builder;

use load::{Load, Sample};
use locks::{BARE, MUTEX, OTHERS};
use plan::{Network, Run};
use server::Server;
use table::Table;

/// In the working directory, like the plots.
const RESULTS: &str = "results.json";

/// The rounds of a full run. Only a limit that is missed in all of them makes the benchmark fail.
const ROUNDS: usize = 3;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    // redlock blocks one thread for each waiter.
    let runtime = Builder::new_multi_thread().enable_all().max_blocking_threads(2000).build()?;
    runtime.block_on(run())
}

async fn run() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let (rounds, text) = match arguments[..] {
        [] => (ROUNDS, ""),
        ["--quick"] => (1, ""),
        ["--only", text] => (1, text),
        ["--update"] => return guide::update(&serde_json::from_slice(&fs::read(RESULTS)?)?),
        ["load", lock] => return put_load(lock).await,
        _ => return Err("unknown option; see scripts/bench --help".into()),
    };
    let table = measure(rounds, text).await?;
    println!("{table}");
    if text.is_empty() {
        fs::write(RESULTS, serde_json::to_vec_pretty(&table)?)?;
        for (name, svg) in plots::draw(&table) {
            fs::write(format!("{name}.svg"), svg)?;
        }
    }
    let verdicts = limits::check(&table);
    if !verdicts.is_empty() {
        println!("### Limits\n");
        verdicts.iter().for_each(|verdict| println!("- {verdict}"));
    }
    if verdicts.iter().any(|verdict| !verdict.is_met()) {
        if rounds == ROUNDS {
            return Err("leasehold has missed a limit".into());
        }
        println!("\nA single round can miss a limit by chance. Run scripts/bench without options.");
    }
    Ok(())
}

/// Runs a load in this process. Locks may still be held or waited for when the process ends.
async fn put_load(lock: &str) -> Result<()> {
    let load = serde_json::from_reader(std::io::stdin())?;
    let sample = locks::run(lock, load).await;
    println!("{}", serde_json::to_string(&sample)?);
    std::process::exit(0)
}

/// Lets all locks take turns. Each round measures everything that contains the text.
async fn measure(rounds: usize, text: &str) -> Result<Table> {
    let machine = format!("{}. Medians of {}.", server::machine()?, plan::count(rounds, "round"));
    let mut table = Table { machine, cells: Vec::new() };
    let servers = Servers::start().await;
    let mut plan = plan::plan();
    plan.retain(|run| run.section.contains(text) || run.lock.contains(text));
    if plan.is_empty() {
        return Err(format!("no table or lock has {text} in its name").into());
    }
    for round in 0..rounds {
        for (number, run) in plan.iter().enumerate().filter(|(_, run)| round == 0 || !run.once) {
            let (row, progress) = (&run.rows[0].0, 100 * number / plan.len());
            eprint!("\r\x1b[Kround {} of {rounds}, {progress} %: {}, {row}", round + 1, run.lock);
            let (url, servers) = servers.prepare(run.network).await;
            let load = Load { id: round * plan.len() + number, url, servers, ..run.load.clone() };
            match start(run, &load).await {
                Ok(sample) => run.rows.iter().for_each(|(row, figure)| {
                    table.add([run.section, row, &run.column], figure(&sample));
                }),
                // If another crate fails under a load, its cells stay empty.
                Err(error) if OTHERS.contains(&run.lock) => eprintln!(": {error}"),
                Err(error) => return Err(format!("{} failed ({row}): {error}", run.lock).into()),
            }
        }
    }
    eprint!("\r\x1b[K");
    table.add_ratio(plan::FREE, MUTEX, BARE);
    table.add_ratio(plan::HAND_OVER, MUTEX, BARE);
    table.add_ratio(plan::GROWTH, plan::MANY, plan::FEW);
    Ok(table)
}

struct Servers {
    single: [Server; 1],
    cluster: Vec<Server>,
    /// Leads to the single server.
    distant: String,
}

impl Servers {
    async fn start() -> Self {
        let single = Server::start(&[]).await;
        let distant = single.behind(Duration::from_millis(1));
        Self { single: [single], cluster: Server::cluster(3).await, distant }
    }

    /// Deletes all data of these servers. Returns where locks connect to, and the servers' own addresses.
    async fn prepare(&self, network: Network) -> (String, Vec<String>) {
        let servers = if network == Network::Cluster { &self.cluster[..] } else { &self.single };
        for server in servers {
            server.clear().await;
        }
        let urls: Vec<_> = servers.iter().map(Server::url).collect();
        let url = if network == Network::Distant { self.distant.clone() } else { urls.join(",") };
        (url, urls)
    }
}

/// Puts the load on the lock, in as many processes as the run asks for.
async fn start(run: &Run, load: &Load) -> Result<Sample> {
    let mut processes = Vec::new();
    for _ in 0..run.processes {
        let mut process = Command::new(std::env::current_exe()?)
            .args(["load", run.lock])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut input = process.stdin.take().expect("a pipe");
        input.write_all(&serde_json::to_vec(load)?).await?;
        processes.push(process);
    }
    let mut all = Sample::default();
    for process in processes {
        all.add(serde_json::from_slice(&process.wait_with_output().await?.stdout)?);
    }
    Ok(all)
}
