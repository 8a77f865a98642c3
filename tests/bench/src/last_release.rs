//! Uncontended mutexes beside the last version and rslock, timed as in `compare.rs` and counted as in `count.rs`.

use crate::build::{Build, LAST_RELEASE, TREE};
use crate::load::Work;
use crate::locks::{MUTEX, RSLOCK};
use crate::plan::Network::{Distant, Loopback};
use crate::plan::{self, Network, Run};
use crate::table::Table;
use crate::{Result, compare, count, rounds, server};

pub const SECTION: &str = "Uncontended mutexes: acquired and released per second";

/// Selects the rows that need no valgrind.
pub const TIMED: &str = "timed";

const LOADS: [(usize, Network); 7] = [
    (1, Loopback),
    (2, Loopback),
    (8, Loopback),
    (64, Loopback),
    (1, Distant),
    (2, Distant),
    (8, Distant),
];

/// Times and counts the loads whose names contain the text. `extra` names the commit of [`Build::Extra`], to time it too.
pub async fn measure(text: &str, extra: Option<&str>) -> Result<Table> {
    let mut plan = LOADS.map(|(tasks, network)| runs(tasks, network, extra)).concat();
    plan.retain(|run| run.rows[0].0.contains(text));
    let mut table = match plan.is_empty() {
        true => Table::new(format!("{}.", server::machine()?)),
        false => rounds::measure(plan, compare::ROUNDS, rounds::Turns::OneRow).await?,
    };
    table.add_median_ratio(SECTION, TREE, LAST_RELEASE);
    for column in [TREE, LAST_RELEASE].into_iter().chain(extra) {
        table.add_median_ratio(SECTION, column, RSLOCK);
    }
    count::add(&mut table, &count::TASKS, Build::LastRelease, text).await?;
    Ok(table)
}

pub fn timed_row(tasks: usize, network: Network) -> String {
    let place = if network == Distant { ", 1 ms away" } else { "" };
    format!("{}{place}, {TIMED}", plan::count(tasks, "task"))
}

/// The working tree runs between the two that its limits refer to.
fn runs(tasks: usize, network: Network, extra: Option<&str>) -> Vec<Run> {
    let row = timed_row(tasks, network);
    let run = |lock| compare::run(SECTION, &row, lock, [tasks, tasks], Work::Nothing).at(network);
    let mut runs = vec![
        Run { column: RSLOCK.into(), ..run(RSLOCK) },
        run(MUTEX),
        run(MUTEX).with_build(Build::LastRelease),
    ];
    runs.extend(extra.map(|commit| Run {
        column: commit.into(),
        build: Build::Extra,
        ..run(MUTEX)
    }));
    runs
}
