//! The figures that users need, as Markdown for the guide and the project's README.

use crate::Result;
use crate::build::TREE;
use crate::command;
use crate::coordination;
use crate::locks::{EAGER_RSLOCK, ETCD, MUTEX, PASSING, PERMIT, QUARANTINE, REPLICAS, RSLOCK};
use crate::plan::{
    BUSY, BYTES_LEFT, COMMANDS, COST, FREE, HAND_OVER, HELD_BYTES, LEASES, LEFT, LISTPACK_BYTES,
    POLLING, WAITER_BYTES,
};
use crate::quarantine;
use crate::queue;
use crate::table::{Table, ratio, readable};

/// The text and the unit of each row, and its section and row in the results.
const HEADLINES: [(&str, &str, &str, &str); 7] = [
    ("hand-over to the next waiter, median", " ms", HAND_OVER, "median, 1 ms away"),
    ("commands per second while 8 tasks wait", "", COMMANDS, POLLING),
    (
        "one busy lock, 8 tasks: acquired per second",
        "",
        BUSY,
        "8 tasks, 1 ms away: acquired per second",
    ),
    ("one busy lock, 8 tasks: longest wait", " ms", BUSY, "8 tasks, 1 ms away: longest wait in ms"),
    ("uncontended locks per second, 1 task", "", FREE, "1 task, 1 ms away"),
    ("uncontended locks per second, 8 tasks", "", FREE, "8 tasks, 1 ms away"),
    ("uncontended locks per second, 64 tasks", "", FREE, "64 tasks, 1 ms away"),
];

/// For the README, in the setting of the plot above it. Pauses don't affect uncontended locks, and only those get a ratio.
pub fn headlines(table: &Table) -> Result<String> {
    let mut text = format!(
        "{}. In the plot and in the table, the network adds 1 ms to each round trip.\n\
         Brackets show the interquartile range.\n\n\
         |  | {TREE} | {RSLOCK} | {RSLOCK}, retry delay 10 ms | {TREE} / {RSLOCK} |\n|---|--:|--:|--:|--:|\n",
        caption(table),
    );
    for (title, unit, section, row) in HEADLINES {
        let cell = |column: &str| figure(table, section, row, column).map(|it| it + unit);
        let (eager, share) = match section {
            FREE => (String::new(), cell(&ratio(MUTEX, RSLOCK))?),
            _ => (cell(EAGER_RSLOCK)?, String::new()),
        };
        text +=
            &format!("| {title} | {} | {} | {eager} | {share} |\n", cell(MUTEX)?, cell(RSLOCK)?);
    }
    Ok(text)
}

pub fn quorum_lock(table: &Table) -> Result<String> {
    let value = |row, column: &str| table.value(coordination::TIME, row, column).ok_or("no figure");
    Ok(format!(
        "With three healthy servers on one machine, it takes {:.1} times as long as rslock. If one freezes under load, an uncontended acquire and its release take\n\
         {} ms, and {} ms with rslock, which waits for its timeouts.\n",
        value("QuorumLock: a deposit, 8 tasks", &ratio(TREE, RSLOCK))?,
        readable(value(coordination::FROZEN, TREE)? / 1e3),
        readable(value(coordination::FROZEN, RSLOCK)? / 1e3),
    ))
}

pub fn locks(table: &Table) -> Result<String> {
    let passing = figure(table, BUSY, "8 tasks: acquired per second", PASSING)?;
    let mutex = figure(table, COST, HELD_BYTES, MUTEX)?;
    let permit = figure(table, COST, HELD_BYTES, PERMIT)?;
    let packed_mutex = figure(table, COST, LISTPACK_BYTES, MUTEX)?;
    let packed_permit = figure(table, COST, LISTPACK_BYTES, PERMIT)?;
    let waiter = figure(table, COST, WAITER_BYTES, MUTEX)?;
    let name = figure(table, LEFT, BYTES_LEFT, MUTEX)?;
    let renewals = figure(table, LEASES, "CPU time of Redis, in % of a core", MUTEX)?;
    Ok(format!(
        "{}:\n\n\
         - With `Mutex::passing` and no delay, the busy lock is acquired {passing} times a second.\n\
         - In Redis, a held mutex takes {mutex} bytes, a held semaphore {permit}, a waiter {waiter}, and a released name {name}.\n\
         - With [larger listpacks][larger-listpacks], the mutex takes {packed_mutex} bytes, and the semaphore {packed_permit}.\n\
         - Renewing 100,000 locks takes Redis {renewals} % of a core.\n",
        caption(table)
    ))
}

pub fn command(table: &Table) -> Result<String> {
    let cell = |row| figure(table, command::SECTION, row, TREE);
    let (ls, top) = (cell(command::LS_SERVER)?, cell(command::TOP_SERVER)?);
    Ok(format!(
        "With 100,000 held locks, `leasehold ls` takes {ls} ms of CPU time in Redis, and `leasehold top` {top} % of a core.\n"
    ))
}

pub fn jobs(table: &Table) -> Result<String> {
    let cell = |row| figure(table, queue::NEAR, row, queue::OURS);
    let (rate, delay) = (cell(queue::MANY_KEYS)?, cell(queue::DELAY)?);
    Ok(format!(
        "With Redis on the same machine, one worker drains a backlog of small jobs at {rate} a second, and a lone job starts after {delay} ms.\n"
    ))
}

pub fn queue(table: &Table) -> Result<String> {
    let [small, large] = [queue::SMALL, queue::LARGE]
        .map(|column| figure(table, queue::BACKLOG, queue::MOVE, column));
    Ok(format!(
        "Moving a queue's slot to another node blocks Redis for {} ms with 100,000 jobs, and for {} ms with a million.\n",
        small?, large?
    ))
}

pub fn quarantine(table: &Table) -> Result<String> {
    let cell = |column| figure(table, quarantine::SECTION, quarantine::FREE, column);
    let [plain, replicas, quarantine] = [MUTEX, REPLICAS, QUARANTINE].map(cell);
    let etcd =
        cell(ETCD).map(|etcd| format!(" Three members of etcd reach {etcd}, but write to disk."));
    Ok(format!(
        "On a master with two replicas, 64 tasks acquire {} uncontended locks a second. With `wait_replicas(1)` they\n\
         acquire {}, and with a [quarantine][quarantine] {}.{}\n",
        plain?,
        replicas?,
        quarantine?,
        etcd.unwrap_or_default()
    ))
}

fn figure(table: &Table, section: &str, row: &str, column: &str) -> Result<String> {
    let cell = table.cell([section, row, column]).filter(|cell| cell.has_figures());
    let value = cell.map(ToString::to_string);
    Ok(value.ok_or_else(|| format!("the results have no figure for {row} ({column})"))?)
}

/// What was measured, and where.
fn caption(table: &Table) -> String {
    let machine = table.machine.split(", load average").next().unwrap_or_default();
    format!("Version {} with {machine}", table.versions.tree)
}

pub fn partitions(table: &Table) -> Result<String> {
    use crate::partitions::{CEILING, CPU, IDLE_CPU, ONE, SECTION, TWELVE};
    let mut text =
        format!("{}:\n\n| Three masters | {ONE} | {TWELVE} |\n|---|--:|--:|\n", caption(table));
    for row in [CPU, CEILING, IDLE_CPU] {
        let cell = |column| figure(table, SECTION, row, column);
        text += &format!("| {row} | {} | {} |\n", cell(ONE)?, cell(TWELVE)?);
    }
    Ok(text)
}
