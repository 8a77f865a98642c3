//! The preflight: whether a server is fit for locks.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use leasehold_lua::trial::trials;
use leasehold_lua::wire::Push;
use leasehold_lua::{Keys, ObjectName, Reply};

use crate::backend::Address;
use crate::clock::{random, wall};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::Core;

use Severity::{Good, Note, Problem, Warning};

/// The subject of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Subject {
    /// Server and version.
    Server,
    /// Master or replica.
    Role,
    /// The eviction policy at `maxmemory`.
    Eviction,
    /// The data that a restart loses.
    Persistence,
    /// The data that a failover loses.
    Replicas,
    /// The rights of the user.
    Rights,
    /// The server's clock.
    Clock,
    /// Whether messages reach the session.
    Messages,
}

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Severity {
    /// As it should be.
    Good,
    /// Worth knowing.
    Note,
    /// Locks work, and can break.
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
        self.findings.iter().try_for_each(|finding| writeln!(f, "{finding}"))
    }
}

/// How bad a finding is, and its text.
type Verdict = (Severity, String);

/// Checks every master of a cluster, and names it in its findings.
pub(super) async fn run(core: &Core) -> Result<Preflight, BackendError> {
    let masters = core.background.masters().await.map_err(|failure| failure.error)?;
    let mut findings = Vec::new();
    for master in &masters {
        let found = match check(core, master).await {
            Err(error) if masters.len() > 1 && error.is_transient() => {
                vec![(Subject::Server, (Problem, format!("its locks do not work now: {error}")))]
            }
            found => found?,
        };
        for (subject, (severity, text)) in found {
            let text = if masters.len() > 1 { format!("{master}: {text}") } else { text };
            findings.push(Finding { subject, severity, text });
        }
    }
    findings.sort_by_key(|finding| finding.subject as u8);
    Ok(Preflight { findings })
}

async fn check(core: &Core, server: &Address) -> Result<Vec<(Subject, Verdict)>, BackendError> {
    let mut found = match info(core, server).await? {
        Some(info) => vec![
            (Subject::Server, version(&info)),
            (Subject::Role, role(&info)),
            (Subject::Eviction, eviction(&info)),
            (Subject::Persistence, persistence(&info)),
            (Subject::Replicas, replicas(&info)),
        ],
        None => {
            let text = "the user may not call INFO, so version, role, eviction, persistence and replicas are unknown";
            vec![(Subject::Server, (Note, text.to_owned()))]
        }
    };
    let rights = rights(core, server).await?;
    found.extend(rights.into_iter().map(|verdict| (Subject::Rights, verdict)));
    found.push((Subject::Clock, clock(core, server).await?));
    found.push((Subject::Messages, messages(core, server).await?));
    Ok(found)
}

type Info = HashMap<String, String>;

async fn info(core: &Core, server: &Address) -> Result<Option<Info>, BackendError> {
    let text = match core.background.command(server, &[b"INFO"]).await {
        Ok(Reply::Bytes(text)) => text,
        Ok(Reply::Nil | Reply::Int(_) | Reply::List(_)) => return Ok(None),
        Err(failure) if failure.error.kind() == BackendErrorKind::NoPermission => return Ok(None),
        Err(failure) => return Err(failure.error),
    };
    let text = String::from_utf8_lossy(&text);
    let pairs = text.lines().filter_map(|line| line.trim_end().split_once(':'));
    Ok(Some(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()))
}

fn is(info: &Info, key: &str, value: &str) -> bool {
    info.get(key).is_some_and(|found| found == value)
}

fn version(info: &Info) -> Verdict {
    let (name, version) = match (info.get("valkey_version"), info.get("redis_version")) {
        (Some(version), _) => ("valkey", version.as_str()),
        (None, Some(version)) => ("redis", version.as_str()),
        (None, None) => ("an unknown server", ""),
    };
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < (6, 2) {
        return (Problem, format!("{name} {version} is too old: locks need 6.2 or newer"));
    }
    (Good, format!("{name} {version}"))
}

fn role(info: &Info) -> Verdict {
    if is(info, "role", "master") {
        return (Good, "a master".into());
    }
    (Problem, "a replica, which refuses every acquire and release".into())
}

fn eviction(info: &Info) -> Verdict {
    let policy = info.get("maxmemory_policy").map_or("an unknown policy", String::as_str);
    if is(info, "maxmemory", "0") {
        (Good, "no maxmemory, so nothing is evicted".into())
    } else if policy == "noeviction" {
        (Good, "noeviction: at maxmemory, acquires fail while renewals and releases work".into())
    } else {
        let text = "at maxmemory, redis may evict a held lock, and somebody else can acquire it";
        (Warning, format!("{policy}: {text}"))
    }
}

fn persistence(info: &Info) -> Verdict {
    if is(info, "aof_enabled", "1") {
        let text = "append-only file: a crash forgets only what was not yet written (one second by default)";
        return (Good, text.into());
    }
    let text = "no append-only file: a restart forgets locks, and until the old leases end two may hold the same one";
    (Note, text.into())
}

