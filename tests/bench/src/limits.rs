//! How fast leasehold has to be.
//!
//! Counts, and ratios to the last version in the same run, guard against regressions. A figure that is too noisy for
//! their bounds gets no limit, never a wider one. A load under which leasehold fails counts as a missed limit.
//!
//! A limit applies to the median of the rounds, before rounding. An incident, such as a lost lock, counts in any round.
//!
//! The builds of the working tree and of the last version differ only in leasehold's crates, and take turns in the same run. Their
//! ratios are printed, but never published.
//!
//! Something steadier guards each noisy figure:
//!
//! | Too noisy | Guarded by |
//! |---|---|
//! | hand-overs and a busy lock on loopback; the latency of an axum service | the instructions of hand-overs and permits |
//! | dropped guards with 1 task | the same with 64 tasks |
//! | the heaviest overloads | their geometric mean |
//! | the job queue's rates on loopback, and with 2,000 keys at a distance | the instructions of a job |

use std::fmt;

use crate::build::{LAST_RELEASE, TREE};
use crate::count::waits;
use crate::locks::{FORGETFUL, MUTEX, QUARANTINE};
use crate::overload::load::Limiter;
use crate::overload::load::Subject::{Semaphore, Tenants};
use crate::overload::{self, Row, TENANTS_RATE, busy_names};
use crate::queue::{self, production};
use crate::service::limit::{PASSING, PLAIN};
use crate::table::{Cell, Kind, Table, ratio, readable};
use crate::{command, count, fleet, partitions, plan, quarantine, saturation, service};
use Bound::{AtLeast, AtMost};

#[derive(Debug, Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// The bounds for a rate, a time and a count, each divided by that of the last version.
const SAME_RATE: Bound = AtLeast(0.9);
const SAME_TIME: Bound = AtMost(1.1);
const SAME_COUNT: Bound = AtMost(1.05);

/// The bound for the mean of all such rates under overload.
const SAME_MEAN: Bound = AtLeast(0.95);

const NEVER: Bound = AtMost(0.0);

#[derive(Debug)]
pub struct Verdict {
    pub is_met: bool,
    text: String,
}

/// Checks every limit whose figure was measured.
pub fn check(table: &Table) -> Vec<Verdict> {
    let failures = table.failures.iter().filter(|failure| failure.is_ours);
    let failures = failures.map(|failure| Verdict { is_met: false, text: failure.to_string() });
    table
        .cells
        .iter()
        .filter_map(judge)
        .chain(mean_under_overload(table, "the noisy runs", lacks_cpu_time, SAME_RATE))
        .chain(mean_under_overload(table, "all runs", |_| true, SAME_MEAN))
        .chain(failures)
        .collect()
}

fn judge(cell: &Cell) -> Option<Verdict> {
    let bound = beside_the_last_version(cell).or_else(|| target(cell))?;
    let is_met = bound.allows(cell.value());
    let text =
        format!("{}: {} ({}): {cell}; has to be {bound}", cell.section, cell.row, cell.column);
    // The results say in one sentence that there were no incidents.
    (!is_met || cell.kind != Kind::Incidents).then_some(Verdict { is_met, text })
}

fn beside_the_last_version(cell: &Cell) -> Option<Bound> {
    if cell.section == overload::SHARE_OF_RELEASE {
        return (!lacks_cpu_time(cell)).then_some(SAME_RATE);
    }
    if ![TREE, MUTEX, QUARANTINE].iter().any(|ours| cell.column == ratio(ours, LAST_RELEASE)) {
        return None;
    }
    match (&*cell.section, &*cell.row) {
        (count::REDIS | count::CLIENT | count::FLEET, _) | (queue::NEAR, queue::BYTES) => {
            Some(SAME_COUNT)
        }
        // Its median varies by about 10 % between runs.
        (service::RATES, service::LONE_DROPS) => None,
        (plan::FREE | service::RATES | quarantine::SECTION | production::BURSTS, _)
        | (plan::BUSY, "8 tasks, 1 ms away: acquired per second")
        | (queue::FAR, queue::ONE_KEY | queue::ONE_EACH | queue::LARGE_JOBS | queue::PUSHES) => {
            Some(SAME_RATE)
        }
        (plan::HAND_OVER, "median, 1 ms away")
        | (command::SECTION, command::LS_SERVER)
        | (queue::NEAR, queue::DELAY) => Some(SAME_TIME),
        _ => None,
    }
}

