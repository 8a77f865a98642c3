//! The report of `Session::preflight`, which diagnoses whether a server is fit for locks.

use std::fmt;

/// The subject of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Subject {
    /// Server and version, whether every slot of a cluster has a master, and stray characters in the prefix.
    Server,
    /// Master or replica, and whether the address leads to only one master.
    Role,
    /// The eviction policy at `maxmemory`.
    Eviction,
    /// The data that a restart loses.
    Persistence,
    /// The data that a failover loses.
    Replicas,
    /// The permissions of the user.
    Rights,
    /// The server's clock.
    Clock,
    /// Whether a released lock is handed over, and whether messages reach the session.
    Messages,
    /// Whether several locks can be renewed together, and whether renewals can follow a moving slot.
    Renewals,
    /// The memory that the fencing tokens of unused locks take.
    Memory,
    /// Whether the server is fit for the session's [`quarantine`](crate::SessionBuilder::quarantine), if it has one.
    Quarantine,
}

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Severity {
    /// As it should be.
    Good,
    /// Worth knowing, or unknown because the server does not say.
    Note,
    /// Locks work but can break, those in some of a cluster's slots are unavailable, or job queues refuse pushes.
    Warning,
    /// Locks do not work.
    Problem,
}

/// One thing that the preflight has checked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The part of the server that was checked.
    pub subject: Subject,
    /// How bad it is.
    pub severity: Severity,
    /// The finding in words, and what it means for locks.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {:?}: {}", self.severity, self.subject, self.text)
    }
}

/// The findings of the preflight. `Display` prints one line for each finding.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Preflight {
    /// In the order of [`Subject`].
    pub findings: Vec<Finding>,
}

impl Preflight {
    /// The worst of the findings.
    pub fn worst(&self) -> Severity {
        self.findings.iter().map(|finding| finding.severity).max().unwrap_or(Severity::Good)
    }

    /// The findings about one subject.
    pub fn about(&self, subject: Subject) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.subject == subject)
    }
}

impl fmt::Display for Preflight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            writeln!(f, "{finding}")?;
        }
        Ok(())
    }
}

/// How bad a finding is, and its text.
pub(super) type Assessment = (Severity, String);

/// The assessment of a check that was inconclusive.
pub(super) fn unknown(why: impl fmt::Display) -> Assessment {
    (Severity::Note, format!("unknown: {why}"))
}
