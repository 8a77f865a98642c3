//! The preflight: diagnoses whether a server is fit for locks, for `Session::preflight` and `leasehold doctor`.
//!
//! A server can accept connections and still break locks later: it may evict keys, deny a rarely used command, or sit
//! behind a proxy that leads to several masters. The preflight therefore examines each master in two ways:
//!
//! * `settings`, `memory` and `quarantine` assess what the server reports about itself.
//! * `trials` and `same_data` run the real scripts on throwaway locks with random names.
//!
//! A refused command becomes a finding. A failure to connect or to log in aborts the preflight, except that a transient
//! failure of one of several masters is a finding too. The user's locks are never touched.

mod examined;
mod findings;
mod memory;
mod quarantine;
mod same_data;
mod settings;
mod trials;

use examined::Examined;
use findings::Assessment;
pub use findings::{Finding, Preflight, Severity, Subject};

use crate::backend::Address;
use crate::error::BackendError;
use crate::escaped::Escaped;
use crate::handle::Core;
use crate::prefix::prefix_flaw;

/// Checks every master. Starts over once if there is a problem and a cluster has lost a master meanwhile: a node that has
/// given its last slot away may be a replica by now, or shut down.
pub(super) async fn run(core: &Core) -> Result<Preflight, BackendError> {
    core.check_open().await.map_err(|failure| failure.error)?;
    let masters = core.background.masters().await.map_err(|failure| failure.error)?;
    let report = check_all(core, &masters).await?;
    if report.worst() == Severity::Problem
        && masters.len() > 1
        && let Ok(current) = core.background.masters().await
        && masters.iter().any(|master| !current.contains(master))
        && let Ok(repeated) = check_all(core, &current).await
    {
        return Ok(repeated);
    }
    Ok(report)
}

/// If there are several masters, a finding about one of them begins with its address.
async fn check_all(core: &Core, masters: &[Address]) -> Result<Preflight, BackendError> {
    let mut findings = Vec::from_iter(coverage(core).into_iter().chain(prefix(core)));
    for master in masters {
        let found = match Box::pin(check(Examined { core, server: master })).await {
            Err(error) if masters.len() > 1 && error.is_transient() => {
                let text = format!("its locks do not work now: {error}");
                vec![(Subject::Server, (Severity::Problem, text))]
            }
            found => found?,
        };
        for (subject, (severity, text)) in found {
            let text = if masters.len() > 1 { format!("{master}: {text}") } else { text };
            findings.push(Finding { subject, severity, text: Escaped(&text).to_string() });
        }
    }
    findings.sort_by_key(|finding| finding.subject as u8);
    Ok(Preflight { findings })
}

/// Reports slots without a master, which no trial reaches. This is only a warning: with `cluster-require-full-coverage no`
/// the other slots work, and a node that has just joined may not know all masters yet.
fn coverage(core: &Core) -> Option<Finding> {
    let count = core.topology.unassigned_slots();
    (core.topology.is_cluster() && count > 0).then(|| Finding {
        subject: Subject::Server,
        severity: Severity::Warning,
        text: format!(
            "no master serves {count} of the slots, so their locks and job queues do not work"
        ),
    })
}

fn prefix(core: &Core) -> Option<Finding> {
    let text = format!(
        "the prefix {}, perhaps from an env file; it is used as it is, so a process with the plain prefix can hold the \
         same lock",
        prefix_flaw(&core.settings.prefix)?
    );
    Some(Finding { subject: Subject::Server, severity: Severity::Warning, text })
}

/// Runs all checks on one master.
async fn check(examined: Examined<'_>) -> Result<Vec<(Subject, Assessment)>, BackendError> {
    let info = settings::Info::of(examined).await?;
    let mut found = info.assessments(examined.core);
    found.extend(settings::grace(examined).await.map(|it| (Subject::Persistence, it)));
    found.extend(info.missing_permission().map(|it| (Subject::Rights, it)));
    found.extend(settings::wait(examined).await?.map(|assessment| (Subject::Replicas, assessment)));
    let permissions = trials::permissions(examined).await?;
    found.extend(permissions.into_iter().map(|assessment| (Subject::Rights, assessment)));
    found.push((Subject::Clock, settings::clock(examined).await?));
    found.push((Subject::Messages, trials::hand_over(examined).await?));
    found.push((Subject::Renewals, trials::renewals(examined).await?));
    found.extend(settings::endpoints(examined).await.map(|it| (Subject::Renewals, it)));
    found.push((Subject::Memory, memory::tokens(examined, &info).await?));
    found.extend(quarantine::assess(examined.core).await?.map(|it| (Subject::Quarantine, it)));
    found.extend(Box::pin(same_data::assess(examined)).await.map(|it| (Subject::Role, it)));
    Ok(found)
}
