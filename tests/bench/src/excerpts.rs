//! The figures that users need, as Markdown for the guide and the project's README.

use crate::Result;
use crate::build::TREE;
use crate::command;
use crate::locks::{ETCD, MUTEX, PASSING, PERMIT, QUARANTINE, REPLICAS, RSLOCK};
use crate::overload::load::{Limiter, Subject};
use crate::overload::{DEADLINES, FLEETS, LABELS, Row, SERVED, TENANTS_RATE};
use crate::plan::{
    BUSY, BYTES_LEFT, COST, FREE, HAND_OVER, HELD_BYTES, LEASES, LEFT, LISTPACK_BYTES, WAITER_BYTES,
};
use crate::quarantine;
use crate::queue;
use crate::service;
use crate::table::{Table, ratio};

const DISTANT: &str = ", 1 ms away";

/// The text and the unit of each row, and its section and row in the results. `{}` stands for the network.
const HEADLINES: [(&str, &str, &str, &str); 6] = [
    ("hand-over to the next waiter, median", " ms", HAND_OVER, "median{}"),
    ("uncontended locks per second, 1 task", "", FREE, "1 task{}"),
    ("uncontended locks per second, 8 tasks", "", FREE, "8 tasks{}"),
    ("uncontended locks per second, 64 tasks", "", FREE, "64 tasks{}"),
    ("one busy lock, 8 tasks: acquired per second", "", BUSY, "8 tasks{}: acquired per second"),
    ("one busy lock, 8 tasks: longest wait", " ms", BUSY, "8 tasks{}: longest wait in ms"),
];

const QUEUE_ROWS: [&str; 5] =
    [queue::MANY_KEYS, queue::ONE_EACH, queue::ONE_KEY, queue::PUSHES, queue::DELAY];

/// For the README, in the setting of the plot above it.
pub fn headlines(table: &Table) -> Result<String> {
    Ok(format!(
        "{}. In the plot and in the table, the network adds 1 ms to each round trip.\n\
         Half of the rounds had a ratio within the brackets.\n\n{}",
        caption(table),
        headline_table(table, "", DISTANT)?
    ))
}

pub fn locks(table: &Table) -> Result<String> {
    let near = headline_table(table, "No delay", "")?;
    let passing = figure(table, BUSY, "8 tasks: acquired per second", PASSING)?;
    let mutex = figure(table, COST, HELD_BYTES, MUTEX)?;
    let permit = figure(table, COST, HELD_BYTES, PERMIT)?;
    let packed_mutex = figure(table, COST, LISTPACK_BYTES, MUTEX)?;
    let packed_permit = figure(table, COST, LISTPACK_BYTES, PERMIT)?;
    let waiter = figure(table, COST, WAITER_BYTES, MUTEX)?;
    let name = figure(table, LEFT, BYTES_LEFT, MUTEX)?;
    let renewals = figure(table, LEASES, "CPU time of Redis, in % of a core", MUTEX)?;
    Ok(format!(
        "{}:\n\n{near}\n\
         - With `Mutex::passing` and no delay, the busy lock is acquired {passing} times a second.\n\
         - In Redis, a held mutex takes {mutex} bytes, a held semaphore {permit}, a waiter {waiter}, and a released name {name}.\n\
         - With [larger listpacks][larger-listpacks], the mutex takes {packed_mutex} bytes, and the semaphore {packed_permit}.\n\
         - Renewing 100,000 locks takes Redis {renewals} % of a core.\n",
        caption(table)
    ))
}

