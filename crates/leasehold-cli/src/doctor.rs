//! `doctor`: checks whether the Redis server is suitable for locks, and prints the findings.

use clap::Args;
use leasehold::{BackendErrorKind, Finding, Severity};
use serde::Serialize;

use crate::connect::Connection;
use crate::failure::Failure;
use crate::report::{Output, table};

/// The exit code if locks do not work on this server.
const UNFIT: u8 = 1;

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

/// Prints what the library's preflight finds.
pub(crate) async fn run(connection: &Connection, doctor: Doctor) -> Result<u8, Failure> {
    let (code, findings) = match connection.open_for_locks().await {
        Ok(session) => {
            let report = session.preflight().await?;
            let code = if report.worst() == Severity::Problem { UNFIT } else { 0 };
            (code, report.findings.into_iter().map(FindingRow::from).collect())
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
