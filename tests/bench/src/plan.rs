//! What is timed beside bare commands and other libraries.

use std::time::Duration;

use crate::build::Build;
use crate::load::{Load, Sample, Work};
use crate::locks::{
    BARE, FORGETFUL, MUTEX, OTHERS, OURS, PASSING, PERMITS, PYTHON, READ, UNSUBSCRIBED,
};
use crate::table::{Table, quantile};
use crate::{Result, rounds};

/// A load on one kind of lock, and the cells of the table that it fills.
#[derive(Debug, Clone, Default)]
pub struct Run {
    pub lock: &'static str,
    pub build: Build,
    pub load: Load,
    pub network: Network,
    /// How many processes have this load at the same time.
    pub processes: usize,
    /// Whether the first round is enough, because it takes long.
    pub once: bool,
    pub section: &'static str,
    pub column: String,
    pub rows: Vec<(String, Figure)>,
}

/// Computes the value of a cell.
pub type Figure = fn(&Sample) -> f64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Network {
    #[default]
    Loopback,
    /// Each round trip takes 1 ms longer.
    Distant,
    /// The loopback interface, and a cluster with three masters.
    Cluster,
    /// The loopback interface, and a server with the settings that save memory.
    LargeListpacks,
}

pub const FREE: &str = "Uncontended locks: acquired and released per second";
pub const HAND_OVER: &str =
    "Busy locks: time from a release until the next task has the lock, in ms";
pub const BUSY: &str = "One busy lock, released as soon as it is acquired";
pub const COMMANDS: &str = "Commands that are sent to Redis";
pub const PRIMITIVES: &str = "The primitives of leasehold";
pub const LEFT: &str = "What released names leave in Redis";
pub const LEASES: &str = "100,000 locks, held by one process for 30 s";
pub const GROWTH: &str = "How cost grows: time of the scripts for each lock, in µs";
const CLUSTER: &str = "One server or a cluster: uncontended locks of 64 tasks";

pub const SERVER_TIME: &str = "CPU time of Redis for each of them, in µs";
pub const KEYS_LEFT: &str = "keys left";
pub const BYTES_LEFT: &str = "bytes left for each name";

pub const FEW: &str = "1,000";
pub const MANY: &str = "10,000";

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Times the tables and locks whose names contain the text.
pub async fn measure(text: &str, rounds: usize) -> Result<Table> {
    let mut plan = plan();
    plan.retain(|run| run.section.contains(text) || run.lock.contains(text));
    let mut table = rounds::measure(plan, rounds, rounds::Turns::AllRows).await?;
    table.add_ratio(FREE, MUTEX, BARE);
    table.add_ratio(HAND_OVER, MUTEX, BARE);
    table.add_ratio(GROWTH, MANY, FEW);
    Ok(table)
}

/// All runs of a round, in the order in which they take turns.
fn plan() -> Vec<Run> {
    let networks = [(Network::Loopback, ""), (Network::Distant, ", 1 ms away")];
    let compared = networks.map(|(network, place)| {
        [free_locks(network, place), hand_over(network, place), busy_lock(network, place)].concat()
    });
    [compared.concat(), commands(), primitives(), released_names(), leases(), growth(), cluster()]
        .concat()
}

/// Each task uses a lock of its own.
fn free(tasks: usize) -> Load {
    Load { tasks, names: tasks, window: 300 * MS, ..Load::default() }
}

/// Two clients take turns. There are two such locks, to get more samples.
fn in_turn() -> Load {
    let (work, window) = (Work::InTurn(10 * MS), SECOND);
    Load { tasks: 4, clients: 4, names: 2, work, window, ..Load::default() }
}

/// All tasks want the same lock.
fn shared(tasks: usize, work: Work, window: Duration) -> Load {
    Load { tasks, names: 1, work, window, ..Load::default() }
}

fn free_locks(network: Network, place: &str) -> Vec<Run> {
    let run = |tasks| {
        let row = format!("{}{place}", count(tasks, "task"));
        Run::new(FREE, free(tasks)).at(network).row(row, per_second).with(&[&[BARE, MUTEX], OTHERS])
    };
    [1, 8, 64].map(run).concat()
}