pub fn overload(table: &Table) -> Result<String> {
    let rows = [
        Row::near(Subject::Semaphore, 10_000),
        Row::near(Subject::Semaphore, 50_000),
        Row::distant(Subject::Semaphore, 10_000),
        Row::near(Subject::Mutex, 10_000),
        Row::near(Subject::Tenants, TENANTS_RATE),
        Row::distant(Subject::Tenants, TENANTS_RATE),
    ];
    let mut text = format!(
        "{}, requests served per second:\n\n\
         | Offered | tokio | `max_wait` | outer timeout | {RSLOCK} |\n|---|--:|--:|--:|--:|\n",
        caption(table)
    );
    for row in rows.map(Row::name) {
        let cell = |limiter: Limiter| figure(table, SERVED, &row, limiter.name());
        let [tokio, max_wait, dropped] =
            [Limiter::Tokio, Limiter::MaxWait, Limiter::Dropped].map(cell);
        let rslock = cell(Limiter::Rslock).unwrap_or_default();
        text += &format!("| {row} | {} | {} | {} | {rslock} |\n", tokio?, max_wait?, dropped?);
    }
    text += "\nFrom the third second of the overload on:\n\n| Offered | tokio | leasehold |\n|---|--:|--:|\n";
    let titled = |row: Row, title| format!("{}, {title}", Row::near(row.subject, row.rate).name());
    let rows = [
        (FLEETS[0].name(), FLEETS[0], Limiter::MaxWait),
        (FLEETS[1].name(), FLEETS[1], Limiter::MaxWait),
        (titled(DEADLINES, "a `max_wait` for each request"), DEADLINES, Limiter::MaxWait),
        (titled(LABELS, "a label for each request, `max_waiters`"), LABELS, Limiter::MaxWaiters),
    ];
    for (title, row, limiter) in rows {
        let cell = |limiter: Limiter| figure(table, SERVED, &row.name(), limiter.name());
        text += &format!("| {title} | {} | {} |\n", cell(Limiter::Tokio)?, cell(limiter)?);
    }
    Ok(text)
}

pub fn service(table: &Table) -> Result<String> {
    let [median, tail] = [service::MEDIAN, service::TAIL]
        .map(|row| figure(table, service::LATENCY, row, service::ADDED));
    Ok(format!(
        "{}:\n\n\
         In an axum service with 1,000 requests a second and Redis on the same machine, the tower layer adds {} ms to the\n\
         median latency, and {} ms to the 99th percentile.\n",
        caption(table),
        median?,
        tail?,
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
    let rows = [&QUEUE_ROWS[..], &[queue::BYTES]].concat();
    let near = comparison(table, "No delay", queue::NEAR, &rows, [queue::OURS, queue::GROUPMQ])?;
    Ok(format!("{}:\n\n{near}", caption(table)))
}

pub fn queue(table: &Table) -> Result<String> {
    let far =
        comparison(table, "1 ms away", queue::FAR, &QUEUE_ROWS, [queue::OURS, queue::GROUPMQ])?;
    let [small, large] = [queue::SMALL, queue::LARGE]
        .map(|column| figure(table, queue::BACKLOG, queue::MOVE, column));
    Ok(format!(
        "{}:\n\n{far}\nMoving a queue's slot to another node blocks Redis for {} ms with 100,000 jobs, and for {} ms with a million.\n",
        caption(table),
        small?,
        large?
    ))
}

pub fn quarantine(table: &Table) -> Result<String> {
    let cell = |column| figure(table, quarantine::SECTION, quarantine::FREE, column);
    let [plain, replicas, quarantine] = [MUTEX, REPLICAS, QUARANTINE].map(cell);
    let etcd = cell(ETCD).map(|etcd| format!(" Three members of etcd reach {etcd}."));
    Ok(format!(
        "On a master with two replicas, 64 tasks acquire {} uncontended locks a second. With `wait_replicas(1)` they\n\
         acquire {}, and with a [quarantine][quarantine] {}.{}\n",
        plain?,
        replicas?,
        quarantine?,
        etcd.unwrap_or_default()
    ))
}

/// Two columns and their ratio. The second stays empty if its library was skipped.
fn comparison(
    table: &Table,
    title: &str,
    section: &str,
    rows: &[&str],
    [one, other]: [&str; 2],
) -> Result<String> {
    let share = ratio(one, other);
    let mut text = format!("| {title} | {one} | {other} | {share} |\n|---|--:|--:|--:|\n");
    for row in rows {
        let cell = |column: &str| figure(table, section, row, column);
        let [other, share] = [other, share.as_str()].map(|column| cell(column).unwrap_or_default());
        text += &format!("| {row} | {} | {other} | {share} |\n", cell(one)?);
    }
    Ok(text)
}

/// Only the rates get a ratio: the times differ by orders of magnitude.
fn headline_table(table: &Table, title: &str, network: &str) -> Result<String> {
    let mut text =
        format!("| {title} | {TREE} | {RSLOCK} | {TREE} / {RSLOCK} |\n|---|--:|--:|--:|\n");
    for (title, unit, section, row) in HEADLINES {
        let cell = |column: &str| figure(table, section, &row.replace("{}", network), column);
        let share = if unit.is_empty() { cell(&ratio(MUTEX, RSLOCK))? } else { String::new() };
        text +=
            &format!("| {title} | {}{unit} | {}{unit} | {share} |\n", cell(MUTEX)?, cell(RSLOCK)?);
    }
    Ok(text)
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
