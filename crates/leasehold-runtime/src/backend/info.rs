//! The reply to `INFO`, and what its fields mean for locks and jobs.
//!
//! The session's rules, the preflight and repairs all ask here, so they can't disagree. Hosted servers omit many fields, so
//! every answer may be unknown.

use std::time::Duration;

use leasehold_lua::Reply;

use super::failure::Failure;

/// Sent before some calls, and again after their `WAIT`. [`check_same_history`] compares the replies.
pub(crate) const REPLICATION: [&[u8]; 2] = [b"INFO", b"replication"];

/// A server that can evict counts as full from here on.
const FULL_PERCENT: u64 = 95;

/// The memory that no eviction frees. `used_memory_overhead` would also count the table entries of keys.
const NOT_EVICTABLE: [&str; 4] =
    ["used_memory_startup", "used_memory_scripts", "mem_clients_normal", "mem_cluster_links"];

/// What a server says about itself. The default has no fields.
#[derive(Debug, Default)]
pub(crate) struct Info {
    text: Vec<u8>,
    /// Where each line begins. A reply has some 200 lines, and is searched for many fields.
    starts: Vec<usize>,
}

/// What a server does at its `maxmemory`, if it can evict.
#[derive(Debug, Clone)]
pub(crate) struct Eviction {
    pub(crate) policy: String,
    /// The bytes that count towards the limit, and the limit.
    memory: Option<(u64, u64)>,
}

impl Eviction {
    /// A `volatile-…` policy evicts only keys that expire. Those of locks do, and those of jobs don't.
    pub(crate) fn takes_jobs(&self) -> bool {
        !self.policy.starts_with("volatile")
    }

    pub(crate) fn is_full(&self) -> bool {
        self.memory.is_some_and(|(used, limit)| used >= limit / 100 * FULL_PERCENT)
    }

    /// The shortest time in which the server can reach its limit, at a byte per nanosecond.
    pub(crate) fn time_to_fill(&self) -> Option<Duration> {
        self.memory.map(|(used, limit)| Duration::from_nanos(limit.saturating_sub(used)))
    }
}

/// Reads the reply to `TIME`: seconds and microseconds.
pub(crate) fn read_time(reply: &Reply) -> Option<Duration> {
    let Reply::List(parts) = reply else { return None };
    let number = |at: usize| match parts.get(at)? {
        Reply::Bytes(text) => String::from_utf8_lossy(text).parse().ok(),
        Reply::Nil | Reply::Int(_) | Reply::List(_) => None,
    };
    Duration::from_secs(number(0)?).checked_add(Duration::from_micros(number(1)?))
}

impl Info {
    pub(crate) fn read(reply: &Reply) -> Self {
        let Reply::Bytes(text) = reply else { return Self::default() };
        let starts = [0].into_iter().chain(memchr::memchr_iter(b'\n', text).map(|at| at + 1));
        Self { text: text.clone(), starts: starts.collect() }
    }

    pub(crate) fn get(&self, field: &str) -> Option<&str> {
        // Comparing one byte rules out most lines.
        let may_match = |start: &&usize| self.text.get(**start + field.len()) == Some(&b':');
        let after_name =
            |start: &usize| self.text[*start..].strip_prefix(field.as_bytes())?.get(1..);
        let rest = self.starts.iter().filter(may_match).find_map(after_name)?;
        let value = rest.split(|byte| matches!(byte, b'\r' | b'\n')).next()?;
        str::from_utf8(value).ok().filter(|value| !value.is_empty())
    }

    pub(crate) fn number(&self, field: &str) -> Option<u64> {
        self.get(field)?.parse().ok()
    }

    /// From the section `commandstats`: how often a command has run, and for how many microseconds.
    pub(crate) fn usage(&self, command: &str) -> Option<[u64; 2]> {
        let line = self.get(&format!("cmdstat_{command}"))?;
        let field = |name| line.split(',').find_map(|it| it.strip_prefix(name)?.parse().ok());
        Some([field("calls=")?, field("usec=")?])
    }

    /// From the section `cpu`: the CPU time of the server's process.
    pub(crate) fn cpu_time(&self) -> Option<Duration> {
        let read = |field| Duration::try_from_secs_f64(self.get(field)?.parse().ok()?).ok();
        read("used_cpu_user")?.checked_add(read("used_cpu_sys")?)
    }

    pub(crate) fn is_replica(&self) -> Option<bool> {
        self.get("role").map(|role| role != "master")
    }

    /// Changes with a restart and with a promotion.
    pub(crate) fn history(&self) -> Option<&str> {
        self.get("master_replid")
    }

    /// Whether it is known if the server [can evict](Self::eviction).
    pub(crate) fn shows_eviction(&self) -> bool {
        self.number("maxmemory") == Some(0) || self.get("maxmemory_policy").is_some()
    }

    /// `None` unless the server is known to evict keys at a limit.
    pub(crate) fn eviction(&self) -> Option<Eviction> {
        let limit = self.number("maxmemory");
        let policy = self.get("maxmemory_policy")?;
        let exempt = self.number("mem_not_counted_for_evict").unwrap_or(0);
        let memory = self.number("used_memory").map(|used| used.saturating_sub(exempt)).zip(limit);
        (limit != Some(0) && policy != "noeviction")
            .then(|| Eviction { policy: policy.into(), memory })
    }

