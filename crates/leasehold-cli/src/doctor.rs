//! `doctor`: checks whether the Redis server is suitable for locks, and prints the findings.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use leasehold::{BackendErrorKind, Finding, Session, Severity};
use leasehold_runtime::engine::masters::{Master, slot_of};
use serde::Serialize;
use tokio::time::timeout;

use crate::connect::Connection;
use crate::failure::Failure;
use crate::report::{Output, table};
use crate::resharding::{FoundQueues, Stray, find_queues, open_slot_text};

/// The exit code if locks do not work on this server.
const UNFIT: u8 = 1;

/// The search for stray keys reads every key, and a large cluster must not make `doctor` take minutes.
const MAX_SCAN_TIME: Duration = Duration::from_secs(5);

/// Newer servers hide the keys of a slot that they neither own nor import.
const NOTHING_VISIBLE: &str = "no slot is open, and no keys of a job queue are visible on the wrong node; Redis can hide such \
    keys, so after an abandoned move, see \"Moving a job queue\" in the guide";

#[derive(Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Findings {
    findings: Vec<FindingRow>,
}

#[derive(Serialize)]
struct FindingRow {
    severity: String,
    subject: String,
    text: String,
}

/// Prints what the library's preflight finds, and what a resharding has left behind.
pub(crate) async fn run(connection: &Connection, doctor: Doctor) -> Result<u8, Failure> {
    let (code, findings) = match connection.open_for_locks().await {
        Ok(session) => {
            let report = session.preflight().await?;
            let code = if report.worst() == Severity::Problem { UNFIT } else { 0 };
            let findings = report.findings.into_iter().map(FindingRow::from);
            (code, findings.chain(check_slots(&session).await).collect())
        }
        Err(failure) => (UNFIT, vec![unfit_server(&failure).ok_or(failure)?]),
    };
    doctor.output.print(Findings { findings }, |found| {
        let rows = found.findings.iter();
        let rows = rows.map(|row| [row.severity.clone(), row.subject.clone(), row.text.clone()]);
        table(["SEVERITY", "SUBJECT", "FINDING"], rows)
    })?;
    Ok(code)
}

/// Services run the preflight at every start, so it leaves out these checks, which scan all keys.
async fn check_slots(session: &Session) -> Vec<FindingRow> {
    if slot_of(session, b"").is_none() {
        return Vec::new();
    }
    let mut found = match Master::all(session).await {
        Ok(masters) => join_all(masters.iter().map(|it| check_master(session, it))).await.concat(),
        Err(error) => vec![("note", format!("unknown: {error}"))],
    };
    if found.is_empty() {
        found.push(("good", NOTHING_VISIBLE.into()));
    }
    let row = |(severity, text): (&str, String)| FindingRow {
        severity: severity.into(),
        subject: "slots".into(),
        text,
    };
    found.into_iter().map(row).collect()
}

/// Returns the severity and the text of each finding.
async fn check_master(session: &Session, master: &Master) -> Vec<(&'static str, String)> {
    let unknown = |what: String| ("note", format!("{master}: unknown: {what}"));
    let mut queues = FoundQueues::new();
    let searching = timeout(MAX_SCAN_TIME, find_queues(session, master, &mut queues));
    let (list, searched) = tokio::join!(master.node_list(), searching);
    let mut found = match list {
        Ok(list) => {
            list.open_slots.iter().map(|slot| ("warning", open_slot_text(master, *slot))).collect()
        }
        Err(error) => vec![unknown(format!("open slots, because CLUSTER NODES fails: {error}"))],
    };
    let strays = Stray::among(session, master, &queues).await;
    found.extend(strays.iter().map(|stray| ("warning", stray.to_string())));
    let why = match searched {
        Ok(Ok(())) => return found,
        Ok(Err(error)) => format!("SCAN fails: {error}"),
        Err(_) => "the search takes too long; `job-queue status` searches all keys".into(),
    };
    found.push(unknown(format!("job queues on the wrong node, because {why}")));
    found
}

/// Converts a failure to connect into a finding, if the cause is that the server lacks a required feature.
fn unfit_server(failure: &Failure) -> Option<FindingRow> {
    let cause = failure.cause.as_ref().filter(|it| it.kind() == BackendErrorKind::Unsupported)?;
    // Strip the error kind from the message, because the subject column replaces it.
    let text = cause.to_string();
    let why = text.strip_prefix(&format!("{}: ", cause.kind())).unwrap_or(&text);
    Some(FindingRow { severity: "problem".into(), subject: "server".into(), text: why.into() })
}

impl From<Finding> for FindingRow {
    fn from(finding: Finding) -> Self {
        Self {
            severity: format!("{:?}", finding.severity).to_lowercase(),
            subject: format!("{:?}", finding.subject).to_lowercase(),
            text: finding.text,
        }
    }
}
