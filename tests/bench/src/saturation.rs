//! Offers from a quarter to four times as many requests as Redis can serve. It gets only a part of a core, so that the clients
//! have time to spare.
//!
//! Work takes 500 ms on average, and each name gets a quarter more requests than it can serve. So a larger load has more names.
//! What Redis can serve is measured first, for each kind of lock.
//!
//! A server that another application fills is not saturated by leasehold, so it has to serve as much as with the last version.

pub mod load;
mod neighbour;
mod quota;

use std::process::Stdio;

use self::load::{Kind, Load, Outcome};
use self::neighbour::Neighbour;
use crate::Result;
use crate::build::{Build, LAST_RELEASE, TREE};
use crate::selection::Selection;
use crate::server;
use crate::table::{Failure, Table};

pub const SERVED: &str = "Requests per second that a saturated Redis serves";
pub const OFFERED: &str = "Requests per second that it is offered";
pub const MEAN: &str = "What it serves, as a share of the best with a smaller load";
pub const WORST: &str = "The same in the worst five seconds";
pub const RECOVERY: &str = "The share of a small load that it serves 5 s after the excess";
pub const GAIN: &str = "What it serves, as a multiple of the last version";
pub const BESIDE: &str =
    "What it serves beside another application, as a share of the last version";
pub const LOST: &str = "Guards that were lost at a saturated Redis";
pub const FAILED: &str = "Outages and unknown outcomes at a saturated Redis";

/// The columns, each with its multiple of what Redis can serve.
pub const LOADS: [(&str, f64); 5] =
    [("1/4", 0.25), ("1/2", 0.5), ("1", 1.0), ("2", 2.0), ("4", 4.0)];

pub const KINDS: [Kind; 5] =
    [Kind::Mutex, Kind::FairLock, Kind::Writer, Kind::Semaphore, Kind::Latch];
pub const SESSIONS: [usize; 3] = [4, 16, 64];

/// The loads that fit get this long, and the others twice as long. With the working tree, the largest gets a minute, or
/// `BENCH_SATURATION_SECONDS`.
const SHORT_SECONDS: usize = 8;

/// The capacity is the most that is served while this rate is doubled, until it is four times that.
const FIRST_RATE: f64 = 1000.0;

/// The rate of mutexes varies widely from run to run, so the builds take turns this often.
const ROUNDS: usize = 5;

/// The loads beside another application: sessions, and requests per second. A whole core serves several times as many.
const MODEST_LOADS: [(Kind, usize, f64); 5] = [
    (Kind::Mutex, 4, 2500.0),
    (Kind::Latch, 4, 1000.0),
    (Kind::Latch, 4, 2500.0),
    (Kind::Latch, 16, 1500.0),
    (Kind::Latch, 64, 2000.0),
];
const MODEST_SECONDS: usize = 30;

/// The name of a row. `who` is a build, or rslock.
pub fn row(kind: Kind, sessions: usize, who: &str) -> String {
    format!("{}, {sessions} sessions, {who}", kind.name())
}

/// Measures the selected rows.
pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let text = selection.text();
    // `--published` doesn't build the last version.
    let compares = selection != Selection::Published;
    let seconds = std::env::var("BENCH_SATURATION_SECONDS").map_or(Ok(60), |it| it.parse())?;
    let mut table = Table::new(format!(
        "{}. Redis gets {} % of a core, or all of it beside a neighbour.",
        server::busy_machine()?,
        quota::PERCENT
    ));
    for kind in KINDS {
        let is_selected =
            |sessions: &usize| text.split('|').any(|it| row(kind, *sessions, TREE).contains(it));
        let fleets = Vec::from_iter(SESSIONS.into_iter().filter(is_selected));
        if fleets.is_empty() {
            continue;
        }
        let capacity = capacity(kind).await?;
        for sessions in fleets {
            let load = Load::new(kind, sessions, capacity, seconds);
            let swept = sweep(&mut table, load, compares).await;
            note_failure(&mut table, row(kind, sessions, TREE), swept);
        }
    }
    for (kind, sessions, rate) in MODEST_LOADS {
        let row = format!("{}, {rate}/s from {sessions} sessions, beside a neighbour", kind.name());
        if compares && text.split('|').any(|it| row.contains(it)) {
            let load = Load::new(kind, sessions, rate, MODEST_SECONDS);
            let compared = beside_neighbours(&mut table, &row, load).await;
            note_failure(&mut table, row, compared);
        }
    }
    if table.cells.is_empty() && table.failures.is_empty() {
        return Err(format!("no row contains {text:?}").into());
    }
    Ok(table)
}

