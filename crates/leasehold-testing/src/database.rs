//! The data that commands work on, whether a client or a script runs them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::channels::Channels;
use crate::store::Store;

/// Data and channels of one server.
#[derive(Debug, Default)]
pub(crate) struct Database {
    pub(crate) store: Store,
    pub(crate) channels: Channels,
    pub(crate) random: fastrand::Rng,
    /// Redis keeps no order in large hashes; then neither does this database.
    pub(crate) shuffles_hashes: bool,
    /// A command that nobody has the right to run, in lower case.
    pub(crate) forbidden: Option<String>,
    /// Whether this is a replica, which refuses writes.
    pub(crate) is_read_only: bool,
    /// Whether it has reached its `maxmemory`, and refuses commands that may need more.
    pub(crate) is_full: bool,
    /// Whether the present command or script has written. A full server lets such a script finish.
    pub(crate) has_written: bool,
    pub(crate) history: History,
    /// The bytes in use and their limit, if `INFO` shows a policy that evicts.
    pub(crate) memory: Option<(u64, u64)>,
    /// The calls and microseconds that `INFO` shows for scripts, and the microseconds of their commands.
    pub(crate) script_usage: (u64, u64, u64),
    /// The links of replicas that `INFO` lists, dead ones included. If there are none, it lists a healthy one for each replica.
    pub(crate) links: Vec<String>,
}

/// What `INFO` says about the past and the replicas of a server.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct History {
    /// Differs for each server, and after each restart.
    pub(crate) run: u64,
    /// The server's time at its latest restart. One that has never restarted counts as old.
    pub(crate) started_us: i64,
    pub(crate) promotions: u64,
    /// The replication id that it had before a failover, or 0.
    pub(crate) former_id: u64,
    /// The `master_replid` of the master to which its link is up.
    pub(crate) followed: Option<u64>,
    pub(crate) evictions: u64,
    /// How often a replica has connected, and how many are connected now.
    pub(crate) attached: u64,
    pub(crate) replicas: usize,
}

impl Database {
    pub(crate) fn forbids(&self, command: &[u8]) -> bool {
        let forbidden = self.forbidden.as_ref();
        forbidden.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(command))
    }
}

/// The database as the server shares it with its scripts. Only one of them uses it at a time.
#[derive(Debug, Clone)]
pub(crate) struct SharedDatabase(Arc<Mutex<Database>>);

impl SharedDatabase {
    pub(crate) fn new(database: Database) -> Self {
        Self(Arc::new(Mutex::new(database)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Database> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
