//! What a quarantine costs on a master with two replicas, beside `wait_replicas`.

use crate::build::{Build, LAST_RELEASE};
use crate::load::Load;
use crate::locks::{MUTEX, QUARANTINE, REPLICAS};
use crate::plan::per_second;
use crate::run::{Group, MANY_ROUNDS, Network, Run, SHORT_WINDOW};
use crate::selection::Selection;
use crate::table::Table;
use crate::{Result, rounds};

pub const SECTION: &str = "Three servers: acquired and released per second";
pub const ONE_TASK: &str = "uncontended locks, 1 task";
pub const MANY_TASKS: &str = "uncontended locks, 64 tasks";

/// Each row, with its tasks and its locks.
const LOADS: [(&str, usize, usize); 3] =
    [(ONE_TASK, 1, 1), (MANY_TASKS, 64, 64), ("one busy lock, 8 tasks", 8, 1)];

pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let mut table = rounds::measure(LOADS.map(group).into(), selection).await?;
    table.add_ratio(SECTION, QUARANTINE, MUTEX);
    table.add_ratio(SECTION, QUARANTINE, LAST_RELEASE);
    Ok(table)
}

fn group((row, tasks, names): (&str, usize, usize)) -> Group {
    let load = Load { tasks, names, window: SHORT_WINDOW, release: true, ..Load::default() };
    let run =
        Run::new(load).at(Network::Replicated).rounds(MANY_ROUNDS).row(SECTION, row, per_second);
    let mut group = run.with_each(&[REPLICAS, MUTEX, QUARANTINE]);
    group.push(run.with(QUARANTINE).in_build(Build::LastRelease));
    group
}
