//! `inspect` and `queue`: print the holders and waiters of the locks with a given name.

use clap::Args;
use leasehold::{Name, Session};

use crate::connect::Connection;
use crate::failure::Failure;
use crate::inventory::{complete, named};
use crate::kind::Kind;
use crate::messages::{CHECK_THE_NAME, say};
use crate::pattern::FullName;
use crate::report::{Lock, Locks, Output, SUMMARY, table};
use crate::spelling::{quoted, unescaped};

/// The group of a pasted name is sought before this many of its slashes.
const MAX_SLASHES: usize = 8;

#[derive(Args)]
pub(crate) struct Show {
    #[command(flatten)]
    lock: Named,
    /// Show all holders and waiters, not only the first 128
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: Output,
}

/// The lock to show or release.
#[derive(Args)]
pub(crate) struct Named {
    #[command(flatten)]
    pub(crate) name: FullName,
    /// Only a lock of this kind
    #[arg(long)]
    pub(crate) kind: Option<Kind>,
}

pub(crate) async fn inspect(connection: &Connection, it: Show) -> Result<u8, Failure> {
    let found = find(connection, &it).await?;
    if found.locks.is_empty() {
        say(format!("nobody holds or waits for \"{}\"", it.lock.name.read()?));
    }
    it.output.print(found, |found| found.locks.iter().map(details).collect::<Vec<_>>().join("\n\n"))
}

pub(crate) async fn queue(connection: &Connection, it: Show) -> Result<u8, Failure> {
    let found = find(connection, &it).await?;
    if found.locks.iter().all(|lock| lock.waiting == 0) {
        say(format!("nobody waits for \"{}\"", it.lock.name.read()?));
    }
    it.output.print(found, |found| {
        let queues = found.locks.iter().map(waiters).filter(|queue| !queue.is_empty());
        queues.collect::<Vec<_>>().join("\n\n")
    })
}

async fn find(connection: &Connection, it: &Show) -> Result<Locks, Failure> {
    let name = it.lock.name.read()?;
    let session = connection.open_to_read().await?;
    let mut locks = named(&session, it.lock.kind, &name).await?;
    if locks.is_empty() {
        suggest_name(&session, &name).await;
    }
    if it.all {
        for lock in &mut locks {
            complete(&session, &name, lock).await?;
        }
    }
    Ok(Locks { locks })
}

/// Warns after a change of a semaphore whose name may be wrong. `before` is what was stored for it.
pub(crate) async fn warn_if_unused(
    session: &Session,
    name: &Name,
    before: Option<&Lock>,
    change: &str,
) {
    let doubt = match before.filter(|it| it.limit.is_some()) {
        Some(it) if !it.holders.is_empty() || it.waiting > 0 => return,
        // An earlier command with the same mistake may have stored the limit.
        Some(_) => "nobody holds or waits for it at the moment; if that is unexpected,",
        None => "no semaphore of that name was in use;",
    };
    say(format!("\"{name}\" {change}, but {doubt} {CHECK_THE_NAME}"));
    suggest_name(session, name).await;
}

/// Says what to type if a name that is not in use was pasted: tables escape it, and print its group before a slash.
pub(crate) async fn suggest_name(session: &Session, given: &Name) {
    let name = String::from_utf8_lossy(given.as_bytes());
    let group = given.group().map(String::from_utf8_lossy);
    if name.contains(char::REPLACEMENT_CHARACTER) {
        return say("tables hide the bytes of a name that are not UTF-8, so it cannot be pasted");
    }
    let mut readings = vec![(group.as_deref(), &*name)];
    if group.is_none() {
        let slashes = name.match_indices('/').take(MAX_SLASHES);
        readings.extend(slashes.map(|(at, _)| (Some(&name[..at]), &name[at + 1..])));
    }
    for (group, name) in readings {
        let groups = group.map_or(vec![None], |group| spellings(group).map(Some).collect());
        for group in &groups {
            for name in spellings(name) {
                suggest_if_in_use(session, given, group.as_deref(), &name).await;
            }
        }
    }
}

fn spellings(text: &str) -> impl Iterator<Item = String> {
    [text.to_owned()].into_iter().chain(unescaped(text))
}

async fn suggest_if_in_use(session: &Session, given: &Name, group: Option<&str>, name: &str) {
    let other = group.map_or_else(|| Name::new(name), |group| Name::in_group(group, name));
    if other == *given || !named(session, None, &other).await.is_ok_and(|locks| !locks.is_empty()) {
        return;
    }
    let name = quoted(name);
    say(match group.map(quoted) {
        Some(group) => {
            format!("a lock in a group has a name like that; type --group={group} -- {name}")
        }
        None => format!("a lock has a name like that; type -- {name}"),
    });
}

fn details(lock: &Lock) -> String {
    let first = table(SUMMARY, [lock.summary()]);
    let header = ["HOLDER", "TRACE", "HELD FOR", "LEASE", "PERMITS"];
    let holders = table(header, lock.holders.iter().map(|holder| holder.row(lock.kind)));
    let parts = [first, holders + &omission(lock.holders_omitted), waiters(lock)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n")
}

fn waiters(lock: &Lock) -> String {
    let header = ["AHEAD", "WAITER", "TRACE", "WAITING FOR", "WANTS", ""];
    table(header, lock.waiters.iter().map(|waiter| waiter.row(lock.kind)))
        + &omission(lock.waiters_omitted)
}

/// The last line of a shortened table.
fn omission(omitted: u64) -> String {
    if omitted == 0 { String::new() } else { format!("\nand {omitted} more (--all shows them)") }
}
