//! Times the latch, the multi-lock, the quorum lock, and readers behind a writer, each beside what one would use instead.
//!
//! Each load runs at a usual size and at ten times that, and its tasks are futures on one thread. A run fails if its check
//! does:
//!
//! - Every waiter of a latch returns, and none before the last job. Each job creates its own `Latch`, as a separate process
//!   would. The waiters share a session, and therefore their calls.
//! - After the transfers and the deposits, every balance is right. Both quorum locks keep their default pauses between
//!   attempts, and our `node_timeout` is 1 s. Beside a frozen server, which `CLIENT PAUSE` blocks, both keep their default
//!   timeouts, and the first operation after the freeze is left out.
//! - All readers hold the lock together, and none beside the writer.
//!
//! The CPU time covers the whole operation, and is averaged over the quorum lock's servers.
//!
//! The latch is furthest from its bare commands, and the cause is in Redis. A new `Latch` first asks for the generation, so
//! that a repeated call can't count in a later one; jobs that share a `Latch` with the caller of `arm` skip that script. A
//! count checks the generation, restarts two expiries, and looks for ids of old generations. And counts are not batched.

mod accounts;
mod bare;
mod fan_in;
mod readers;
mod repeat;

use std::time::Duration;

use futures_util::future::{FutureExt, LocalBoxFuture};

use crate::build::TREE;
use crate::load::{Load, Sample, Scenario};
use crate::locks::{BARE, RSLOCK};
use crate::plan::{acquired, median_hand_over, ms, server_us};
use crate::run::{Figure, Group, Network, Run};
use crate::selection::Selection;
use crate::table::Table;
use crate::{Result, rounds};

pub const TIME: &str = "Time for each operation, in µs";
pub const CPU: &str = "CPU time of a server for each operation, in µs";

pub const FROZEN: &str = "QuorumLock: a deposit, 1 task, a frozen server";

const ROUNDS: usize = 11;
const WINDOW: Duration = Duration::from_millis(400);

/// Times the selected runs.
pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let loads: [fn(usize) -> Group; 4] = [batches, transfers, deposits, updates];
    let plan = loads.into_iter().flat_map(|load| [load(1), load(10)]).chain([frozen()]).collect();
    let mut table = rounds::measure(plan, selection).await?;
    for section in [TIME, CPU] {
        table.add_ratio(section, TREE, BARE);
        table.add_ratio(section, TREE, RSLOCK);
    }
    Ok(table)
}

/// Puts the load on leasehold, or on its rival in this scenario. Panics if the result is wrong.
pub fn run<'a>(scenario: Scenario, lock: &str, load: &'a Load) -> LocalBoxFuture<'a, Sample> {
    let is_ours = lock == TREE;
    match scenario {
        Scenario::FanIn { waiters } => fan_in::run(load, waiters, is_ours).boxed_local(),
        Scenario::Transfers => accounts::transfers(load, is_ours).boxed_local(),
        Scenario::Deposits { has_frozen_server } => {
            accounts::deposits(load, is_ours, has_frozen_server).boxed_local()
        }
        Scenario::Readers => readers::run(load, is_ours).boxed_local(),
    }
}

fn batches(scale: usize) -> Group {
    let waiters = 4 * scale;
    let load = load(Scenario::FanIn { waiters }, 20 * scale);
    let name = format!("Latch: a batch of {} jobs, {waiters} waiters", load.tasks);
    row(load, &name, time_each).with_each(&[TREE, BARE])
}

fn transfers(scale: usize) -> Group {
    let load = Load { names: 100 * scale, ..load(Scenario::Transfers, 8 * scale) };
    let name = format!("MultiLock: a transfer, {} tasks, {} accounts", load.tasks, load.names);
    row(load, &name, time_each).with_each(&[TREE, BARE])
}

fn deposits(scale: usize) -> Group {
    // With fewer accounts, this would mostly time the pauses between attempts.
    let load =
        Load { names: 10_000, ..load(Scenario::Deposits { has_frozen_server: false }, 8 * scale) };
    let name = format!("QuorumLock: a deposit, {} tasks", load.tasks);
    row(load, &name, time_each).at(Network::Independent).with_each(&[TREE, RSLOCK])
}

fn frozen() -> Group {
    let load = Load { names: 10_000, ..load(Scenario::Deposits { has_frozen_server: true }, 1) };
    let run = Run::new(load).rounds(5).row(TIME, FROZEN, time_each);
    run.at(Network::Independent).with_each(&[TREE, RSLOCK])
}

fn updates(scale: usize) -> Group {
    let load = load(Scenario::Readers, 20 * scale);
    let name = format!("RwLock: {} readers behind a writer", load.tasks);
    row(load, &name, |sample| median_hand_over(sample) * 1e3).with_each(&[TREE, BARE])
}

fn load(scenario: Scenario, tasks: usize) -> Load {
    Load { scenario: Some(scenario), tasks, window: WINDOW, ..Load::default() }
}

fn row(load: Load, name: &str, time: Figure) -> Run {
    Run::new(load).rounds(ROUNDS).row(TIME, name, time).row(CPU, name, server_us)
}

fn time_each(sample: &Sample) -> f64 {
    ms(sample.window) * 1e3 / acquired(sample)
}
