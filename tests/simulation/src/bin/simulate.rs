//! Runs new seeds for a given time, repeats one seed and prints its log, or compares seeds with another build.

use std::io::{self, BufWriter, Write};
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use leasehold_simulation::{
    Admission, Comparison, LogLevel, SEEDS_PER_JOB_QUEUE, SEEDS_PER_OVERLOAD, SEEDS_PER_QUARANTINE,
    Search, Summary, Verdict, Workload, report_if_asked, run,
};

/// The number of log lines to print after a search that found a problem.
const LAST_LINES: usize = 40;

/// The number of failing seeds to list, the shortest runs first.
const MAX_LISTED: usize = 20;

/// The seeds of the tests, which reach every rare situation.
const FIXED_SEEDS: RangeInclusive<u64> = 1..=1000;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if report_if_asked(&arguments) {
        return ExitCode::SUCCESS;
    }
    obey(&arguments).unwrap_or_else(|| {
        eprintln!("usage: simulate [(--seconds N | --seeds FIRST-LAST) [--quarantine | --overload | --queue] | --seed S | --trace S]");
        eprintln!("       simulate --compare PROGRAM [--seeds FIRST-LAST] [--quarantine | --overload | --queue]");
        eprintln!("       simulate --admission [--seconds N | --seeds FIRST-LAST | --seed S | --workload NAME] [--controls]");
        ExitCode::from(64)
    })
}

/// Returns `None` if the arguments are not valid.
fn obey(arguments: &[&str]) -> Option<ExitCode> {
    let (arguments, step) = match arguments {
        ["--admission", rest @ ..] | [rest @ .., "--admission"] => return check_admission(rest),
        [rest @ .., "--quarantine"] => (rest, SEEDS_PER_QUARANTINE),
        [rest @ .., "--overload"] => (rest, SEEDS_PER_OVERLOAD),
        [rest @ .., "--queue"] => (rest, SEEDS_PER_JOB_QUEUE),
        all => (all, 1),
    };
    let is_selected = move |seed: &u64| seed.is_multiple_of(step);
    Some(match *arguments {
        [] => search(new_seeds(60, step)),
        ["--seconds", text] => search(new_seeds(number(text)?, step)),
        ["--seeds", text] => search(range(text)?.filter(is_selected)),
        ["--seed", text] if step == 1 => replay(number(text)?, LogLevel::Events),
        ["--trace", text] if step == 1 => replay(number(text)?, LogLevel::Trace),
        ["--compare", other] => compare(other, FIXED_SEEDS.filter(is_selected)),
        ["--compare", other, "--seeds", text] => compare(other, range(text)?.filter(is_selected)),
        _ => return None,
    })
}

/// Compares workloads with their controls. Returns `None` if the arguments are not valid.
fn check_admission(arguments: &[&str]) -> Option<ExitCode> {
    let (arguments, admission) = match arguments {
        [rest @ .., "--controls"] => (rest, Admission::Disabled),
        all => (all, Admission::Enabled),
    };
    let has_passed = match *arguments {
        [] => check_workloads(new_seeds(60, 1), admission),
        ["--seconds", text] => check_workloads(new_seeds(number(text)?, 1), admission),
        ["--seeds", text] => check_workloads(range(text)?, admission),
        ["--seed", text] => check_workload(&Workload::generate(number(text)?), admission),
        ["--workload", name] => check_workload(&Workload::named(name)?, admission),
        _ => return None,
    };
    Some(exit_code(has_passed))
}

fn check_workloads(seeds: impl Iterator<Item = u64> + Send, admission: Admission) -> bool {
    let program = std::env::current_exe().expect("this program has a path");
    let search = Search::of(&program, seeds, admission);
    print!("{search}");
    search.has_passed()
}

fn check_workload(workload: &Workload, admission: Admission) -> bool {
    let verdict = Verdict::of(workload, admission);
    print!("{verdict}");
    !verdict.is_violation()
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok()
}

fn range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once('-')?;
    Some(number(first)?..=number(last)?).filter(|seeds| !seeds.is_empty())
}

/// Repeats a seed and prints its whole log.
fn replay(seed: u64, level: LogLevel) -> ExitCode {
    let report = run(seed, level);
    let verdict = match &report.problem {
        None => format!("\nseed {seed} keeps all promises"),
        Some(problem) => format!("\nseed {seed}: {problem}"),
    };
    let mut out = BufWriter::new(io::stdout().lock());
    let written = report.log.iter().chain([&verdict]).try_for_each(|line| writeln!(out, "{line}"));
    exit_code(written.and_then(|()| out.flush()).is_ok() && report.problem.is_none())
}

fn compare(other: &str, seeds: impl Iterator<Item = u64> + Send) -> ExitCode {
    let program = std::env::current_exe().expect("this program has a path");
    let comparison = Comparison::of(Path::new(other), &program, seeds);
    println!("{comparison}");
    exit_code(comparison.is_same())
}

fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns multiples of `step` until the time is over. The first one is short enough to type and differs every second.
fn new_seeds(seconds: u64, step: u64) -> impl Iterator<Item = u64> {
    let (start, now) = (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
    let first = (now.as_secs() % 1_000_000 * 1_000).next_multiple_of(step);
    let seeds = (0..).map(move |number| first + number * step);
    seeds.take_while(move |_| start.elapsed() < Duration::from_secs(seconds))
}

/// Runs seeds and prints their summary. If some of them break a promise, also prints the end of the shortest log.
fn search(seeds: impl Iterator<Item = u64> + Send) -> ExitCode {
    let program = std::env::current_exe().expect("this program has a path");
    let summary = Summary::of(&program, seeds);
    println!("{summary}");
    let Some((_, shortest, _)) = summary.problems.first() else {
        println!("all seeds keep all promises");
        return ExitCode::SUCCESS;
    };
    println!("{} seeds break a promise", summary.problems.len());
    for (after, seed, problem) in summary.problems.iter().take(MAX_LISTED) {
        println!("seed {seed}, after {after:?}: {problem}");
    }
    let log = run(*shortest, LogLevel::Events).log;
    println!("\nThe last lines of the log of seed {shortest}:");
    for line in &log[log.len().saturating_sub(LAST_LINES)..] {
        println!("{line}");
    }
    println!("\nTo see the whole log, run scripts/simulate --seed {shortest}");
    ExitCode::FAILURE
}
