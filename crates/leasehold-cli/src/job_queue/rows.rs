//! Queues and jobs, as JSON and as tables.

use base64::prelude::{BASE64_STANDARD, Engine};
use leasehold::queue::{JobState, Status, StoredJob};
use serde::Serialize;
use unicode_truncate::UnicodeTruncateStr;

use crate::report::table;
use crate::spelling::{escaped, escaped_name};
use crate::times::{millis, short};

/// JSON has the whole payload.
const MAX_PAYLOAD_WIDTH: usize = 40;

#[derive(Serialize)]
pub(super) struct Changed {
    pub(super) changed: u64,
}

#[derive(Serialize)]
pub(super) struct Queues {
    pub(super) queues: Vec<QueueRow>,
}

#[derive(Serialize)]
pub(super) struct QueueRow {
    pub(super) name: String,
    jobs: u64,
    bytes: u64,
    keys: u64,
    blocked_keys: u64,
    dead_letters: u64,
    oldest_age_ms: Option<u64>,
    resumes_in_ms: Option<u64>,
    slot_wait_ms: Option<u64>,
    pub(super) damaged: bool,
}

#[derive(Serialize)]
pub(super) struct Jobs {
    pub(super) jobs: Vec<JobRow>,
    pub(super) more: bool,
}

/// A job that is yet to be printed. Its [`JobRow`] takes several times as much memory.
pub(super) struct Listed {
    pub(super) job: StoredJob,
    pub(super) is_abandoned: bool,
}

#[derive(Serialize)]
pub(super) struct JobRow {
    key: String,
    key_jobs: u64,
    id: String,
    age_ms: u64,
    state: &'static str,
    retry_in_ms: Option<u64>,
    attempts: u32,
    crashes: u32,
    suspect: bool,
    /// It counts as running, but nobody holds its lock.
    abandoned: bool,
    error: Option<String>,
    /// Escaped, because it need not be text.
    payload: String,
    payload_base64: String,
}

impl QueueRow {
    pub(super) fn of(name: &str, status: &Status) -> Self {
        let Status { jobs, bytes, keys, blocked_keys, dead_letters, .. } = *status;
        let oldest_age_ms = status.oldest_age.map(millis);
        let resumes_in_ms = status.resumes_in.map(millis);
        Self {
            name: name.into(),
            jobs,
            bytes,
            keys,
            blocked_keys,
            dead_letters,
            oldest_age_ms,
            resumes_in_ms,
            slot_wait_ms: status.slot_wait.map(millis),
            damaged: status.is_damaged,
        }
    }
}

impl Queues {
    pub(super) fn table(&self) -> String {
        let row = |it: &QueueRow| {
            let [jobs, bytes, keys, blocked, dead] =
                [it.jobs, it.bytes, it.keys, it.blocked_keys, it.dead_letters]
                    .map(|number| number.to_string());
            let [oldest, slot_wait, paused] = [it.oldest_age_ms, it.slot_wait_ms, it.resumes_in_ms]
                .map(|ms| ms.map(short).unwrap_or_default());
            let damaged = if it.damaged { "yes" } else { "" }.into();
            [
                escaped_name(&it.name),
                jobs,
                bytes,
                keys,
                blocked,
                dead,
                oldest,
                slot_wait,
                paused,
                damaged,
            ]
        };
        let header = [
            "QUEUE",
            "JOBS",
            "BYTES",
            "KEYS",
            "BLOCKED",
            "DEAD",
            "OLDEST",
            "SLOT WAIT",
            "PAUSED FOR",
            "DAMAGED",
        ];
        table(header, self.queues.iter().map(row))
    }
}

impl JobRow {
    pub(super) fn of(Listed { job, is_abandoned: abandoned }: Listed) -> Self {
        let state = state_name(job.state);
        let retry_in_ms =
            if let JobState::Delayed(delay) = job.state { Some(millis(delay)) } else { None };
        let suspect = job.is_suspect();
        let StoredJob { key, key_jobs, id, attempts, crashes, error, .. } = job;
        let payload = escaped(&job.payload);
        Self {
            key,
            key_jobs,
            id,
            age_ms: millis(job.age),
            state,
            retry_in_ms,
            attempts,
            crashes,
            suspect,
            abandoned,
            error,
            payload,
            payload_base64: BASE64_STANDARD.encode(job.payload),
        }
    }
}

impl Jobs {
    pub(super) fn table(&self) -> String {
        let row = |it: &JobRow| {
            let (start, _) = it.payload.unicode_truncate(MAX_PAYLOAD_WIDTH);
            [
                escaped_name(&it.key),
                it.key_jobs.to_string(),
                escaped_name(&it.id),
                short(it.age_ms),
                match it.retry_in_ms {
                    Some(ms) => format!("retry in {}", short(ms)),
                    None if it.abandoned => format!("{} (abandoned)", it.state),
                    None => it.state.into(),
                },
                it.attempts.to_string(),
                format!("{}{}", it.crashes, if it.suspect { " (suspect)" } else { "" }),
                if start == it.payload { start.into() } else { format!("{start}…") },
                escaped(it.error.as_deref().unwrap_or_default()),
            ]
        };
        table(
            ["KEY", "JOBS", "ID", "AGE", "STATE", "ATTEMPTS", "CRASHES", "PAYLOAD", "ERROR"],
            self.jobs.iter().map(row),
        )
    }
}

pub(super) fn state_name(state: JobState) -> &'static str {
    match state {
        JobState::Ready => "ready",
        JobState::Running => "running",
        JobState::Delayed(_) => "delayed",
        JobState::Blocked => "blocked",
        JobState::Dead => "dead",
        JobState::Waiting => "waiting",
        JobState::Unknown | _ => "unknown",
    }
}