    /// How many bytes of data fit into the server, if it can evict jobs.
    pub(crate) fn capacity_for_jobs(&self) -> Option<u64> {
        self.eviction().filter(Eviction::takes_jobs)?;
        let overhead: u64 = NOT_EVICTABLE.into_iter().filter_map(|it| self.number(it)).sum();
        // Writes and evictions make the replication backlog grow, so its full size counts.
        let is_active = self.number("repl_backlog_active") == Some(1);
        let backlog = self.number("repl_backlog_size").filter(|_| is_active);
        let backlog = backlog.or(self.number("mem_replication_backlog")).unwrap_or(0);
        Some(self.number("maxmemory")?.saturating_sub(overhead + backlog))
    }

    /// Whether writes survive a restart. Dragonfly has only snapshots, and MemoryDB has a log of its own.
    pub(crate) fn has_log(&self) -> Option<bool> {
        if self.get("dragonfly_version").is_some() {
            return Some(false);
        }
        (self.get("os") == Some("Amazon MemoryDB"))
            .then_some(true)
            .or(self.number("aof_enabled").map(|is_enabled| is_enabled == 1))
    }

    /// How many replicas are connected, whether or not they have the master's data yet.
    pub(crate) fn connected_replicas(&self) -> Option<u32> {
        self.get("connected_slaves")?.parse().ok()
    }

    /// For each replica that can confirm a write, how long it has been silent. A backup, a replica that is still loading and
    /// the placeholder of a hosted service have acknowledged nothing.
    pub(crate) fn replica_silences(&self) -> Vec<Duration> {
        let silence = |link: &str| {
            let part = |name| link.split(',').find_map(|part| part.strip_prefix(name));
            let seconds = part("lag=").and_then(|lag| lag.parse().ok()).unwrap_or(0);
            (part("state=") == Some("online") && part("offset=") != Some("0"))
                .then(|| Duration::from_secs(seconds))
        };
        (0..).map_while(|number| self.get(&format!("slave{number}"))).filter_map(silence).collect()
    }
}

/// Fails if the server's replication ID has changed between two replies to [`REPLICATION`] (I28).
///
/// `WAIT` compares only offsets. So it can confirm a write that the server has lost as a replica, before it was promoted
/// again. A server that hides its ID passes.
pub(crate) fn check_same_history(replies: [Result<Reply, Failure>; 2]) -> Result<(), Failure> {
    let [before, after] = replies.map(|reply| reply.as_ref().map(Info::read).unwrap_or_default());
    if before.history() == after.history() {
        return Ok(());
    }
    Err(Failure::no_master("the master was replaced before its replicas answered"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(fields: &str) -> Info {
        Info::read(&Reply::Bytes(fields.replace('|', "\r\n").into()))
    }

    #[test]
    fn only_a_policy_with_a_limit_evicts() {
        for (fields, is_shown, evicts) in [
            ("maxmemory:0|maxmemory_policy:allkeys-lru", true, false),
            ("maxmemory:9|maxmemory_policy:noeviction", true, false),
            ("maxmemory:9|maxmemory_policy:volatile-lru", true, true),
            ("maxmemory_policy:volatile-lru", true, true),
            ("maxmemory:9|maxmemory_policy:", false, false),
            ("", false, false),
        ] {
            let info = info(fields);
            assert_eq!((info.shows_eviction(), info.eviction().is_some()), (is_shown, evicts));
        }
    }

    #[test]
    fn buffers_of_replicas_do_not_fill_a_server() {
        let is_full = |used, exempt| {
            let memory = format!("used_memory:{used}|mem_not_counted_for_evict:{exempt}");
            let fields = format!("maxmemory:1000|maxmemory_policy:allkeys-lru|{memory}");
            info(&fields).eviction().unwrap().is_full()
        };
        assert_eq!([is_full(949, 0), is_full(950, 0), is_full(1200, 300)], [false, true, false]);
    }

    #[test]
    fn log_is_read_for_each_product() {
        assert_eq!(info("aof_enabled:0").has_log(), Some(false));
        assert_eq!(info("aof_enabled:1").has_log(), Some(true));
        assert_eq!(info("os:Amazon MemoryDB|aof_enabled:0").has_log(), Some(true));
        assert_eq!(info("dragonfly_version:df-v1.30").has_log(), Some(false));
        assert_eq!(info("kvrocks_version:2.12").has_log(), None);
    }

    #[test]
    fn only_replicas_that_have_acknowledged_count() {
        let links = "slave0:ip=a,port=1,state=wait_bgsave,offset=0,lag=0|\
            slave1:ip=0.0.0.0,port=0,state=online,offset=0,lag=0|\
            slave2:ip=c,port=1,state=online,offset=70,lag=12";
        assert_eq!(info(links).replica_silences(), [Duration::from_secs(12)]);
    }
}
