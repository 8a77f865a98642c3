//! The preflight's checks of a server's configuration and clock, based on `INFO`, `WAIT`, `TIME` and the slot map.
//!
//! Hosted servers omit many fields of `INFO`. A check whose field is missing reports "unknown".

use std::time::Duration;

use super::examined::{Examined, refusal};
use super::findings::Severity::{Good, Note, Problem, Warning};
use super::findings::{Assessment, Subject, unknown};
use crate::backend::{self, CLUSTER_SLOTS, has_unnamed_node, read_time};
use crate::clock::wall;
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::Core;

/// The reply to `INFO`.
pub(super) struct Info {
    fields: backend::Info,
    /// The explanation for a missing field: either `INFO` failed, or its reply omits the field.
    why_missing: String,
    is_forbidden: bool,
}

impl Info {
    pub(super) async fn of(examined: Examined<'_>) -> Result<Self, BackendError> {
        let mut fields = backend::Info::default();
        let mut why_missing = "INFO does not say".to_owned();
        let reply = examined.command(&[b"INFO"]).await;
        let is_forbidden =
            reply.as_ref().is_err_and(|it| it.kind() == BackendErrorKind::NoPermission);
        match reply {
            Ok(reply) => fields = backend::Info::read(&reply),
            Err(error) => why_missing = format!("INFO fails: {}", refusal(error)?),
        }
        Ok(Self { fields, why_missing, is_forbidden })
    }

    pub(super) fn missing_permission(&self) -> Option<Assessment> {
        let text = "the user may not call INFO, so sessions can't check that the server keeps locks and jobs; allow it +info";
        self.is_forbidden.then(|| (Warning, text.into()))
    }

    pub(super) fn assessments(&self, core: &Core) -> Vec<(Subject, Assessment)> {
        let assessments = [
            (Subject::Server, self.version()),
            (Subject::Role, self.role()),
            (Subject::Eviction, self.eviction(core)),
            (Subject::Persistence, self.persistence()),
            (Subject::Replicas, self.replicas()),
        ];
        assessments
            .map(|(subject, it)| (subject, it.unwrap_or_else(|| unknown(&self.why_missing))))
            .into()
    }

    pub(super) fn number(&self, field: &str) -> Option<u64> {
        self.fields.number(field)
    }

    fn get(&self, field: &str) -> Option<&str> {
        self.fields.get(field)
    }

    /// Reports the version without judging it, because it proves nothing: Kvrocks calls itself Redis 4.0. The checks in
    /// `trials.rs` show whether the server works.
    fn version(&self) -> Option<Assessment> {
        let named =
            |name| Some((Good, format!("{name} {}", self.get(&format!("{name}_version"))?)));
        ["valkey", "kvrocks", "dragonfly", "redis"].into_iter().find_map(named)
    }

    fn role(&self) -> Option<Assessment> {
        Some(match self.fields.is_replica()? {
            false => (Good, "a master".into()),
            true => (Problem, "a replica, which refuses every acquire and release".into()),
        })
    }

    fn eviction(&self, core: &Core) -> Option<Assessment> {
        let Some(eviction) = self.fields.eviction() else {
            let text = match self.number("maxmemory") {
                Some(0) => "no maxmemory, so nothing is evicted",
                _ => {
                    "noeviction: at maxmemory, acquires and pushes fail while renewals and releases work"
                }
            };
            return self.fields.shows_eviction().then(|| (Good, text.into()));
        };
        let (severity, effect) = match eviction.is_full() {
            _ if core.settings.accepts_data_loss => (Warning, "somebody else can then acquire it"),
            _ if core.has_quarantine() => (Warning, "each eviction begins a quarantine"),
            true => (Problem, "it is full, so acquires and pushes are refused"),
            false => (Warning, "acquires and pushes are refused when it is 95% full"),
        };
        let jobs = match eviction.takes_jobs() {
            true => "; it may also evict jobs, so every push needs accept_data_loss",
            false => "",
        };
        let text = format!("at maxmemory, redis may evict a held lock; {effect}{jobs}");
        Some((severity, format!("{}: {text}; set maxmemory-policy to noeviction", eviction.policy)))
    }