fn hand_over(network: Network, place: &str) -> Vec<Run> {
    Run::new(HAND_OVER, in_turn())
        .at(network)
        .row(format!("median{place}"), median_hand_over)
        .row(format!("99th percentile{place}"), |sample| hand_over_within(sample, 0.99))
        .with(&[&[BARE, MUTEX, UNSUBSCRIBED], OTHERS, &[PYTHON]])
}

fn busy_lock(network: Network, place: &str) -> Vec<Run> {
    let run = |processes, tasks, who: &str, rival: &str, fairness: Figure| {
        let run = Run::new(BUSY, shared(tasks, Work::Nothing, 2 * SECOND)).at(network).once();
        Run { processes, ..run }
            .row(format!("{who}{place}: acquired per second"), per_second)
            .row(format!("{who}{place}: least / most successful {rival}"), fairness)
            .row(format!("{who}{place}: longest wait in ms"), |sample| ms(sample.longest_wait))
            .with(&[&[MUTEX, PASSING], OTHERS])
    };
    [
        run(1, 8, "8 tasks", "task", |sample| fairness(sample, 1)),
        run(4, 4, "4 processes with 4 tasks", "process", |sample| fairness(sample, 4)),
    ]
    .concat()
}

fn commands() -> Vec<Run> {
    let busy = |waiters| {
        let row = format!("per acquired lock, {}", count(waiters, "waiter"));
        Run::new(COMMANDS, shared(waiters + 1, Work::For(5 * MS), SECOND))
            .row(row, |sample| sample.during.commands / acquired(sample))
    };
    let idle = Run::new(COMMANDS, shared(101, Work::UntilTheEnd, 2 * SECOND))
        .row("per second, 100 idle waiters", |sample| {
            sample.during.commands / sample.window.as_secs_f64()
        });
    let runs = [busy(1), busy(10), busy(100), busy(1000), idle];
    runs.map(|run| run.once().with(&[&[MUTEX], OTHERS])).concat()
}

fn primitives() -> Vec<Run> {
    let hold = Load { work: Work::UntilTheEnd, window: Duration::ZERO, ..free(10_000) };
    let wait = shared(10_000, Work::UntilTheEnd, Duration::ZERO);
    let run = |load, row: &str, figure: Figure| Run::new(PRIMITIVES, load).row(row, figure);
    [
        run(free(1), "uncontended locks of 1 task: acquired and released per second", per_second)
            .with(&[&[BARE], OURS]),
        run(
            free(64),
            "uncontended locks of 64 tasks: acquired and released per second",
            per_second,
        )
        .row(SERVER_TIME, server_us)
        .with(&[&[BARE], OURS]),
        run(in_turn(), "from a release until the next task has the lock, in ms", median_hand_over)
            .with(&[&[BARE], OURS]),
        run(hold, "memory in Redis for a held lock, in bytes", bytes_each)
            .once()
            .with(&[&[BARE], OURS]),
        run(wait, "memory in Redis for a waiter, in bytes", bytes_each).once().with(&[OURS]),
    ]
    .concat()
}

fn released_names() -> Vec<Run> {
    let run = |lock, new_names| {
        Run::new(LEFT, Load { new_names, window: 2 * SECOND, ..free(64) })
            .once()
            .row("names acquired and released", acquired)
            .row(KEYS_LEFT, |sample| sample.during.keys)
            .row("bytes left", |sample| sample.during.memory.max(0.0))
            .row(BYTES_LEFT, |sample| sample.during.memory.max(0.0) / acquired(sample))
            .with(&[&[lock]])
    };
    [run(MUTEX, 100_000), run(FORGETFUL, 1_000_000)].concat()
}

fn leases() -> Vec<Run> {
    let load = Load { work: Work::UntilTheEnd, window: 30 * SECOND, ..free(100_000) };
    Run::new(LEASES, load)
        .once()
        .row("lost locks", |sample| sample.lost as f64)
        .row("CPU time of the process, in % of a core", |sample| percent(sample, sample.cpu))
        .row("CPU time of Redis for each renewal, in µs", |sample| {
            sample.during.cpu.as_secs_f64() * 1e6 / (3.0 * sample.acquired.len() as f64)
        })
        .row("CPU time of Redis, in % of a core", |sample| percent(sample, sample.during.cpu))
        .with(&[&[MUTEX]])
}

