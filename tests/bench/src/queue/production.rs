//! Measures the job queue in the shapes of production: bursts of pushes, a fleet of workers, and replicas.
//!
//! A burst begins all its pushes at once, each in its own task. With replicas, both columns use the same three servers, and
//! `wait_replicas` waits for one replica. `workers.rs` describes the loads of a fleet.

use std::time::Duration;

use super::process::Process;
use super::{DISTANCE, OURS, UNCONFIRMED};
use crate::Result;
use crate::build::LAST_RELEASE;
use crate::server::{Meter, PERSISTENT, Server};
use crate::table::{Table, quantile};

pub const BURSTS: &str = "Pushes per second in a burst";

pub const FLEET: &str = "A fleet of workers";
pub const SCRIPTS: &str = "scripts for a run, with 100 workers and 1,000 keys in backoff";
pub const COMPUTING: &str = "median wait of jobs that compute, in ms";
pub const HANGING: &str = "beside hanging receivers / without them";
const BESIDE_HANGING: &str = "the sender's median wait beside hanging receivers, in ms";
const SENDER: &str = "the sender's median wait without hanging receivers, in ms";

pub const REPLICAS: &str = "A master with one replica";
pub const MANY_PRODUCERS: &str = "pushes per second, 64 producers";
pub const MANY_KEYS: &str = "jobs per second, 64 keys";

const ROUNDS: usize = 7;
/// For the rates with a limit beside three servers, which compete for the cores.
const REPLICA_ROUNDS: usize = 21;
/// On loopback, the ratios of single bursts have quartiles that are 0.25 apart.
const NEAR_BURST_ROUNDS: usize = 41;
const FLEET_ROUNDS: usize = 3;

/// The two libraries of each round, which take turns in going first.
fn rounds(count: usize, [one, other]: [&'static str; 2]) -> impl Iterator<Item = &'static str> {
    [one, other, other, one].into_iter().cycle().take(2 * count)
}

pub async fn measure_bursts(table: &mut Table) -> Result<()> {
    let server = Server::start(PERSISTENT).await;
    let distant = server.behind(Duration::from_millis(50));
    for (url, suffix, count) in
        [(server.url(), "", NEAR_BURST_ROUNDS), (distant, ", 50 ms away", ROUNDS)]
    {
        for (row, jobs, bytes) in
            [("15,000 of 100 bytes", 15_000, 100), ("48 of 1 MiB", 48, 1 << 20)]
        {
            for library in rounds(count, [OURS, LAST_RELEASE]) {
                let report = Process::run(library, &url, &format!("burst {jobs} {bytes}")).await?;
                table.add([BURSTS, &format!("{row}{suffix}"), library], report.rate(jobs));
                server.clear().await;
            }
        }
    }
    table.add_ratio(BURSTS, OURS, LAST_RELEASE);
    Ok(())
}

/// These loads mostly sleep, so both versions run at the same time, each on its own server.
pub async fn measure_fleet(table: &mut Table) -> Result<()> {
    let servers = [Server::start(PERSISTENT).await, Server::start(PERSISTENT).await];
    for _ in 0..FLEET_ROUNDS {
        let (ours, last) =
            tokio::try_join!(run_fleet(OURS, &servers[0]), run_fleet(LAST_RELEASE, &servers[1]))?;
        for (library, figures) in [(OURS, ours), (LAST_RELEASE, last)] {
            for (row, figure) in figures {
                table.add([FLEET, row, library], figure);
            }
        }
    }
    for library in [OURS, LAST_RELEASE] {
        let place = |row| [FLEET, row, library];
        table.divide(place(HANGING), place(BESIDE_HANGING), place(SENDER));
    }
    Ok(())
}

async fn run_fleet(library: &'static str, server: &Server) -> Result<[(&'static str, f64); 4]> {
    let run = async |load| -> Result<_> {
        server.clear().await;
        let mut process = Process::ready(library, &server.url(), load).await?;
        let meter = Meter::connect(&[server.url()], &["eval", "evalsha"]).await;
        let report = process.report().await?;
        Ok((meter.commands().await / report.runs, quantile(&report.delays, 0.5) / 1000.0))
    };
    let (scripts, _) = run("retries").await?;
    let (_, computing) = run("compute").await?;
    let (_, healthy) = run("sender 0").await?;
    let (_, hanging) = run("sender 200").await?;
    Ok([(SCRIPTS, scripts), (COMPUTING, computing), (SENDER, healthy), (BESIDE_HANGING, hanging)])
}

pub async fn measure_replicas(table: &mut Table) -> Result<()> {
    for (lag, suffix) in [(None, ""), (Some(DISTANCE), ", 1 ms of lag")] {
        let servers = Server::replicated(1, lag, PERSISTENT).await;
        let url = &servers[0].url();
        for (rows, jobs, keys) in [
            ([MANY_PRODUCERS, MANY_KEYS], 19_200, 64),
            (["pushes per second, 1 producer", "jobs per second, 1 key"], 1_000, 1),
        ] {
            let count = if lag.is_none() && keys > 1 { REPLICA_ROUNDS } else { ROUNDS };
            for library in rounds(count, [OURS, UNCONFIRMED]) {
                let pushed = Process::push(library, url, jobs, keys, 0).await?;
                let worked = Process::work(library, url, jobs).await?.report().await?;
                for (row, report) in rows.into_iter().zip([pushed, worked]) {
                    table.add([REPLICAS, &format!("{row}{suffix}"), library], report.rate(jobs));
                }
                servers[0].clear().await;
            }
        }
    }
    table.add_ratio(REPLICAS, OURS, UNCONFIRMED);
    Ok(())
}
