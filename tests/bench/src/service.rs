//! What services do, timed as in `compare.rs`: they share one name, cancel acquires, drop guards, and serve HTTP.

#[cfg(feature = "timed")]
pub mod http;

use std::time::Duration;

use crate::build::{Build, LAST_RELEASE, TREE};
use crate::load::{Load, Sample, Work};
use crate::locks::{CANCELLING, DROPPING, MUTEX, PERMIT, PERMITS, POOL, WITH_LAYER, WITHOUT_LAYER};
use crate::plan::{Network, Run, acquired, bytes_each, ms};
use crate::table::{Table, quantile};
use crate::{Result, compare, rounds};

pub const RATES: &str = "One limit: permits per second";
pub const LATENCY: &str = "Latency of an axum service, in ms";
pub const MEMORY: &str = "What larger listpacks save and cost";

pub const LONE_DROPS: &str = "dropped guards, 1 task";
pub const MEDIAN: &str = "HTTP, median";
pub const TAIL: &str = "HTTP, 99th percentile";
pub const ADDED: &str = "added by leasehold";

pub const DEFAULTS: &str = "default settings";
pub const LISTPACKS: &str = "larger listpacks";

const ROUNDS: usize = 21;
const MS: Duration = Duration::from_millis(1);

/// Times the loads whose names contain the text.
pub async fn measure(text: &str) -> Result<Table> {
    let mut plan = [rates(), latency(), memory()].concat();
    plan.retain(|run| run.rows[0].0.contains(text));
    let mut table = rounds::measure(plan, ROUNDS, rounds::Turns::OneRow).await?;
    table.add_median_ratio(RATES, TREE, LAST_RELEASE);
    table.add_median_ratio(MEMORY, LISTPACKS, DEFAULTS);
    for row in [MEDIAN, TAIL] {
        let [with, without] = [TREE, WITHOUT_LAYER]
            .map(|column| table.values(LATENCY, row, column).unwrap_or_default().to_vec());
        for (with, without) in with.into_iter().zip(without) {
            table.add([LATENCY, row, ADDED], with - without);
        }
    }
    Ok(table)
}

fn rates() -> Vec<Run> {
    let both = |(row, lock, tasks, work)| {
        let run = compare::run(RATES, row, lock, [tasks, 1], work);
        [run.clone(), run.with_build(Build::LastRelease)]
    };
    [
        ("with room, 64 tasks", PERMITS, 64, Work::Nothing),
        ("1 % cancelled, 1 task", CANCELLING, 1, Work::Nothing),
        ("1 % cancelled, 64 tasks", CANCELLING, 64, Work::Nothing),
        ("just full, 40 tasks", POOL, 40, Work::For(MS)),
        (LONE_DROPS, DROPPING, 1, Work::Nothing),
        ("dropped guards, 64 tasks", DROPPING, 64, Work::Nothing),
    ]
    .map(both)
    .concat()
}

fn latency() -> Vec<Run> {
    fn within(sample: &Sample, share: f64) -> f64 {
        quantile(&sample.latencies.iter().copied().map(ms).collect::<Vec<_>>(), share)
    }
    let run = |lock: &'static str| {
        let load = Load { window: 1000 * MS, ..Load::default() };
        Run { lock, column: lock.into(), ..Run::new(LATENCY, load) }
            .row(MEDIAN, |sample| within(sample, 0.5))
            .row(TAIL, |sample| within(sample, 0.99))
    };
    vec![
        run(WITHOUT_LAYER),
        run(WITH_LAYER).with_build(Build::Tree),
        run(WITH_LAYER).with_build(Build::LastRelease),
    ]
}

fn memory() -> Vec<Run> {
    let bytes = |row, lock| {
        let load =
            Load { tasks: 10_000, names: 10_000, work: Work::UntilTheEnd, ..Load::default() };
        Run { lock, once: true, ..Run::new(MEMORY, load) }.row(row, bytes_each)
    };
    // One task is timed, while the others keep their permits.
    let time = |holders| {
        let load = Load { tasks: 1, names: 1, holders, window: 200 * MS, ..Load::default() };
        let row = format!("µs in scripts for a permit, beside {holders} others");
        Run { lock: PERMITS, ..Run::new(MEMORY, load) }
            .row(row, |sample| sample.during.script_us / acquired(sample))
    };
    let both = |run: Run| {
        [
            Run { column: DEFAULTS.into(), ..run.clone() },
            Run { column: LISTPACKS.into(), ..run.at(Network::LargeListpacks) },
        ]
    };
    // A sorted set stays a listpack up to 128 members, so the last load is about the worst.
    [
        bytes("bytes for a held mutex", MUTEX),
        bytes("bytes for a semaphore with one holder", PERMIT),
        time(0),
        time(20),
        time(120),
    ]
    .map(both)
    .concat()
}
