//! `job`: shows the last and the next run of the periodic jobs of `leasehold-leader`.
//!
//! A *tick* is a time at which a job is scheduled. Each job keeps a record in Redis, and runs under a mutex of the same
//! name. An unfinished run is shown as running if that mutex is locked, and otherwise as interrupted.

use std::ffi::OsString;
use std::time::{Duration, SystemTime};

use clap::Args;
use leasehold::{BackendError, Mutex, Name, Session};
use leasehold_lua::ObjectName;
use leasehold_lua::job::{self, NEVER, Outcome, Record};
use leasehold_runtime::engine::{Scan, ask};
use serde::Serialize;

use crate::connect::Connection;
use crate::failure::Failure;
use crate::messages::say;
use crate::pattern::name_in;
use crate::release::NOTHING_DONE;
use crate::report::{Output, full_name, table};
use crate::times::short;

/// A tick is overdue after this delay. Any live process of the job would have recorded the following tick much sooner.
const MAX_TICK_DELAY_MS: u64 = 10_000;

#[derive(Args)]
pub(crate) struct Job {
    /// Name of the job [default: all jobs]
    name: Option<OsString>,
    /// Its group, if it is in one
    #[arg(long, requires = "name")]
    group: Option<OsString>,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Jobs {
    jobs: Vec<Status>,
}

/// The state of one job. Times are Unix milliseconds, by the server's clock.
#[derive(Serialize)]
struct Status {
    group: Option<String>,
    name: String,
    last: Option<Last>,
    next_ms: Option<u64>,
    /// `next_ms` is well in the past, and no process has advanced it.
    overdue: bool,
}

#[derive(Serialize)]
struct Last {
    tick_ms: u64,
    began_ms: u64,
    ended_ms: Option<u64>,
    attempts: u32,
    outcome: String,
}

pub(crate) async fn run(connection: &Connection, it: Job) -> Result<u8, Failure> {
    let given = it.name.as_deref().map(|name| name_in(it.group.as_deref(), name)).transpose()?;
    let session = connection.open_to_read().await?;
    let names = match &given {
        Some(name) => vec![name.clone()],
        None => find_all(&session, job::KIND).await?,
    };
    let mut jobs = Vec::new();
    for name in &names {
        jobs.extend(status(&session, name).await?);
    }
    let missing = given.filter(|_| jobs.is_empty());
    if let Some(name) = &missing {
        say(format!("there is no record of a job \"{name}\""));
    }
    it.output.print(Jobs { jobs }, |found| {
        let header = ["NAME", "LAST TICK", "TOOK", "OUTCOME", "NEXT TICK"];
        table(header, found.jobs.iter().map(Status::row))
    })?;
    Ok(if missing.is_some() { NOTHING_DONE } else { 0 })
}

/// The names of all objects of this kind, sorted.
async fn find_all(session: &Session, kind: &str) -> Result<Vec<Name>, BackendError> {
    let mut scan = Scan::begin(session).await?;
    let mut names = Vec::<Name>::new();
    while let Some(found) = scan.step().await? {
        names.extend(found.into_iter().filter(|it| it.kind == kind).map(|it| it.name));
    }
    names.sort_by(|one, other| {
        (one.group(), one.as_bytes()).cmp(&(other.group(), other.as_bytes()))
    });
    names.dedup();
    Ok(names)
}

async fn status(session: &Session, name: &Name) -> Result<Option<Status>, Failure> {
    let prefix = session.prefix();
    let group = name.group();
    let call = job::read(ObjectName { prefix, kind: job::KIND, group, name: name.as_bytes() });
    let record = Record::decode(&ask(session, |_| call).await?).map_err(BackendError::from)?;
    if record.last.is_none() && record.next_ms == 0 {
        return Ok(None);
    }
    let is_unfinished = record.last.is_some_and(|run| run.outcome == Outcome::Unfinished);
    let is_running = is_unfinished && Mutex::new(session, name.clone())?.is_locked().await?;
    let last = record.last.map(|run| Last {
        tick_ms: run.tick_ms,
        began_ms: run.began_ms,
        ended_ms: Some(run.ended_ms).filter(|ms| *ms > 0),
        attempts: run.attempts,
        outcome: match (is_unfinished, is_running) {
            (true, true) => "running".into(),
            (true, false) => "interrupted".into(),
            (false, _) => run.outcome.to_string(),
        },
    });
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let next_ms = Some(record.next_ms).filter(|ms| (1..NEVER).contains(ms));
    let overdue = next_ms.is_some_and(|ms| ms + MAX_TICK_DELAY_MS < record.now_ms);
    Ok(Some(Status { group: group.map(text), name: text(name.as_bytes()), last, next_ms, overdue }))
}

impl Status {
    fn row(&self) -> [String; 5] {
        let name = full_name(self.group.as_deref(), &self.name);
        let overdue = if self.overdue { " (overdue)" } else { "" };
        let next = self.next_ms.map_or("never".into(), |ms| utc(ms) + overdue);
        let Some(last) = &self.last else {
            return [name, String::new(), String::new(), String::new(), next];
        };
        let took = last.ended_ms.map(|ended| short(ended.saturating_sub(last.began_ms)));
        let attempts =
            if last.attempts > 1 { format!(", attempt {}", last.attempts) } else { String::new() };
        [name, utc(last.tick_ms), took.unwrap_or_default(), last.outcome.clone() + &attempts, next]
    }
}

fn utc(ms: u64) -> String {
    /// The end of the year 9999. A later time could not be printed.
    const MAX_TIME_MS: u64 = 253_402_300_799_000;
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.min(MAX_TIME_MS));
    humantime::format_rfc3339_seconds(time).to_string()
}