/// What every version has to reach, so that small losses cannot add up.
fn target(cell: &Cell) -> Option<Bound> {
    let divides = |above, below| cell.column == ratio(above, below);
    Some(match (&*cell.section, &*cell.row, &*cell.column) {
        // The instructions are those of x86-64, with Redis 7.0.
        (count::REDIS, count::GROUPS, TREE) => AtMost(80_000.0),
        (count::CLIENT, count::GROUPS, TREE) => AtMost(37_000.0),
        (count::REDIS, count::ONE_LIMIT, TREE) => AtMost(100_000.0),
        (count::REDIS, count::HAND_OVER, TREE) => AtMost(430_000.0),
        (count::REDIS, count::LONE_JOB, TREE) => AtMost(940_000.0),
        (count::REDIS, count::TWO_MEMBERS, TREE) => AtMost(340_000.0),
        (count::REDIS, count::MANY_MEMBERS, TREE) => AtMost(6_200_000.0),
        (count::REDIS, count::LATCH, TREE) => AtMost(290_000.0),
        (waits::SECTION, waits::NEW_QUORUM_LOCK | waits::FROZEN, TREE) => AtMost(2.0),
        (count::REDIS, _, count::TOMBSTONE_COST) => AtMost(1.08),
        (count::FLEET, count::MUTEX_TRY, TREE) => AtMost(110_000.0),
        (count::FLEET, count::TRY | count::NO_WAITERS, TREE) => AtMost(150_000.0),
        (count::FLEET, count::FULL_QUEUE, TREE) => AtMost(620_000.0),
        (count::FLEET, count::LOWEST_FREE, TREE) => AtMost(400_000.0),
        (count::FLEET, count::LOWEST_TRY, TREE) => AtMost(380_000.0),
        (count::FLEET, count::OTHER_LIMIT, TREE) => AtMost(330_000.0),

        // A script that reads the whole crowd would take about ten times as long.
        (plan::GROWTH, ..) if divides(plan::MANY, plan::FEW) => AtMost(4.0),
        (plan::LEFT, plan::KEYS_LEFT, FORGETFUL) | (plan::LEASES, plan::LOST_LOCKS, _) => NEVER,
        // Redis keeps some scripts and statistics, however many names there were.
        (plan::LEFT, plan::BYTES_LEFT, FORGETFUL) => AtMost(1.0),

        (overload::EXCESS | overload::LOST | busy_names::LOST, ..) => NEVER,
        (busy_names::SHARE, _, busy_names::MEAN) => AtLeast(0.8),
        (busy_names::SHARE, _, busy_names::WORST) => AtLeast(0.5),
        (overload::SHARE_OF_TOKIO, row, column) => return passing_under_overload(row, column),
        (service::WITH_ROOM, service::LOOP, _) if divides(PLAIN, PASSING) => AtLeast(50.0),
        (service::WITH_ROOM, service::SHORT_REQUESTS, PASSING) => AtMost(0.1),
        (service::WITH_ROOM, service::LONG_REQUESTS, PASSING) => AtMost(0.55),
        (service::WITH_ROOM, service::QUIET, _) if divides(PLAIN, PASSING) => AtLeast(1.0 / 1.25),
        (overload::NEIGHBOUR, row, _) if !slows_other_locks(row) => NEVER,

        (saturation::LOST | saturation::FAILED, ..) => NEVER,
        (saturation::MEAN, ..) => AtLeast(0.8),
        (saturation::WORST, ..) => AtLeast(0.5),
        (saturation::RECOVERY, ..) => AtLeast(0.9),
        (saturation::GAIN, ..) => AtLeast(1.5),
        (saturation::BESIDE, ..) => SAME_RATE,

        (fleet::SCRIPTS, _, fleet::LARGEST) => AtMost(1600.0),
        (fleet::restart::SECTION, ..) => AtMost(70.0),

        (command::SECTION, command::LS_FIRST | command::TOP_FIRST, TREE) => AtMost(1000.0),
        (command::SECTION, command::TOP_SERVER, TREE) => AtMost(5.0),

        (queue::NEAR, row, _) if divides(TREE, queue::GROUPMQ) => return beside_groupmq(row),
        (queue::NEAR, queue::IDLE, TREE) => AtMost(1.2),
        (queue::BACKLOG, queue::RATE, _) if divides(queue::LARGE, queue::SMALL) => AtLeast(0.8),
        (queue::BACKLOG, queue::MEMORY, _) if divides(queue::LARGE, queue::SMALL) => AtMost(1.1),
        (production::REPLICAS, production::MANY_PRODUCERS, _)
            if divides(TREE, queue::UNCONFIRMED) =>
        {
            AtLeast(0.8)
        }
        (production::REPLICAS, production::MANY_KEYS, _) if divides(TREE, queue::UNCONFIRMED) => {
            AtLeast(0.7)
        }
        (production::FLEET, production::SCRIPTS, TREE) => AtMost(15.0),
        (production::FLEET, production::HANGING, TREE) => AtMost(3.0),
        // A tenth of a job. If most jobs go to one worker, they wait for whole jobs.
        (production::FLEET, production::COMPUTING, TREE) => AtMost(50.0),

        (
            partitions::SECTION,
            partitions::SHARE_OF_THREE | partitions::SHARE_OF_FOUR,
            partitions::TWELVE,
        ) => AtMost(1.15),
        (partitions::SECTION, partitions::LONG_WAIT, _)
            if divides(partitions::TWELVE, partitions::ONE) =>
        {
            AtMost(3.0)
        }
        _ => return None,
    })
}

