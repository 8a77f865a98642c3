//! What services do: they share one name, cancel acquires, drop guards, and serve HTTP.
//!
//! Except in the row of busy mutexes, all tasks of a rate share one semaphore:
//!
//! | Row | Load |
//! |---|---|
//! | with room | nobody has to wait |
//! | 1 % cancelled | every hundredth acquire is dropped after its first poll, which leaves a tombstone |
//! | full | 32 permits are held for a sleep of 1 ms. tokio rounds that up, so the share in use comes from measured times |
//! | dropped guards | the session releases them in the background, as it does for the tower layer |
//! | 32 busy mutexes | each has two tasks, which release it at once |
//!
//! The axum service gets 1,000 requests a second over TCP, from a thread of the same process. Its handler does nothing, and
//! its layer has a limit of 100 with `with_lowest_limit`. The added latency is the median of the differences within
//! each round.

pub mod http;
pub mod limit;

use std::time::Duration;

use crate::build::{Build, LAST_RELEASE, TREE};
use crate::load::{Load, Sample, Work};
use crate::locks::{
    CANCELLING, DROPPING, MUTEX, PERMITS, POOL, POOL_LIMIT, WITH_LAYER, WITHOUT_LAYER,
};
use crate::plan::{acquired, ms, per_second};
use crate::run::{Figure, Group, MANY_ROUNDS, Network, Run, SHORT_WINDOW};
use crate::selection::Selection;
use crate::table::{Table, quantile};
use crate::{Result, rounds};

pub const RATES: &str = "Shared locks: acquired per second";
pub const LATENCY: &str = "Latency of an axum service, in ms";
pub const WITH_ROOM: &str = "A limit with room";
pub const LISTPACK_COST: &str = "What larger listpacks cost";

pub const LONE_DROPS: &str = "dropped guards, 1 task";
pub const MEDIAN: &str = "HTTP, median";
pub const TAIL: &str = "HTTP, 99th percentile";
pub const ADDED: &str = "added by leasehold";
pub const LOOP: &str = "acquire and release in a loop, in µs";
pub const SHORT_REQUESTS: &str = "1,000 requests a second that end at once: scripts for each";
pub const LONG_REQUESTS: &str = "the same with requests of 20 ms";
pub const QUIET: &str = "10 requests a second, 1 ms away: median wait in ms";

pub const DEFAULTS: &str = "default settings";
pub const LISTPACKS: &str = "larger listpacks";

/// For the figures without a limit.
const ROUNDS: usize = 21;
const MS: Duration = Duration::from_millis(1);

/// Times the selected runs.
pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let plan = [rates(), vec![latency()], with_room(), listpacks()].concat();
    let mut table = rounds::measure(plan, selection).await?;
    table.add_ratio(WITH_ROOM, limit::PLAIN, limit::PASSING);
    table.add_ratio(RATES, TREE, LAST_RELEASE);
    table.add_ratio(LATENCY, TREE, LAST_RELEASE);
    table.add_ratio(LISTPACK_COST, LISTPACKS, DEFAULTS);
    for row in [MEDIAN, TAIL] {
        let cells = [TREE, WITHOUT_LAYER].map(|column| table.cell([LATENCY, row, column]));
        let [Some(with), Some(without)] = cells else { continue };
        for (with, without) in with.beside(without).collect::<Vec<_>>() {
            table.add([LATENCY, row, ADDED], with - without);
        }
    }
    Ok(table)
}

fn in_both_builds(run: Run) -> Group {
    vec![run.clone().in_build(Build::Tree), run.in_build(Build::LastRelease)]
}

fn rates() -> Vec<Group> {
    let run = |row, lock, tasks, names, work| {
        Run::new(Load { tasks, names, work, window: SHORT_WINDOW, ..Load::default() })
            .rounds(MANY_ROUNDS)
            .row(RATES, row, per_second)
            .with(lock)
    };
    let runs = [
        run("with room, 64 tasks", PERMITS, 64, 1, Work::Nothing),
        run("1 % cancelled, 1 task", CANCELLING, 1, 1, Work::Nothing),
        run("1 % cancelled, 64 tasks", CANCELLING, 64, 1, Work::Nothing),
        run("full, 40 tasks", POOL, 40, 1, Work::For(MS)),
        run("full, 256 tasks", POOL, 256, 1, Work::For(MS)).row(
            RATES,
            "full, 256 tasks: permits in use, in %",
            permits_in_use,
        ),
        run(LONE_DROPS, DROPPING, 1, 1, Work::Nothing),
        run("dropped guards, 64 tasks", DROPPING, 64, 1, Work::Nothing),
        run("32 busy mutexes, 64 tasks", MUTEX, 64, 32, Work::Nothing),
    ];
    runs.map(in_both_builds).into()
}

fn permits_in_use(sample: &Sample) -> f64 {
    100.0 * sample.held.div_duration_f64(sample.window * POOL_LIMIT)
}

/// The latency that this share of the requests has kept, in ms.
fn within(sample: &Sample, share: f64) -> f64 {
    quantile(&sample.latencies.iter().copied().map(ms).collect::<Vec<_>>(), share)
}

fn with_room() -> Vec<Group> {
    let run =
        |rate, work, window| Run::new(Load { rate, work, window, ..Load::default() }).rounds(5);
    let scripts: Figure = |sample| sample.during.commands / acquired(sample);
    let runs = [
        run(0, Work::Nothing, 300 * MS).row(WITH_ROOM, LOOP, |sample| 1e6 / per_second(sample)),
        run(1000, Work::Nothing, 1000 * MS).row(WITH_ROOM, SHORT_REQUESTS, scripts),
        run(1000, Work::For(20 * MS), 1000 * MS).row(WITH_ROOM, LONG_REQUESTS, scripts),
        run(10, Work::For(20 * MS), 2000 * MS).at(Network::Distant).row(
            WITH_ROOM,
            QUIET,
            |sample| within(sample, 0.5),
        ),
    ];
    runs.map(|run| run.with_each(limit::LIMITERS)).into()
}

fn latency() -> Group {
    let run = Run::new(Load { window: 1000 * MS, ..Load::default() })
        .rounds(ROUNDS)
        .row(LATENCY, MEDIAN, |sample| within(sample, 0.5))
        .row(LATENCY, TAIL, |sample| within(sample, 0.99));
    [vec![run.with(WITHOUT_LAYER)], in_both_builds(run.with(WITH_LAYER))].concat()
}

pub fn beside_holders(holders: usize) -> String {
    format!("µs in scripts for a permit, beside {holders} others")
}

/// One task is timed, while the others keep their permits.
fn listpacks() -> Vec<Group> {
    let group = |holders| {
        let row = beside_holders(holders);
        let run =
            Run::new(Load { tasks: 1, names: 1, holders, window: SHORT_WINDOW, ..Load::default() })
                .rounds(ROUNDS)
                .row(LISTPACK_COST, row, |sample| sample.during.script_us / acquired(sample))
                .with(PERMITS);
        vec![run.clone().column(DEFAULTS), run.at(Network::LargeListpacks).column(LISTPACKS)]
    };
    // A sorted set stays a listpack up to 128 members, so the last load is about the worst.
    [0, 20, 120].map(group).into()
}
