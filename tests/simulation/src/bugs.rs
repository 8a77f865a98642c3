//! Deliberate bugs in the scripts, which show whether the simulation catches them. The folder `bugs/` has those in the
//! clients.
//!
//! A bug in a script is an entry in this file: a text, and its replacement when the server loads the script.
//!
//! A bug in a client is a patch, which `scripts/simulate --bugs` applies to a copy of the sources. To add one:
//!
//! 1. Make the mistake, and save the output of `git diff` in `bugs/`. Then undo the mistake.
//! 2. Above the diff, write a sentence that describes the bug, and a line that names the primitive to test:
//!    `Primitive: Mutex`, or `Primitive: Mutex, Cluster` if the bug needs that topology. Append `, Quarantine` or
//!    `, Overload` to either if it needs such a run.

use leasehold_lua::scripts;

use crate::primitive::Primitive::{
    self, FairLock, JobQueue, Latch, MultiLock, Mutex, RwLock, Semaphore,
};
use crate::run::{SEEDS_PER_GROUP_OF_FIVE, SEEDS_PER_QUARANTINE};
use crate::topology::Topology;

/// A bug that the server makes by replacing a text in every script.
#[derive(Debug)]
pub struct ScriptBug {
    /// Describes the wrong behavior.
    pub name: &'static str,
    /// The primitive that the clients have to use.
    pub primitive: Primitive,
    /// The servers that they have to use.
    pub topology: Topology,
    /// Only the seeds that are multiples of this have the setting that it needs.
    pub step: u64,
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
}

const fn bug(
    primitive: Primitive,
    name: &'static str,
    from: &'static str,
    to: &'static str,
) -> ScriptBug {
    ScriptBug { name, primitive, topology: Topology::simplest_for(primitive), step: 1, from, to }
}

const fn marker_bug(
    topology: Topology,
    name: &'static str,
    from: &'static str,
    to: &'static str,
) -> ScriptBug {
    ScriptBug { topology, step: SEEDS_PER_QUARANTINE, ..bug(Mutex, name, from, to) }
}