fn replicas(info: &Info) -> Verdict {
    let count = info.get("connected_slaves").map_or("0", String::as_str);
    if count == "0" {
        return (Good, "no replicas, so no failover can forget a lock".into());
    }
    let limited = info.contains_key("min_slaves_good_slaves");
    let setting = if limited { "is set, which shortens that time" } else { "is not set" };
    let text = "a failover forgets the newest locks, and two may hold the same one for a while";
    (Note, format!("{count} replicas: {text}; min-replicas-to-write {setting}"))
}

/// Runs every script once, on locks with random names, so that a missing right shows before the first job needs it.
async fn rights(core: &Core, server: &Address) -> Result<Vec<Verdict>, BackendError> {
    let mut missing = Vec::new();
    for trial in trials() {
        let severity = if trial.is_essential { Problem } else { Warning };
        let keys = keys_at(core, server, trial.kind);
        let names = [random(), random()].map(|number| format!("{number:016x}"));
        let names = [&*names[0], &*names[1]];
        for attempt in trial.attempts(&keys, names, &core.identity.inbox, core.terms()) {
            match core.background.call(&attempt.call, core.settings.timeouts.response).await {
                Ok(_) => {}
                Err(failure) if failure.error.kind() == BackendErrorKind::Unreachable => {
                    return Err(failure.error);
                }
                Err(failure) => {
                    missing.push((severity, format!("{} fails: {}", attempt.what, failure.error)));
                }
            }
        }
        // The limit and the token would stay for a while. If the user may not delete them, they do.
        drop(core.background.command(server, &[b"DEL", &keys.holds, &keys.token]).await);
        if trial.is_essential && !missing.is_empty() {
            break;
        }
    }
    if missing.is_empty() {
        missing.push((Good, "every script runs".into()));
    }
    Ok(missing)
}

/// The keys of a random name at this server. In a cluster of hundreds of masters, it is found within a few thousand
/// names.
fn keys_at(core: &Core, server: &Address, kind: &str) -> Keys {
    let prefix = &core.settings.prefix;
    let mut tries = 0;
    loop {
        let name = format!("preflight-{:016x}", random());
        let keys = Keys::new(ObjectName { prefix, kind, group: None, name: name.as_bytes() });
        tries += 1;
        if tries > 10_000 || core.topology.master_of(&keys.holds) == *server {
            return keys;
        }
    }
}

async fn clock(core: &Core, server: &Address) -> Result<Verdict, BackendError> {
    let before = wall();
    let reply = match core.background.command(server, &[b"TIME"]).await {
        Ok(reply) => reply,
        Err(failure) if failure.error.kind() == BackendErrorKind::NoPermission => {
            return Ok((Problem, "the user may not call TIME, so no script can run".into()));
        }
        Err(failure) => return Err(failure.error),
    };
    let ours = before + wall().saturating_sub(before) / 2;
    let apart = time(&reply).abs_diff(ours);
    let severity = if apart > Duration::from_secs(5) { Note } else { Good };
    Ok((severity, format!("{apart:?} from the local clock; locks use only the server's")))
}

/// Reads the reply to `TIME`: seconds and microseconds.
fn time(reply: &Reply) -> Duration {
    let Reply::List(parts) = reply else { return Duration::ZERO };
    let number = |at: usize| match parts.get(at) {
        Some(Reply::Bytes(text)) => String::from_utf8_lossy(text).parse().unwrap_or(0),
        _ => 0,
    };
    Duration::from_secs(number(0)) + Duration::from_micros(number(1))
}

async fn messages(core: &Core, server: &Address) -> Result<Verdict, BackendError> {
    let proof = Push::proof("preflight");
    match core.background.publish(server, &core.identity.inbox, &proof).await {
        Ok(0) => {
            let text = "the session receives no messages just now, so waiters get locks up to a second late";
            Ok((Warning, text.into()))
        }
        Ok(_) => subscribers(core, server).await,
        Err(failure) if failure.error.kind() == BackendErrorKind::NoPermission => {
            let text = "waiters get locks up to a second late, because no message can be sent";
            Ok((Warning, format!("{text}: {}", failure.error)))
        }
        Err(failure) => Err(failure.error),
    }
}

/// Scripts recognise a crashed waiter by its missing subscription. They ignore a refusal, so no trial shows it.
async fn subscribers(core: &Core, server: &Address) -> Result<Verdict, BackendError> {
    match core.background.command(server, &[b"PUBSUB", b"NUMSUB", &core.identity.inbox]).await {
        Ok(_) => Ok((Good, "the session receives messages".into())),
        Err(failure) if failure.transient => Err(failure.error),
        Err(failure) => {
            let text =
                "a crashed waiter delays the queue by grant_lease, because PUBSUB NUMSUB fails";
            Ok((Warning, format!("{text}: {}", failure.error)))
        }
    }
}
