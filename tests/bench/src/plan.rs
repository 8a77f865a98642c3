//! What is timed beside the last version, bare commands and other libraries.
//!
//! An uncontended load runs for 200 ms in each round, and a busy one for a second or two. The other primitives, the cluster
//! and `fence_memory` take turns with the `Mutex` that has the same load, so their figures can be compared with its own.
//!
//! The ratio to rslock depends on the machine and on its other load. With 64 tasks, rslock makes a system call for each
//! command, and spends most of its CPU time in the kernel. leasehold sends a batch of calls with one system call, but its
//! scripts take Redis longer, and its threads share the tables of a session. Each id takes a system call too, so that forked
//! processes and cloned machines never share ids.
//!
//! To see what released names leave behind, 64 tasks acquire and release each name once. Two seconds later, the load reads
//! the number of keys and the growth of `used_memory`, which includes the scripts and statistics of Redis.

use std::time::Duration;

use crate::build::{Build, LAST_RELEASE};
use crate::load::{Load, Sample, Work};
use crate::locks::{
    BARE, EAGER_RSLOCK, FORGETFUL, MUTEX, OTHER_PRIMITIVES, OTHERS, OURS, PASSING, PERMITS, PYTHON,
    RARELY_TIMED, READ, RSLOCK, UNSUBSCRIBED,
};
use crate::run::Network::{self, Cluster, Distant, LargeListpacks, Loopback};
use crate::run::{Figure, Group, MANY_ROUNDS, Run, SHORT_WINDOW};
use crate::selection::Selection;
use crate::table::{Table, quantile};
use crate::{Result, rounds};

pub const FREE: &str = "Uncontended locks: acquired and released per second";
pub const HAND_OVER: &str =
    "Busy locks: time from a release until the next task has the lock, in ms";
pub const BUSY: &str = "One busy lock, released as soon as it is acquired";
pub const COMMANDS: &str = "Commands that are sent to Redis";
const PRIMITIVES: &str = "The other primitives";
pub const COST: &str = "What a lock costs Redis";
pub const LEFT: &str = "What released names leave in Redis";
pub const LEASES: &str = "100,000 locks, held by one process for 30 s";
pub const GROWTH: &str = "How cost grows: time of the scripts for each lock, in µs";

pub const SERVER_TIME: &str = "µs of CPU time for an uncontended lock, 64 tasks";
pub const HELD_BYTES: &str = "bytes for a held lock";
pub const LISTPACK_BYTES: &str = "bytes for a held lock, with larger listpacks";
pub const WAITER_BYTES: &str = "bytes for a waiter";
pub const KEYS_LEFT: &str = "keys left";
pub const BYTES_LEFT: &str = "bytes left for each name";
pub const POLLING: &str = "per second, 8 idle waiters, 1 ms away";
pub const RENEWALS: &str = "CPU time of Redis, in % of a core";
pub const LOST_LOCKS: &str = "lost locks";

pub const FEW: &str = "1,000";
pub const MANY: &str = "10,000";

/// For rates that a round trip of 1 ms keeps steady, and for the other primitives.
const SOME_ROUNDS: usize = 15;
/// For long runs, and for the libraries that no ratio refers to.
const FEW_ROUNDS: usize = 5;

pub const TASKS: [usize; 4] = [1, 2, 8, 64];

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Times the selected runs.
pub async fn measure(plan: Vec<Group>, selection: Selection<'_>) -> Result<Table> {
    let mut table = rounds::measure(plan, selection).await?;
    for (section, other) in [(FREE, RSLOCK), (HAND_OVER, BARE), (BUSY, RSLOCK)] {
        table.add_ratio(section, MUTEX, LAST_RELEASE);
        table.add_ratio(section, MUTEX, other);
    }
    table.add_ratio(FREE, MUTEX, Build::Extra.name());
    table.add_ratio(GROWTH, MANY, FEW);
    let first = [FREE, HAND_OVER, BUSY];
    table.cells.sort_by_key(|cell| first.map(|section| cell.section != section));
    Ok(table)
}

pub fn loopback() -> Vec<Group> {
    let mut plan = timed(Loopback);
    plan.extend([commands(), memory(), released_names(), leases(), growth()]);
    plan
}

pub fn distant() -> Vec<Group> {
    [timed(Distant), vec![polling()]].concat()
}

fn timed(network: Network) -> Vec<Group> {
    let mut plan = TASKS.map(|tasks| free_locks(tasks, network, &[Build::LastRelease])).to_vec();
    plan.extend([hand_over(network), busy_tasks(network), busy_processes(network)]);
    plan
}