fn growth() -> Vec<Run> {
    let runs = |column: &str, size| {
        let crowd = shared(size, Work::UntilTheEnd, Duration::ZERO);
        let locks = Load { names: size, ..crowd.clone() };
        let sessions = Load { clients: size / 100, ..locks.clone() };
        let runs = [
            (MUTEX, "waiters for a Mutex, O(log n)", ["join", "hand over"], crowd.clone()),
            (READ, "readers of a RwLock, O(log n)", ["acquire", "release"], crowd.clone()),
            (PERMITS, "holders of a Semaphore, O(log n)", ["acquire", "release"], crowd),
            (MUTEX, "locks of one process, O(1)", ["acquire", "release"], locks),
            (MUTEX, "locks of many processes, O(1)", ["acquire", "release"], sessions),
        ];
        runs.map(|(lock, what, [begin, end], load)| {
            let load = Load { release: true, ..load };
            Run { lock, column: column.into(), ..Run::new(GROWTH, load) }
                .row(format!("{what}: {begin}"), |sample| {
                    sample.begin.script_us / sample.acquired.len() as f64
                })
                .row(format!("{what}: {end}"), |sample| {
                    sample.end.script_us / sample.acquired.len() as f64
                })
        })
    };
    [runs(FEW, 1000), runs(MANY, 10_000)].concat()
}

fn cluster() -> Vec<Run> {
    let run = |network, column: &str| {
        Run { column: column.into(), ..Run::new(CLUSTER, Load { window: SECOND, ..free(64) }) }
            .at(network)
            .row("acquired and released per second", per_second)
            .row("CPU time of each server for one lock, in µs", server_us)
            .with(&[&[MUTEX]])
    };
    [run(Network::Loopback, "one server"), run(Network::Cluster, "three masters")].concat()
}

impl Run {
    pub fn new(section: &'static str, load: Load) -> Self {
        Self { section, load, processes: 1, ..Self::default() }
    }

    pub fn at(self, network: Network) -> Self {
        Self { network, ..self }
    }

    /// In this build, which is also its column.
    pub fn with_build(self, build: Build) -> Self {
        Self { build, column: build.name().into(), ..self }
    }

    fn once(self) -> Self {
        Self { once: true, ..self }
    }

    pub fn row(mut self, name: impl Into<String>, figure: Figure) -> Self {
        self.rows.push((name.into(), figure));
        self
    }

    /// The same with each of these locks. Unless it has a column already, each lock gets its own.
    fn with(self, locks: &[&[&'static str]]) -> Vec<Self> {
        let with = |lock: &&'static str| {
            let column = if self.column.is_empty() { (*lock).into() } else { self.column.clone() };
            Self { lock, column, ..self.clone() }
        };
        locks.concat().iter().map(with).collect()
    }
}

pub fn count(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

pub fn bytes_each(sample: &Sample) -> f64 {
    sample.begin.memory / sample.acquired.len() as f64
}

pub fn acquired(sample: &Sample) -> f64 {
    sample.acquired.iter().sum::<u32>().into()
}

fn server_us(sample: &Sample) -> f64 {
    sample.during.cpu.as_secs_f64() * 1e6 / acquired(sample)
}

pub fn per_second(sample: &Sample) -> f64 {
    acquired(sample) / sample.window.as_secs_f64()
}

/// Compares groups of `tasks` tasks: how often the least successful one got the lock, divided by the most successful.
fn fairness(sample: &Sample, tasks: usize) -> f64 {
    let groups = || sample.acquired.chunks(tasks).map(|group| group.iter().sum::<u32>());
    f64::from(groups().min().unwrap_or(0)) / f64::from(groups().max().unwrap_or(0).max(1))
}

fn hand_over_within(sample: &Sample, share: f64) -> f64 {
    quantile(&sample.hand_overs.iter().copied().map(ms).collect::<Vec<_>>(), share)
}

fn median_hand_over(sample: &Sample) -> f64 {
    hand_over_within(sample, 0.5)
}

fn percent(sample: &Sample, cpu: Duration) -> f64 {
    100.0 * cpu.as_secs_f64() / sample.window.as_secs_f64()
}