fn passing_under_overload(row: &str, column: &str) -> Option<Bound> {
    let passing = Limiter::Passing.name();
    if row == Row::distant(Tenants, TENANTS_RATE).name() {
        return (column == ratio(passing, Limiter::MaxWait.name())).then_some(AtLeast(1.0));
    }
    let is_near_tenants = row == Row::near(Tenants, TENANTS_RATE).name();
    (column == passing).then_some(AtLeast(if is_near_tenants { 0.95 } else { 0.9 }))
}

fn beside_groupmq(row: &str) -> Option<Bound> {
    match row {
        queue::MANY_KEYS | queue::ONE_KEY => Some(AtLeast(2.0)),
        queue::ONE_EACH | queue::PUSHES => Some(AtLeast(1.5)),
        queue::DELAY => Some(AtMost(1.25)),
        queue::CPU => Some(AtMost(0.6)),
        queue::BYTES => Some(AtMost(0.4)),
        _ => None,
    }
}

/// The mean is geometric, so that the collapse of one run is enough for a miss.
fn mean_under_overload(
    table: &Table,
    title: &str,
    includes: fn(&Cell) -> bool,
    bound: Bound,
) -> Option<Verdict> {
    let cells = table.cells.iter().filter(|cell| cell.section == overload::SHARE_OF_RELEASE);
    let shares: Vec<_> = cells.filter(|cell| includes(cell)).map(Cell::value).collect();
    let mean = shares.iter().product::<f64>().powf(1.0 / shares.len() as f64);
    (shares.len() > 1).then(|| Verdict {
        is_met: bound.allows(mean),
        text: format!("served / {LAST_RELEASE}, mean of {title}: {mean:.3}; has to be {bound}"),
    })
}

/// Whether the waiters of this run use up the client's CPU time, so that its rounds differ widely.
fn lacks_cpu_time(cell: &Cell) -> bool {
    let heaviest = [
        Row::near(Semaphore, 50_000),
        Row::distant(Semaphore, 50_000),
        Row::distant(Tenants, TENANTS_RATE),
    ];
    let unbounded = [Limiter::MaxWait, Limiter::Dropped].map(Limiter::name);
    heaviest.map(Row::name).contains(&cell.row) && unbounded.contains(&&*cell.column)
}

/// Many locks or many sessions can saturate Redis itself, and the heaviest row leaves the proxy no CPU time.
fn slows_other_locks(row: &str) -> bool {
    row.starts_with(&Tenants.name())
        || overload::FLEETS.iter().any(|fleet| fleet.name() == row)
        || row == Row::distant(Semaphore, 50_000).name()
}

impl Bound {
    /// A load without samples has no figure (NaN), and misses its limit.
    fn allows(self, value: f64) -> bool {
        match self {
            AtLeast(limit) => value >= limit,
            AtMost(limit) => value <= limit,
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            AtLeast(limit) => write!(f, "at least {}", readable(limit)),
            AtMost(limit) => write!(f, "at most {}", readable(limit)),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", if self.is_met { "met" } else { "MISSED" }, self.text)
    }
}