/// All bugs in scripts.
pub const SCRIPT_BUGS: &[ScriptBug] = &[
    bug(
        Mutex,
        "acquire-ignores-the-holder",
        "keys[1], unpack(keys, 1, (unstored",
        "unpack(keys, locks + 1, (unstored",
    ),
    bug(
        Mutex,
        "two-fit-into-a-mutex",
        "return lock.hold.exists and 0 or 1",
        "return lock.hold.live > 1 and 0 or 1",
    ),
    bug(Mutex, "free-mutex-ignores-its-tombstone", "existing == in_use or not", "true or not"),
    bug(
        RwLock,
        "free-rwlock-ignores-its-tombstone",
        " and not redis.call('ZSCORE', gone, id) then",
        " then",
    ),
    bug(
        Semaphore,
        "free-permit-ignores-its-tombstone",
        " == 1 or redis.call('ZSCORE', gone, id)) then",
        " == 1) then",
    ),
    bug(Semaphore, "group-exceeds-the-limit", "if sum > limit or has_field", "if has_field"),
    bug(Mutex, "cancel-marks-never-expire", "redis.call('PEXPIRE', lock.gone, 60000)", ""),
    bug(Mutex, "release-ends-any-hold", "redis.call('HEXISTS', holds, id) == 1", "true"),
    bug(
        Mutex,
        "release-forgets-the-queue",
        "redis.call('EXISTS', unpack(keys, locks + 1, 2 * locks))",
        "0",
    ),
    bug(Mutex, "release-grants-nobody", "pcall(settle, lock, {})", "true, 0"),
    bug(
        Mutex,
        "renewal-does-not-extend-the-key",
        "if redis.call('PTTL', holds) < lease_ms then",
        "if false then",
    ),
    bug(
        Mutex,
        "renewal-changes-nothing",
        "redis.call('HSET', holds, id, text(wanted) .. rest)",
        "",
    ),
    bug(
        Mutex,
        "renewal-after-release-holds-again",
        "if not deadline or deadline <= now_ms or found[2] then return 0",
        "if not deadline then deadline, rest = 0, '|0|' end\n  if found[2] then return 0",
    ),
    bug(Mutex, "tokens-repeat", "if least <= now_us then", "if true then"),
    bug(Mutex, "tokens-never-expire", "'PX', forgets and BRIEF_MS or fence_ms, 'GET'", "'GET'"),
    bug(
        RwLock,
        "absent-waiter-blocks-if-it-does-not-fit",
        "if not (callers[head] or is_present(",
        "if not (callers[head] or (room == 0 and deadline > now_ms) or is_present(",
    ),
    bug(
        FairLock,
        "expected-waiter-is-passed",
        "(expected_ms > 0 or listening(inbox_of(id)))",
        "listening(inbox_of(id))",
    ),
    bug(Mutex, "check-grants-nobody", "local again = settle(lock, callers)", "local again = 0"),
    bug(
        Mutex,
        "grant-is-dated-too-late",
        "text(ms) .. ' ' .. now_text",
        "text(ms) .. ' ' .. text(now_us + 1000000)",
    ),
    bug(Mutex, "hand-over-never-expires", "redis.call('PEXPIREAT', holds, ends)", ""),
    bug(FairLock, "newcomers-share-a-ticket", "ticket = ticket + 1", "ticket = now_us"),
    bug(Semaphore, "group-of-releases-grants-nobody", "if not grants then", "if false then"),
    bug(Semaphore, "passed-permits-are-not-counted", "text(grants.used), '#u', ", ""),
    bug(
        Semaphore,
        "leaving-waiter-gives-up-its-grant",
        "if not at_least_ms then return",
        "at_least_ms = at_least_ms or 0\n    if false then return",
    ),
    bug(Mutex, "cool-down-reminds-nobody", "if left_ms >= terms.check_ms then", "if true then"),
    bug(Mutex, "cancel-leaves-no-mark", "if late == '1' then", "if false then"),
    bug(
        Mutex,
        "granted-waiter-stays-in-the-queue",
        "leave(lock, head)\n  lock:take(",
        "lock:take(",
    ),
    bug(
        FairLock,
        "expired-lock-goes-to-a-newcomer",
        "(unstored and 4 or 3) * locks))",
        "locks)) + redis.call('EXISTS', unpack(keys, 2 * locks + 1, 3 * locks))",
    ),
    bug(
        FairLock,
        "newest-waiter-goes-first",
        "'ZRANGE', lock.queue, '0', '0'",
        "'ZRANGE', lock.queue, -1, -1",
    ),
    bug(
        RwLock,
        "writer-ignores-readers",
        "return others == 0 and 1 or 0",
        "return score(lock, '~w') <= now_ms and 1 or 0",
    ),
    bug(
        RwLock,
        "reader-ignores-the-writer",
        "if against[1] or against[2] then return false end",
        "",
    ),
    bug(RwLock, "upgrade-ignores-other-readers", "writes(id) and not may_write()", "false"),
    bug(
        Semaphore,
        "many-permits-need-room-for-one",
        "return used + weight <= limit",
        "return used < limit",
    ),
    bug(
        Semaphore,
        "released-permits-count-as-one",
        "(tonumber(weights[i] or share_of(id)) or 0)",
        "1",
    ),
    bug(
        Semaphore,
        "last-number-is-the-limit",
        "math.min(lowest or process.number, process.number)",
        "process.number",
    ),
    bug(
        Latch,
        "resent-count-down-counts-twice",
        "if counted_as > generation then",
        "if false then",
    ),
    bug(Latch, "count-down-closes-an-open-latch", "elseif left > 0 then", "else"),
    bug(Latch, "reset-counts-as-opening", "head .. (left == 0 and '1' or '2')", "head .. '1'"),
    bug(
        Latch,
        "reset-hides-an-opening",
        "head .. (left == 0 and '1' or '2')",
        "head .. (over and '2' or '1')",
    ),
    bug(Latch, "arming-forgets-the-outcome", "\n  record_outcome()", ""),
    bug(Latch, "opener-is-not-recorded", "record_outcome(arrival)", ""),
    bug(
        Latch,
        "repeated-job-opens-again",
        "if arrival ~= '' then fields[#fields + 1] = outcomes() end",
        "if fields[2] == 0 then past = '' end\n  if arrival ~= '' then fields[#fields + 1] = outcomes(arrival) end",
    ),
    bug(Latch, "keep-alive-changes-nothing", "keeps == '1' and end_in(expires_ms)", "false"),
    bug(
        Latch,
        "empty-latch-stays-closed",
        "'left', wanted,",
        "'left', wanted == '0' and '1' or wanted,",
    ),
    bug(MultiLock, "busy-member-is-taken-too", "if refusal then return refusal end", ""),
    bug(RwLock, "exchange-leaves-no-mark", "  mark(lock, old)\n", ""),
    bug(
        Mutex,
        "group-ignores-a-full-server",
        "local existing = ",
        "if calls > 1 then redis.pcall('ZREM', keys[locks + 1], '') end\nlocal existing = ",
    ),
    ScriptBug {
        topology: Topology::Cluster,
        ..bug(
            Mutex,
            "published-grant-is-taken-back",
            "if is_notified then\n    redis.pcall('PUBLISH',",
            "local function announce(...) if redis.pcall(...) == 0 and expected_ms <= 0 then lock:end_now(head) end end\n\
             if is_notified then announce('PUBLISH',",
        )
    },
    marker_bug(Topology::Single, "marker-overlooks-evictions", " evicted_keys", ""),
    marker_bug(
        Topology::Managed,
        "marker-overlooks-new-replicas",
        " sync_full sync_partial_ok",
        "",
    ),
    ScriptBug {
        step: SEEDS_PER_GROUP_OF_FIVE,
        ..marker_bug(
            Topology::Managed,
            "replica-is-counted-twice",
            "field('sync_full') + field('sync_partial_ok')",
            "0",
        )
    },
    marker_bug(
        Topology::Single,
        "marker-begins-again-for-nothing",
        "since <= now_us then",
        "since <= now_us and now_us < since + 9000000 then",
    ),
    marker_bug(Topology::Single, "marker-is-born-old", "'since', now_text", "'since', '1'"),
    bug(Mutex, "new-master-has-no-grace", "= 3000, 1000, 9000", "= 0, 0, 0"),
    bug(Mutex, "reclaim-puts-nothing-back", "lock:restore(it)\n", "\n"),
    bug(
        Mutex,
        "grace-never-ends",
        "ends <= now_ms\nif not is_open and (is_returning or wish == 'more') then",
        "ends <= now_ms and began == ends\nif not is_open then ends = ends + GRACE_MS",
    ),
    bug(
        Mutex,
        "reclaim-hides-a-missed-master",
        "values.epoch, values.parent,",
        "values.epoch, '0',",
    ),
    bug(JobQueue, "resent-push-adds-a-second-job", "if answer then return { answer } end", ""),
    bug(
        JobQueue,
        "repeated-finish-removes-the-next-job",
        "not is_first or (job and job.id ~= id)",
        "false",
    ),
    bug(
        JobQueue,
        "claim-strands-its-key",
        "'ZADD', due_key, text(now_us + lease_ms * 1000), key",
        "'ZREM', due_key, key",
    ),
    bug(JobQueue, "crash-uses-an-attempt", "add(entry, 'crashes', 1)", "add(entry, 'attempts', 1)"),
    bug(JobQueue, "empty-queue-keeps-its-totals", "totals.jobs == '0' and", "false and"),
];

impl ScriptBug {
    /// Whether any script contains the text to replace.
    #[must_use]
    pub fn fits(&self) -> bool {
        scripts().iter().any(|script| script.source().contains(self.from))
    }
}
