//! Runs new seeds for a given time, or repeats one seed and prints its log.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use leasehold_simulation::{
    Primitive, RARE, Report, SEEDS_PER_QUARANTINE, Topology, report_if_asked, run, run_isolated,
};

/// The number of log lines to print after a search that found a problem.
const LAST_LINES: usize = 40;

/// The number of failing seeds to list, the shortest runs first.
const MAX_LISTED: usize = 20;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if report_if_asked(&arguments) {
        return ExitCode::SUCCESS;
    }
    let number = |text: &str| text.parse::<u64>().ok();
    match *arguments {
        [] => search(Duration::from_secs(60), 1),
        ["--seconds", text] if number(text).is_some() => {
            search(Duration::from_secs(number(text).unwrap_or_default()), 1)
        }
        ["--seconds", text, "--quarantine"] if number(text).is_some() => {
            search(Duration::from_secs(number(text).unwrap_or_default()), SEEDS_PER_QUARANTINE)
        }
        ["--seed", text] if number(text).is_some() => replay(number(text).unwrap_or_default()),
        _ => {
            eprintln!("usage: simulate [--seconds N [--quarantine] | --seed S]");
            ExitCode::from(64)
        }
    }
}

/// Repeats a seed and prints its whole log.
fn replay(seed: u64) -> ExitCode {
    let report = run(seed, true);
    report.log.iter().for_each(|line| println!("{line}"));
    match report.problem {
        None => println!("\nseed {seed} keeps all promises"),
        Some(problem) => {
            println!("\nseed {seed}: {problem}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// The sum of all reports of a search.
#[derive(Debug, Default)]
struct Summary {
    seeds: u64,
    simulated: Duration,
    commands: u64,
    marks: BTreeMap<&'static str, u64>,
    /// The simulated time until a promise was broken, the seed, and the broken promise.
    problems: Vec<(Duration, u64, String)>,
    /// The number of seeds for each primitive.
    primitives: BTreeMap<Primitive, u64>,
    /// The number of seeds for each topology.
    topologies: BTreeMap<Topology, u64>,
}

/// Runs new seeds on every core, those that are multiples of `step`. If some of them break a promise, prints the end of the shortest log.
fn search(time: Duration, step: u64) -> ExitCode {
    let start = Instant::now();
    let next = AtomicU64::new(new_seed());
    let summary = Mutex::new(Summary::default());
    let program = std::env::current_exe().expect("this program has a path");
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while start.elapsed() < time {
                    let seed = next.fetch_add(step, Ordering::Relaxed);
                    let report = run_isolated(&program, seed);
                    summary.lock().expect("no thread panics").add(seed, report);
                }
            });
        }
    });
    summary.into_inner().expect("no thread panics").print(start.elapsed())
}

/// A number that is short enough to type and differs every second.
fn new_seed() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs() % 1_000_000 * 1_000
}

impl Summary {
    fn add(&mut self, seed: u64, report: Report) {
        self.seeds += 1;
        self.simulated += report.simulated;
        self.commands += report.commands;
        *self.primitives.entry(report.primitive).or_default() += 1;
        *self.topologies.entry(report.topology).or_default() += 1;
        for (situation, count) in report.marks {
            *self.marks.entry(situation).or_default() += count;
        }
        self.problems.extend(report.problem.map(|problem| (report.simulated, seed, problem)));
    }

    fn print(mut self, took: Duration) -> ExitCode {
        let (took, hours) = (took.as_secs_f64(), self.simulated.as_secs_f64() / 3600.0);
        println!(
            "{} seeds in {took:.0} s: {hours:.0} simulated hours, {} commands",
            self.seeds, self.commands
        );
        for (primitive, seeds) in &self.primitives {
            println!("{seeds:>8} seeds used the {primitive:?}");
        }
        for (topology, seeds) in &self.topologies {
            println!("{seeds:>8} seeds used the topology {topology:?}");
        }
        for situation in RARE {
            match self.marks.get(situation) {
                Some(count) => println!("{count:>8} times: {situation}"),
                None => println!("         NEVER: {situation}"),
            }
        }
        self.problems.sort();
        for (after, seed, problem) in self.problems.iter().take(MAX_LISTED) {
            println!("seed {seed}, after {after:?}: {problem}");
        }
        let Some((_, seed, _)) = self.problems.first() else { return ExitCode::SUCCESS };
        let log = run(*seed, true).log;
        println!("\nThe last lines of the log of seed {seed}:");
        for line in &log[log.len().saturating_sub(LAST_LINES)..] {
            println!("{line}");
        }
        println!("\nTo see the whole log, run scripts/simulate --seed {seed}");
        ExitCode::FAILURE
    }
}