pub fn one_round() -> Vec<Group> {
    let mut plan = [loopback(), distant()].concat();
    plan.iter_mut().flatten().for_each(|run| run.rounds = 1);
    plan
}

/// Uncontended locks, in the working tree and in these builds.
pub fn uncontended(builds: &[Build]) -> Vec<Group> {
    let groups = |network| TASKS.map(|tasks| free_locks(tasks, network, builds));
    [Loopback, Distant].map(groups).concat()
}

/// Each task uses a lock of its own.
fn free(tasks: usize) -> Load {
    Load { tasks, names: tasks, window: SHORT_WINDOW, ..Load::default() }
}

/// All tasks want the same lock.
fn shared(tasks: usize, work: Work, window: Duration) -> Load {
    Load { tasks, names: 1, work, window, ..Load::default() }
}

fn place(network: Network) -> &'static str {
    if network == Distant { ", 1 ms away" } else { "" }
}

/// The working tree runs between the two that its ratios refer to.
fn free_locks(tasks: usize, network: Network, builds: &[Build]) -> Group {
    let rounds = if network == Distant { SOME_ROUNDS } else { MANY_ROUNDS };
    let base = || Run::new(free(tasks)).at(network).rounds(rounds);
    let name = count(tasks, "task") + place(network);
    let in_each_build = |run: Run| -> Group {
        let others = builds.iter().map(|build| run.clone().in_build(*build));
        others.chain([run.clone().column(MUTEX)]).collect()
    };
    let run = base().row(FREE, &name, per_second);
    let mut group = in_each_build(run.with(MUTEX));
    group.extend([run.with(RSLOCK), run.with(BARE).rounds(SOME_ROUNDS)]);
    group.extend(run.rounds(FEW_ROUNDS).with_each(RARELY_TIMED));
    if ![1, 64].contains(&tasks) {
        return group;
    }
    if network == Distant {
        // Its pauses don't matter here, but the README's table has a column for it.
        group.push(base().row(FREE, &name, per_second).with(EAGER_RSLOCK));
        return group;
    }

    let run = base().row(PRIMITIVES, format!("uncontended locks per second, {name}"), per_second);
    group.extend(run.rounds(SOME_ROUNDS).with_each(OTHER_PRIMITIVES));
    if tasks == 64 {
        for run in group.iter_mut().filter(|run| run.column == BARE || OURS.contains(&run.column)) {
            *run = run.clone().row(COST, SERVER_TIME, server_us);
        }
        let variant = |text| base().row(FREE, format!("{name}, {text}"), per_second);
        group.extend(in_each_build(variant("fence_memory zero").with(FORGETFUL)));
        group.extend(in_each_build(variant("cluster").at(Cluster).with(MUTEX)));
    }
    group
}

/// Two clients take turns. There are two such locks, to get more samples.
fn hand_over(network: Network) -> Group {
    let work = Work::InTurn(10 * MS);
    let load = Load { tasks: 4, clients: 4, names: 2, work, window: SECOND, ..Load::default() };
    let base = Run::new(load).at(network).rounds(FEW_ROUNDS);
    let place = place(network);
    let run = base.clone().row(HAND_OVER, format!("median{place}"), median_hand_over).row(
        HAND_OVER,
        format!("99th percentile{place}"),
        |sample| hand_over_within(sample, 0.99),
    );
    let mut group = vec![run.with(MUTEX).in_build(Build::LastRelease)];
    group.extend(
        run.with_each(&[&[MUTEX, BARE, UNSUBSCRIBED], OTHERS, &[EAGER_RSLOCK, PYTHON]].concat()),
    );
    if network == Loopback {
        let run = base.row(PRIMITIVES, "median time of a hand-over, in ms", median_hand_over);
        group.extend(run.with_each(OTHER_PRIMITIVES));
    }
    group
}

fn busy_tasks(network: Network) -> Group {
    let run = busy_lock(network, 8, "8 tasks", "task", |sample| fairness(sample, 1));
    let repeated = run.clone().rounds(FEW_ROUNDS);
    let mut group = vec![repeated.with(MUTEX).in_build(Build::LastRelease)];
    group.extend(repeated.with_each(&[MUTEX, RSLOCK, EAGER_RSLOCK, PASSING]));
    group.extend(run.with_each(RARELY_TIMED));
    group
}

fn busy_processes(network: Network) -> Group {
    let run =
        busy_lock(network, 4, "4 processes with 4 tasks", "process", |sample| fairness(sample, 4));
    let run = Run { processes: 4, ..run };
    let mut group = run.clone().rounds(FEW_ROUNDS).with_each(&[MUTEX, RSLOCK]);
    group.push(run.with(PASSING));
    group.extend(run.with_each(RARELY_TIMED));
    group
}

