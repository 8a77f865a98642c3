//! Runs each seed in a new process.
//!
//! Tokio wakes tasks in a random order, which depends on the number of runtimes that the process has created before.
//! Only the first run of a process can therefore be repeated.

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use crate::log::LogLevel;
use crate::marks::RARE;
use crate::primitive::Primitive;
use crate::promises::{Cases, Promise};
use crate::run::{Report, run};
use crate::topology::Topology;

/// Asks the program to run one seed and print its report.
const ARGUMENT: &str = "--report";

/// Calls `run` with each seed, in one thread for each core.
pub(crate) fn on_every_core(seeds: impl Iterator<Item = u64> + Send, run: impl Fn(u64) + Sync) {
    let seeds = Mutex::new(seeds);
    let next_seed = || seeds.lock().expect("no thread panics").next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    run(seed);
                }
            });
        }
    });
}

/// Runs a seed in a new process of `program`, which has to call [`report_if_asked`]. The report contains no log.
///
/// # Panics
///
/// If the process ends without a report.
pub(crate) fn run_isolated(program: &Path, seed: u64) -> Report {
    let output = Command::new(program).args([ARGUMENT, &seed.to_string()]).output();
    let output = output.expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout);
    read(&text).unwrap_or_else(|| {
        panic!("seed {seed} ends without a report: {}", String::from_utf8_lossy(&output.stderr))
    })
}

/// Runs a seed and prints its report if a [`Summary`](crate::Summary) started this process. Otherwise returns `false`.
///
/// # Panics
///
/// If the run panics.
#[must_use]
pub fn report_if_asked(arguments: &[&str]) -> bool {
    let [ARGUMENT, seed] = arguments else { return false };
    let report = run(seed.parse().expect("a seed"), LogLevel::Off);
    println!("{:?}\n{:?}", report.primitive, report.topology);
    println!("{}\n{}", report.simulated.as_millis(), report.commands);
    println!("{}", report.problem.unwrap_or_default());
    for promise in Promise::ALL {
        let Cases { checked, excused, broken } =
            report.tally.get(promise).copied().unwrap_or_default();
        println!("{checked} {excused} {broken}");
    }
    for (situation, count) in report.marks {
        println!("{count} {situation}");
    }
    true
}

fn read(text: &str) -> Option<Report> {
    let mut lines = text.lines();
    let primitive = Primitive::find(lines.next()?)?;
    let topology = Topology::find(lines.next()?)?;
    let simulated = Duration::from_millis(lines.next()?.parse().ok()?);
    let commands = lines.next()?.parse().ok()?;
    let problem = Some(lines.next()?.to_owned()).filter(|problem| !problem.is_empty());
    let cases = |(promise, line): (&Promise, &str)| {
        let mut counts = line.split(' ').map(|count| count.parse().ok());
        Some((
            *promise,
            Cases { checked: counts.next()??, excused: counts.next()??, broken: counts.next()?? },
        ))
    };
    let tally = Promise::ALL.iter().zip(&mut lines).map(cases).collect::<Option<_>>()?;
    let mark = |line: &str| {
        let (count, situation) = line.split_once(' ')?;
        let known = RARE.into_iter().find(|known| *known == situation);
        Some((known.unwrap_or_else(|| panic!("marks.rs lacks: {situation}")), count.parse().ok()?))
    };
    let marks = lines.map(mark).collect::<Option<_>>()?;
    let log = Vec::new();
    Some(Report { primitive, topology, problem, log, marks, tally, simulated, commands })
}
