//! Decides which calls may be resent while the original is still in flight.
//!
//! A connection can look dead long before a call times out. Resending at once on a new connection saves that time. All
//! scripts are idempotent, but a duplicate does not always learn what the original did: a repeated release, for
//! example, may find nothing to release (I7). So most calls keep waiting for their first reply.
//!
//! When a connection is replaced, Redis may get an acquire on both the old and the new one. The first reply wins, the lease
//! counts from when the winning call was sent (I2), and the other call counts as lost (I9). Checks, confirmations and the
//! waits of latches may be resent early too.

use leasehold_lua::Script;

/// Why a connection looks dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// It has been idle, and now gives no reply. A firewall may have dropped it.
    Stale,
    /// The thread that drives it seems to be blocked.
    BlockedThread,
}

use Suspicion::{BlockedThread, Stale};

/// The scripts that a waiter or a job depends on, and when each is resent. A duplicate's reply is as good as the original's.
const RESENT: [(&str, &[Suspicion]); 13] = [
    ("mutex/acquire", &[Stale, BlockedThread]),
    ("rwlock/acquire", &[Stale, BlockedThread]),
    ("semaphore/acquire", &[Stale, BlockedThread]),
    ("multi/acquire", &[Stale, BlockedThread]),
    ("mutex/check", &[Stale]),
    ("rwlock/check", &[Stale]),
    ("semaphore/check", &[Stale]),
    ("latch/wait", &[Stale]),
    ("queue/push", &[Stale, BlockedThread]),
    ("queue/claim", &[Stale, BlockedThread]),
    ("queue/finish", &[Stale, BlockedThread]),
    ("queue/pick", &[Stale, BlockedThread]),
    ("queue/look", &[Stale]),
];

/// Whether a call of `script` should fail early, so that its caller resends it.
pub(super) fn may_resend(script: &Script, suspicion: Suspicion) -> bool {
    RESENT.iter().any(|(name, cases)| *name == script.name() && cases.contains(&suspicion))
}

#[cfg(test)]
mod tests {
    use leasehold_lua::{Keys, ObjectName, trial};

    use super::*;

    const NEVER_RESENT: &str = "
        grace/greet grace/reclaim
        fair/cancel job/look job/write operator/glance operator/list quarantine/marker
        latch/arm latch/count_down latch/leave latch/look latch/reset
        mutex/adopt mutex/force_release mutex/inspect mutex/queue mutex/release mutex/renew
        queue/clear queue/list queue/pause queue/resolve queue/status queue/touch queue/wake
        repair/dead_letters repair/index repair/prune repair/restore repair/scan repair/store
        repair/stray repair/totals repair/unlist
        rwlock/adopt rwlock/exchange rwlock/force_release rwlock/inspect rwlock/release rwlock/renew
        semaphore/adopt semaphore/force_release semaphore/inspect semaphore/pause semaphore/release
        semaphore/renew semaphore/reset_limit semaphore/set_limit trial/commands trial/probe";

    fn all_scripts() -> Vec<&'static Script> {
        let keys = Keys::new(ObjectName { prefix: b"", kind: "mutex", group: None, name: b"a" });
        let mut scripts = leasehold_lua::scripts();
        scripts.extend([trial::probe(&keys, b"", "").script, trial::commands(&keys).script]);
        scripts
    }

    /// A new or renamed script fails this test until somebody has decided whether it may be resent.
    #[test]
    fn every_script_is_classified_once() {
        let mut classified: Vec<_> = NEVER_RESENT.split_whitespace().collect();
        classified.extend(RESENT.map(|(name, _)| name));
        classified.sort_unstable();
        let mut names: Vec<_> = all_scripts().into_iter().map(Script::name).collect();
        names.sort_unstable();
        assert_eq!(classified, names);
    }

    #[test]
    fn resending_depends_on_the_script_and_the_suspicion() {
        let cases = |name| {
            let script = all_scripts().into_iter().find(|script| script.name() == name).unwrap();
            [Stale, BlockedThread].map(|suspicion| may_resend(script, suspicion))
        };
        assert_eq!(cases("mutex/acquire"), [true, true]);
        assert_eq!(cases("mutex/check"), [true, false]);
        assert_eq!(cases("mutex/release"), [false, false]);
    }
}