fn busy_lock(network: Network, tasks: usize, who: &str, rival: &str, fairness: Figure) -> Run {
    let who = format!("{who}{}", place(network));
    Run::new(shared(tasks, Work::Nothing, 2 * SECOND))
        .at(network)
        .row(BUSY, format!("{who}: acquired per second"), per_second)
        .row(BUSY, format!("{who}: least / most successful {rival}"), fairness)
        .row(BUSY, format!("{who}: longest wait in ms"), |sample| ms(sample.longest_wait))
}

fn commands() -> Group {
    let busy = |waiters| {
        let row = format!("per acquired lock, {}", count(waiters, "waiter"));
        Run::new(shared(waiters + 1, Work::For(5 * MS), SECOND))
            .row(COMMANDS, row, |sample| sample.during.commands / acquired(sample))
    };
    let idle = Run::new(shared(101, Work::UntilTheEnd, 2 * SECOND)).row(
        COMMANDS,
        "per second, 100 idle waiters",
        commands_per_second,
    );
    let runs = [busy(1), busy(10), busy(100), busy(1000), idle];
    runs.map(|run| run.with_each(&[&[MUTEX], OTHERS].concat())).concat()
}

fn polling() -> Group {
    Run::new(shared(9, Work::UntilTheEnd, 2 * SECOND))
        .at(Distant)
        .rounds(FEW_ROUNDS)
        .row(COMMANDS, POLLING, commands_per_second)
        .with_each(&[MUTEX, RSLOCK, EAGER_RSLOCK])
}

fn commands_per_second(sample: &Sample) -> f64 {
    sample.during.commands / sample.window.as_secs_f64()
}

fn memory() -> Group {
    let waiters = shared(10_000, Work::UntilTheEnd, Duration::ZERO);
    let holders = Load { names: waiters.tasks, ..waiters.clone() };
    let run = |load: &Load, row| Run::new(load.clone()).row(COST, row, bytes_each);
    [
        run(&holders, HELD_BYTES).with_each(&[&[BARE], OURS].concat()),
        run(&holders, LISTPACK_BYTES).at(LargeListpacks).with_each(OURS),
        run(&waiters, WAITER_BYTES).with_each(OURS),
    ]
    .concat()
}

fn released_names() -> Group {
    let run = |lock, new_names| {
        Run::new(Load { new_names, window: 2 * SECOND, ..free(64) })
            .row(LEFT, "names acquired and released", acquired)
            .row(LEFT, KEYS_LEFT, |sample| sample.during.keys)
            .row(LEFT, BYTES_LEFT, |sample| sample.during.memory.max(0.0) / acquired(sample))
            .with(lock)
    };
    vec![run(MUTEX, 100_000), run(FORGETFUL, 1_000_000)]
}

fn leases() -> Group {
    Run::new(Load { work: Work::UntilTheEnd, window: 30 * SECOND, ..free(100_000) })
        .row(LEASES, LOST_LOCKS, |sample| sample.lost as f64)
        .row(LEASES, "CPU time of the process, in % of a core", |sample| {
            percent(sample, sample.cpu)
        })
        .row(LEASES, RENEWALS, |sample| percent(sample, sample.during.cpu))
        .with_each(&[MUTEX])
}

fn growth() -> Group {
    let runs = |column, size| {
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
            Run::new(Load { release: true, ..load })
                .rounds(FEW_ROUNDS)
                .row(GROWTH, format!("{what}: {begin}"), |sample| {
                    sample.begin.script_us / sample.acquired.len() as f64
                })
                .row(GROWTH, format!("{what}: {end}"), |sample| {
                    sample.end.script_us / sample.acquired.len() as f64
                })
                .with(lock)
                .column(column)
        })
    };
    [runs(FEW, 1000), runs(MANY, 10_000)].concat()
}

pub fn count(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn bytes_each(sample: &Sample) -> f64 {
    sample.begin.memory / sample.acquired.len() as f64
}

pub fn acquired(sample: &Sample) -> f64 {
    sample.acquired.iter().sum::<u32>().into()
}

pub fn server_us(sample: &Sample) -> f64 {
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

pub fn median_hand_over(sample: &Sample) -> f64 {
    hand_over_within(sample, 0.5)
}

fn percent(sample: &Sample, cpu: Duration) -> f64 {
    100.0 * cpu.as_secs_f64() / sample.window.as_secs_f64()
}
