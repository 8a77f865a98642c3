//! `INFO`, with the few fields that leasehold reads.

use super::{Arguments, Outcome};
use crate::database::{Database, History};
use crate::reply::Reply;

/// Returns the sections that were asked for, or all of them if the arguments name none.
pub(super) fn info(database: &mut Database, wanted: Arguments<'_>) -> Outcome {
    let History { run, started_us, promotions, former_id, followed, evictions, attached, replicas } =
        database.history;
    let uptime = (database.store.now_us() - started_us).max(0) / 1_000_000;
    let id = followed.filter(|_| database.is_read_only).unwrap_or(promotions);
    let link = if followed.is_some() { "master_link_status:up\r\n" } else { "" };
    let role = if database.is_read_only { "slave" } else { "master" };
    let replicas = replicas.max(database.links.len());
    let line = |(number, link)| format!("slave{number}:{link}\r\n");
    let live = |number| format!("ip=replica-{number},port=6379,state=online,offset=1,lag=0");
    let link_of =
        |number: usize| database.links.get(number).cloned().unwrap_or_else(|| live(number));
    let count = if database.links.is_empty() { replicas } else { database.links.len() };
    let links: String = (0..count).map(|number| line((number, link_of(number)))).collect();
    let evicting = |(used, limit)| {
        format!("used_memory:{used}\r\nmaxmemory:{limit}\r\nmaxmemory_policy:volatile-lru")
    };
    let (calls, us, sign_us) = database.script_usage;
    // As if each script ran both commands once.
    let usage = |(command, us)| format!("cmdstat_{command}:calls={calls},usec={us}");
    let sections = [
        (
            "Commandstats",
            [("evalsha", us), ("time", 0), ("exists", sign_us)].map(usage).join("\r\n"),
        ),
        (
            "Server",
            format!(
                "redis_version:7.0.15\r\nredis_mode:standalone\r\nrun_id:{run:040x}\r\nuptime_in_seconds:{uptime}"
            ),
        ),
        (
            "Memory",
            database.memory.map_or("maxmemory:0\r\nmaxmemory_policy:noeviction".into(), evicting),
        ),
        ("Persistence", "aof_enabled:1".into()),
        ("Stats", format!("sync_full:{attached}\r\nsync_partial_ok:0\r\nevicted_keys:{evictions}")),
        (
            "Replication",
            format!(
                "role:{role}\r\n{link}connected_slaves:{replicas}\r\n{links}master_replid:{id:040x}\r\n\
                 master_replid2:{former_id:040x}"
            ),
        ),
    ];
    let is_named = |name: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = !sections.iter().any(|(name, _)| is_named(name));
    let shown = sections.iter().filter(|(name, _)| wants_all || is_named(name));
    let shown: Vec<_> = shown.map(|(name, fields)| format!("# {name}\r\n{fields}\r\n")).collect();
    Ok(Reply::bulk(shown.concat()))
}
