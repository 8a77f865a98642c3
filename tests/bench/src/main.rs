//! Compares the locks of leasehold with bare commands, with other crates and with the last version. `scripts/bench`
//! runs it, and the README has the method and the figures.
//!
//! Each load belongs to one part:
//!
//! - `plan.rs` times locks beside the last version and other crates, and `service.rs` what services do with them.
//! - `coordination.rs` times latches, multi-locks, quorum locks, and readers behind a writer.
//! - `count.rs` counts instructions.
//! - `overload.rs` offers more requests than a limit can serve.
//! - `fleet.rs` counts what up to 1,000 sessions cost Redis, and restarts it under them.
//! - `command.rs` measures the command, `quarantine.rs` that option, and `queue.rs` and `partitions.rs` the job queue.
//!
//! `limits.rs` says how fast leasehold has to be.
//!
//! This process starts the servers, and another copy of itself for each load. To compare one more crate, implement
//! `Lock` for it in `locks/others.rs`, and add its name in `locks.rs`.

mod build;
mod command;
mod coordination;
mod count;
mod excerpts;
mod fleet;
mod guide;
mod limits;
mod load;
mod locks;
mod overload;
mod partitions;
mod plan;
mod plots;
mod python;
mod quarantine;
mod queue;
mod rounds;
mod run;
mod server;
mod service;
mod table;

use std::error::Error;
use std::fs;
use std::process::ExitCode;

use tokio::runtime::Builder;

use crate::build::Build;
use crate::table::Table;

/// The names of the parts. Each one keeps its last complete results as `NAME.json` in the working directory.
const COMPARE: &str = "compare";
const DISTANT: &str = "distant";
const COORDINATION: &str = "coordination";
const SERVICE: &str = "service";
const COUNT: &str = "count";
const OVERLOAD: &str = "overload";
const COMMAND: &str = "command";
const QUARANTINE: &str = "quarantine";
const JOBS: &str = "jobs";
const QUEUE: &str = "queue";
const PARTITIONS: &str = "partitions";
const FLEET: &str = "fleet";
const PARTS: [&str; 12] = [
    COMPARE,
    DISTANT,
    COORDINATION,
    SERVICE,
    OVERLOAD,
    COMMAND,
    QUARANTINE,
    JOBS,
    QUEUE,
    PARTITIONS,
    FLEET,
    COUNT,
];

const UNKNOWN_OPTION: &str = "unknown option; see scripts/bench --help";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    // Counts repeat only on one thread.
    let is_counted = arguments.first() == Some(&"count");
    let mut builder =
        if is_counted { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    // redlock blocks one thread for each waiter.
    let runtime = builder.enable_all().max_blocking_threads(2000).build().expect("a runtime");
    match runtime.block_on(run(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: &[&str]) -> Result<()> {
    let (options, text) = match arguments {
        [options @ .., "--only", text] | ["--only", text, options @ ..] => (options, *text),
        _ => (arguments, ""),
    };
    let uncontended = async |builds| plan::measure(plan::uncontended(builds), text).await;
    let has_passed = match (options, text) {
        ([], "") => everything().await,
        ([] | ["--quick"], _) => {
            let table = plan::measure(plan::one_round(), text).await?;
            if !report(&table) {
                println!("A single round can miss a limit by chance. Run --compare or --distant.");
            }
            !table.failures.iter().any(|failure| failure.is_ours)
        }
        (["--last-release"], _) => report(&uncontended(&[Build::LastRelease]).await?),
        (["--last-release", "--also", _], _) => {
            report(&uncontended(&[Build::Extra, Build::LastRelease]).await?)
        }
        (["--update"], "") => return guide::update(),
        (["load", lock], _) => return rounds::put_load(lock).await,
        (["restart"], _) => return fleet::restart::put_load().await,
        (["waits"], _) => return count::waits::put_load().await,
        (["offer"], _) => return overload::arrivals::put_load().await,
        (["count", row, url], _) => return count::put_load(row, url).await,
        ([option], _) => run_part(option.strip_prefix("--").ok_or(UNKNOWN_OPTION)?, text).await?,
        _ => return Err(UNKNOWN_OPTION.into()),
    };
    if has_passed { Ok(()) } else { Err("a limit is missed, or a load has failed".into()) }
}

/// Returns whether all parts have run, and met their limits.
async fn everything() -> bool {
    let mut has_passed = true;
    for part in PARTS {
        if part == COUNT && !count::has_valgrind() {
            eprintln!("The instruction counts are skipped: valgrind is missing.");
        } else {
            // The other parts are still worth their time.
            let outcome = run_part(part, "").await;
            has_passed &=
                outcome.inspect_err(|error| eprintln!("bench: {part}: {error}")).unwrap_or(false);
        }
    }
    has_passed
}

/// Returns whether the part's limits are met. Saves its results, unless a text has selected only some.
async fn run_part(part: &str, text: &str) -> Result<bool> {
    let table = match (part, text) {
        (COMPARE, _) => plan::measure(plan::loopback(), text).await?,
        (DISTANT, _) => plan::measure(plan::distant(), text).await?,
        (COORDINATION, _) => coordination::measure(text).await?,
        (SERVICE, _) => service::measure(text).await?,
        (OVERLOAD, "") => overload::measure(text, overload::ROUNDS).await?,
        (OVERLOAD, _) => overload::measure(text, 1).await?,
        (COMMAND, "") => command::measure().await?,
        (QUARANTINE, _) => quarantine::measure(text).await?,
        (JOBS, "") => queue::measure_loopback().await?,
        (QUEUE, _) => queue::measure(text).await?,
        #[cfg(feature = "partitions")]
        (PARTITIONS, "") => partitions::loads::measure().await?,
        (FLEET, _) => fleet::measure(text).await?,
        (COUNT, _) => count::measure(text).await?,
        _ => return Err(UNKNOWN_OPTION.into()),
    };
    if text.is_empty() {
        fs::write(format!("{part}.json"), serde_json::to_vec_pretty(&table)?)?;
        for (name, svg) in plots::draw(part, &table) {
            fs::write(format!("{name}.svg"), svg)?;
        }
    }
    Ok(report(&table))
}

/// Prints the results and their limits. Returns whether all are met.
fn report(table: &Table) -> bool {
    println!("{table}");
    let verdicts = limits::check(table);
    if !verdicts.is_empty() {
        println!("### Limits\n");
        verdicts.iter().for_each(|verdict| println!("- {verdict}"));
        println!();
    }
    verdicts.iter().all(|verdict| verdict.is_met)
}
