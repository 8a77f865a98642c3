//! What a quarantine costs on a master with two replicas, beside `wait_replicas` and three members of etcd.

use crate::build::{Build, LAST_RELEASE};
use crate::load::Load;
use crate::locks::{ETCD, MUTEX, QUARANTINE, REPLICAS};
use crate::plan::per_second;
use crate::run::{Group, MANY_ROUNDS, Network, Run, SHORT_WINDOW};
use crate::table::Table;
use crate::{Result, rounds};

pub const SECTION: &str = "Three servers: acquired and released per second";
pub const FREE: &str = "uncontended locks, 64 tasks";

/// Each row, with its tasks and its locks.
const LOADS: [(&str, usize, usize); 3] =
    [("uncontended locks, 1 task", 1, 1), (FREE, 64, 64), ("one busy lock, 8 tasks", 8, 1)];

#[cfg(feature = "etcd")]
pub async fn measure(text: &str) -> Result<Table> {
    let etcd = crate::locks::etcd::Members::start().await?;
    let mut table = measure_beside(Some(&etcd.leader().await?), text).await?;
    table.machine.push_str(&format!(" etcd {}.", etcd.version));
    Ok(table)
}

#[cfg(not(feature = "etcd"))]
pub async fn measure(text: &str) -> Result<Table> {
    measure_beside(None, text).await
}

async fn measure_beside(etcd: Option<&str>, text: &str) -> Result<Table> {
    let mut table = rounds::measure(LOADS.map(|load| group(load, etcd)).into(), text).await?;
    table.add_ratio(SECTION, QUARANTINE, MUTEX);
    table.add_ratio(SECTION, QUARANTINE, LAST_RELEASE);
    Ok(table)
}

fn group((row, tasks, names): (&str, usize, usize), etcd: Option<&str>) -> Group {
    let load = Load { tasks, names, window: SHORT_WINDOW, release: true, ..Load::default() };
    let run = Run::new(load.clone())
        .at(Network::Replicated)
        .rounds(MANY_ROUNDS)
        .row(SECTION, row, per_second);
    let mut group = run.with_each(&[REPLICAS, MUTEX, QUARANTINE]);
    group.push(run.with(QUARANTINE).in_build(Build::LastRelease));
    if let Some(url) = etcd {
        // etcd acquires too few locks in a short window.
        let load = Load { url: url.into(), window: 5 * SHORT_WINDOW, ..load };
        group.push(Run { load, ..run.with(ETCD).rounds(5) });
    }
    group
}
