//! The loads that are timed beside the last version.
//!
//! The speed of a machine changes from second to second. So the runs of a row are short and follow each other, and
//! there are many rounds. A ratio is the median of the ratios within each round.

use std::time::Duration;

use crate::build::{Build, LAST_RELEASE, TREE};
use crate::load::{Load, Sample, Work};
use crate::locks::{FORGETFUL, MUTEX, PERMIT, POOL, POOL_LIMIT, RSLOCK};
use crate::plan::{Network, Run, per_second};
use crate::table::Table;
use crate::{Result, rounds};

pub const SECTION: &str = "Beside the last version: acquired and released per second";

pub const MUTEXES: &str = "uncontended mutexes, 64 tasks";
pub const NO_FENCE_MEMORY: &str = "uncontended mutexes, 64 tasks, fence_memory zero";
pub const CLUSTER: &str = "uncontended mutexes, 64 tasks, cluster";
pub const PERMITS: &str = "uncontended permits, 64 tasks";
pub const SEMAPHORE: &str = "one semaphore, 256 tasks";
const IN_USE: &str = "one semaphore, permits in use in %";
pub const BUSY: &str = "32 busy mutexes, 64 tasks";

/// Half of the ratios of a row lie within about 10 % of their median. With this many, that median varies by about 3 %.
pub const ROUNDS: usize = 41;

/// Times the loads whose names contain the text.
pub async fn measure(text: &str) -> Result<Table> {
    let mut plan = plan();
    plan.retain(|run| run.rows.iter().any(|(row, _)| row.contains(text)));
    let mut table = rounds::measure(plan, ROUNDS, rounds::Turns::OneRow).await?;
    table.add_median_ratio(SECTION, TREE, LAST_RELEASE);
    table.add_median_ratio(SECTION, TREE, RSLOCK);
    Ok(table)
}

/// A short run of the working tree.
pub fn run(
    section: &'static str,
    row: &str,
    lock: &'static str,
    [tasks, names]: [usize; 2],
    work: Work,
) -> Run {
    let load = Load { tasks, names, work, window: Duration::from_millis(200), ..Load::default() };
    Run { lock, ..Run::new(section, load) }.with_build(Build::Tree).row(row, per_second)
}

fn plan() -> Vec<Run> {
    let run = |row, lock, tasks, names, work| run(SECTION, row, lock, [tasks, names], work);
    let free = |row, lock, tasks| run(row, lock, tasks, tasks, Work::Nothing);
    let rslock = |row, tasks| Run { column: RSLOCK.into(), ..free(row, RSLOCK, tasks) };
    let both = |run: Run| vec![run.clone(), run.with_build(Build::LastRelease)];
    let held = Work::For(Duration::from_millis(1));
    [
        both(free(MUTEXES, MUTEX, 64)),
        vec![rslock(MUTEXES, 64).row(NO_FENCE_MEMORY, per_second)],
        vec![free(NO_FENCE_MEMORY, FORGETFUL, 64)],
        both(free(CLUSTER, MUTEX, 64).at(Network::Cluster)),
        both(free(PERMITS, PERMIT, 64)),
        both(run(SEMAPHORE, POOL, 256, 1, held).row(IN_USE, permits_in_use)),
        both(run(BUSY, MUTEX, 64, 32, Work::Nothing)),
    ]
    .concat()
}

fn permits_in_use(sample: &Sample) -> f64 {
    100.0 * sample.held.div_duration_f64(sample.window * POOL_LIMIT)
}
