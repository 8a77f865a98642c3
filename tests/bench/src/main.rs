//! Compares the locks of leasehold with bare commands, with other crates and with the last version. `scripts/bench`
//! runs it. The guide's page of measurements has the figures, and the method of each published load.
//!
//! Each load belongs to one part:
//!
//! - `plan.rs` times locks beside the last version and other crates, and `service.rs` what services do with them.
//! - `coordination.rs` times latches, multi-locks, quorum locks, and readers behind a writer.
//! - `count.rs` counts instructions.
//! - `overload.rs` offers more requests than a limit can serve, and `saturation.rs` more than Redis can.
//! - `fleet.rs` counts what up to 1,000 sessions cost Redis, and restarts it under them.
//! - `command.rs` measures the command, `quarantine.rs` that option, and `queue.rs` and `partitions.rs` the job queue.
//!
//! `limits.rs` says how fast leasehold has to be, and `published.rs` which figures the documentation shows.
//!
//! This process starts the servers, and another copy of itself for each load. To compare one more crate, implement
//! `Lock` for it in `locks/others.rs`, and add its name in `locks.rs`.

mod build;
mod command;
mod coordination;
mod count;
mod fleet;
mod guide;
mod limits;
mod load;
mod locks;
mod lowest_limit;
mod overload;
mod partitions;
mod plan;
mod plots;
mod published;
mod python;
mod quarantine;
mod queue;
mod rounds;
mod run;
mod saturation;
mod selection;
mod server;
mod service;
mod table;

use std::error::Error;
use std::fs;
use std::process::ExitCode;
use std::time::Instant;

use tokio::runtime::Builder;

use crate::build::Build;
use crate::selection::Selection;
use crate::table::Table;

/// The names of the parts. Each one keeps its last results as `NAME.json` in the working directory.
const COMPARE: &str = "compare";
const DISTANT: &str = "distant";
const COORDINATION: &str = "coordination";
const SERVICE: &str = "service";
const COUNT: &str = "count";
const OVERLOAD: &str = "overload";
const SATURATION: &str = "saturation";
const COMMAND: &str = "command";
const QUARANTINE: &str = "quarantine";
const JOBS: &str = "jobs";
const QUEUE: &str = "queue";
const PARTITIONS: &str = "partitions";
const FLEET: &str = "fleet";
const PARTS: [&str; 13] = [
    COMPARE,
    DISTANT,
    COORDINATION,
    SERVICE,
    OVERLOAD,
    SATURATION,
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
    let selection = if text.is_empty() { Selection::All } else { Selection::Only(text) };
    let uncontended = async |builds| plan::measure(plan::uncontended(builds), selection).await;
    let has_passed = match (options, text) {
        ([], "") => run_parts(&PARTS, selection).await,
        (["--published", options @ ..], "") => {
            run_parts(&published_parts(options)?, Selection::Published).await
        }
        ([] | ["--quick"], _) => {
            let table = plan::measure(plan::one_round(), selection).await?;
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
        (["restart", row], _) => return fleet::restart::put_load(row).await,
        (["saturate", load], _) => return saturation::load::put_load(load).await,
        (["waits"], _) => return count::waits::put_load().await,
        (["offer"], _) => return overload::arrivals::put_load().await,
        (["count", row, url], _) => return count::put_load(row, url).await,
        ([option], _) => {
            run_part(option.strip_prefix("--").ok_or(UNKNOWN_OPTION)?, selection).await?
        }
        _ => return Err(UNKNOWN_OPTION.into()),
    };
    if has_passed { Ok(()) } else { Err("a limit is missed, or a load has failed".into()) }
}

/// The parts that these options name, or without options all that have published figures.
fn published_parts(options: &[&str]) -> Result<Vec<&'static str>> {
    let is_published = |part: &&str| published::EXCERPTS.iter().any(|it| it.parts.contains(part));
    let all: Vec<_> = PARTS.into_iter().filter(is_published).collect();
    if options.is_empty() {
        return Ok(all);
    }
    let find = |option: &&str| {
        let part = all.iter().find(|part| option.strip_prefix("--") == Some(**part));
        part.copied().ok_or_else(|| format!("{option} is no part with published figures").into())
    };
    options.iter().map(find).collect()
}

/// Returns whether all these parts have run, and met their limits. Ends with a line about each.
async fn run_parts(parts: &[&str], selection: Selection<'_>) -> bool {
    let mut has_passed = true;
    let mut summary = String::new();
    for &part in parts {
        if part == COUNT && !count::has_valgrind() {
            eprintln!("The instruction counts are skipped: valgrind is missing.");
            continue;
        }
        let began = Instant::now();
        // After a failure, the other parts are still worth their time.
        let outcome = run_part(part, selection).await;
        has_passed &= matches!(outcome, Ok(true));
        let verdict = match outcome {
            Ok(true) => "its limits are met".into(),
            Ok(false) => "a limit is MISSED".into(),
            Err(error) => format!("FAILED, and nothing is saved: {error}"),
        };
        let line =
            format!("--{part}, {:.1} minutes: {verdict}\n", began.elapsed().as_secs_f64() / 60.0);
        eprint!("{line}");
        summary += &line;
    }
    print!("### Parts\n\n{summary}");
    has_passed
}

/// Returns whether the part's limits are met. Saves its results, unless `--only` has selected some.
async fn run_part(part: &str, selection: Selection<'_>) -> Result<bool> {
    let text = selection.text();
    let table = match (part, text) {
        (COMPARE, _) => plan::measure(plan::loopback(), selection).await?,
        (DISTANT, _) => plan::measure(plan::distant(), selection).await?,
        (COORDINATION, _) => coordination::measure(selection).await?,
        (SERVICE, _) => service::measure(selection).await?,
        (OVERLOAD, _) => overload::measure(selection).await?,
        (SATURATION, _) => saturation::measure(selection).await?,
        (COMMAND, "") => command::measure(selection).await?,
        (QUARANTINE, _) => quarantine::measure(selection).await?,
        (JOBS, "") => queue::measure_loopback(selection).await?,
        (QUEUE, _) => queue::measure(selection).await?,
        (PARTITIONS, "") => partitions::loads::measure(selection).await?,
        (FLEET, _) => fleet::measure(selection).await?,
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