/// A row that fails counts as a missed limit, whichever build has failed. The other rows are still worth their time.
fn note_failure(table: &mut Table, what: String, outcome: Result<()>) {
    if let Err(error) = outcome {
        eprintln!("{error}");
        let why = error.to_string();
        table.failures.push(Failure { section: SERVED.into(), what, why, is_ours: true });
    }
}

async fn capacity(kind: Kind) -> Result<f64> {
    let (mut load, mut best) = (Load::new(kind, SESSIONS[0], FIRST_RATE, 6), 1.0_f64);
    loop {
        best = best.max(run(Build::Tree, load).await?.steady_rate());
        if load.rate >= 4.0 * best {
            return Ok(best);
        }
        load.rate *= 2.0;
    }
}

/// Fills a row. `full` has the rate that Redis can serve. Mutexes take turns with rslock, and with the last version if it `compares`.
async fn sweep(table: &mut Table, full: Load, compares: bool) -> Result<()> {
    let name = |who| row(full.kind, full.sessions, who);
    let (ours, mut best) = (name(TREE), 0.0_f64);
    for (column, factor) in LOADS {
        eprintln!("{ours}: {column}");
        let is_excess = factor > 1.0;
        let seconds = if is_excess { 2 * SHORT_SECONDS } else { SHORT_SECONDS };
        // A larger fleet can be served more than the measured capacity.
        let load = Load { rate: full.rate.max(best) * factor, seconds, ..full };
        let calm_rate = (factor > 2.0).then_some(full.rate / 4.0);
        let seconds = if calm_rate.is_some() { full.seconds } else { seconds };
        let outcome = run(Build::Tree, Load { seconds, calm_rate, ..load }).await?;
        let served = outcome.steady_rate();
        table.add([OFFERED, &ours, column], load.rate);
        table.add([SERVED, &ours, column], served);
        table.add_incidents([LOST, &ours, column], outcome.lost.into());
        table.add_incidents([FAILED, &ours, column], outcome.failed.into());
        if is_excess {
            table.add([MEAN, &ours, column], outcome.mean_rate() / best);
            table.add([WORST, &ours, column], outcome.worst_rate() / best);
        }
        if calm_rate.is_some() {
            table.add([RECOVERY, &ours, column], outcome.recovery);
        }
        best = best.max(served);
        if full.kind == Kind::Mutex {
            let peer = run(Build::Tree, Load { kind: Kind::Rslock, ..load }).await?.steady_rate();
            table.add([SERVED, &name(Kind::Rslock.name()), column], peer);
        }
        if full.kind == Kind::Mutex && compares {
            let before = run(Build::LastRelease, load).await?.steady_rate();
            table.add([SERVED, &name(LAST_RELEASE), column], before);
            if calm_rate.is_some() && full.sessions == SESSIONS[0] {
                measure_gain(table, [GAIN, &ours, column], load).await?;
            }
        }
    }
    Ok(())
}

async fn measure_gain(table: &mut Table, place: [&str; 3], load: Load) -> Result<()> {
    for _ in 0..ROUNDS {
        let served = run(Build::Tree, load).await?.steady_rate();
        let before = run(Build::LastRelease, load).await?.steady_rate();
        table.add_quotient(place, served / before.max(1.0));
    }
    Ok(())
}

async fn beside_neighbours(table: &mut Table, row: &str, load: Load) -> Result<()> {
    let rounds = if load.kind == Kind::Mutex { ROUNDS } else { 1 };
    for neighbour in Neighbour::ALL.repeat(rounds) {
        let load = Load { neighbour: Some(neighbour), ..load };
        let served = run(Build::Tree, load).await?.mean_rate();
        let before = run(Build::LastRelease, load).await?.mean_rate();
        eprintln!("{row}, {}: {served:.0} against {before:.0}", neighbour.name());
        table.add_quotient([BESIDE, row, neighbour.name()], served / before.max(1.0));
    }
    Ok(())
}

async fn run(build: Build, load: Load) -> Result<Outcome> {
    let mut command = build.command(&["saturate", &serde_json::to_string(&load)?])?;
    // tokio's `output` would swallow the messages of a load that fails.
    let output = command.stdout(Stdio::piped()).spawn()?.wait_with_output().await?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| format!("{load:?} of {} has failed: {}", build.name(), output.status).into())
}