    fn persistence(&self) -> Option<Assessment> {
        if self.fields.has_log()? {
            let text = "append-only file: a crash forgets only the locks and jobs that were not yet written (one second by default)";
            return Some((Good, text.into()));
        }
        let text = "no append-only file: locks work, but a restart loses every queued job, so a push needs wait_replicas or \
                    accept_data_loss; for job queues, run CONFIG SET appendonly yes, and from then on start it with \
                    --appendonly yes";
        Some((Warning, text.into()))
    }

    fn replicas(&self) -> Option<Assessment> {
        let count = self.fields.replica_silences().len();
        let (severity, others) =
            match (self.fields.connected_replicas()? as usize).saturating_sub(count) {
                0 => (Good, String::new()),
                syncing => (Note, format!(" ({syncing} still syncing)")),
            };
        if count == 0 {
            let text = "a job queue with wait_replicas would stand still";
            return Some((
                severity,
                format!(
                    "the server reports no replicas that it could fail over to{others}; {text}"
                ),
            ));
        }
        let limited = self.get("min_slaves_good_slaves").is_some();
        let setting = if limited { "is set, which shortens that time" } else { "is not set" };
        let text = "job queues wait for one by default; without a quarantine, a holder that is cut off during a failover may share its lock with another for a while";
        Some((Note, format!("{count} replicas{others}: {text}; min-replicas-to-write {setting}")))
    }
}

/// Reports a server that refuses the session's greeting, so that it has no grace.
pub(super) async fn grace(Examined { core, server }: Examined<'_>) -> Option<Assessment> {
    let health = core.topology.health(server);
    health.incarnation.why_no_grace()?;
    drop(core.background.greet(server, core.settings.timeouts.response).await); // The cause may be gone.
    let why = health.incarnation.why_no_grace()?;
    Some((
        Warning,
        format!("no grace, so a restart or a failover can give a lock a second holder: {why}"),
    ))
}

/// Reports a server or a user that lacks `WAIT`. The check waits for zero replicas, so it returns at once.
pub(super) async fn wait(examined: Examined<'_>) -> Result<Option<Assessment>, BackendError> {
    use BackendErrorKind::{NoPermission, Server, Unsupported};
    let Err(error) = examined.command(&[b"WAIT", b"0", b"1"]).await else { return Ok(None) };
    let error = refusal(error)?;
    // Kvrocks has the command, but refuses these numbers.
    let works = if error.kind() == Server { "may not work" } else { "does not work" };
    let is_missing = matches!(error.kind(), Unsupported | Server | NoPermission);
    let severity = if error.kind() == NoPermission { Warning } else { Note };
    Ok(is_missing
        .then(|| (severity, format!("wait_replicas {works}, because WAIT fails: {error}"))))
}

/// Reports a cluster that redirects calls to the host `?`, which no client can follow.
pub(super) async fn endpoints(examined: Examined<'_>) -> Option<Assessment> {
    if !examined.core.topology.is_cluster() {
        return None;
    }
    let map = examined.command(&CLUSTER_SLOTS).await.ok()?;
    let cause = "a node has no host name, so holds can be lost while their slot moves there";
    let remedy =
        "set cluster-announce-hostname on every node, or cluster-preferred-endpoint-type ip";
    has_unnamed_node(&map).then(|| (Warning, format!("{cause}; {remedy}")))
}

/// Compares the server's clock with the local wall clock at the midpoint of the round trip.
pub(super) async fn clock(examined: Examined<'_>) -> Result<Assessment, BackendError> {
    let before = wall();
    let reply = match examined.command(&[b"TIME"]).await {
        Ok(reply) => reply,
        Err(error) if error.kind() == BackendErrorKind::NoPermission => {
            return Ok((Problem, "the user may not call TIME, so no script can run".into()));
        }
        // A proxy may refuse `TIME` from a client although scripts can call it.
        Err(error) => return Ok(unknown(format_args!("TIME fails: {}", refusal(error)?))),
    };
    let ours = before + wall().saturating_sub(before) / 2;
    let Some(theirs) = read_time(&reply) else { return Ok(unknown("TIME returns no time")) };
    let apart = theirs.abs_diff(ours);
    let severity = if apart > Duration::from_secs(5) { Note } else { Good };
    Ok((severity, format!("{apart:?} from the local clock; locks use only the server's")))
}
