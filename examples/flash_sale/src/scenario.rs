//! The six scenarios of the flash sale.

use std::str::FromStr;
use std::time::Duration;

use leasehold::LockOptions;

use crate::Failure;

/// How many worker processes sell at the same time.
pub const WORKERS: usize = 4;

/// How many tasks of each worker sell at the same time.
pub const TASKS: usize = 4;

/// The stock of a product, in percent of its demand.
pub const STOCK_PERCENT: i64 = 60;

/// How the stock is protected, and what goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// Nothing protects the stock.
    Unprotected,
    /// A lock for each product, and a fencing check in the database.
    Lock,
    /// One transaction in the database does everything.
    Transaction,
    /// One Lua script on Redis does everything.
    Script,
    /// As [`Lock`](Self::Lock), but one worker is frozen while it holds a lock, for longer than its lease.
    FrozenWorker,
    /// As [`Lock`](Self::Lock), but Redis is killed while a worker holds a lock, and restarts without its data.
    KilledRedis,
}

impl Scenario {
    /// All scenarios, in the order of the report.
    pub const ALL: [Self; 6] = [
        Self::Unprotected,
        Self::Lock,
        Self::Transaction,
        Self::Script,
        Self::FrozenWorker,
        Self::KilledRedis,
    ];

    /// Whether one worker stops between a read and its write, so that something can go wrong there.
    pub fn has_fault(self) -> bool {
        matches!(self, Self::FrozenWorker | Self::KilledRedis)
    }

    /// The name in the report.
    pub fn title(self) -> &'static str {
        match self {
            Self::Unprotected => "no protection",
            Self::Lock => "lock and database",
            Self::Transaction => "one transaction",
            Self::Script => "one Lua script",
            Self::FrozenWorker => "lock, worker frozen",
            Self::KilledRedis => "lock, Redis killed",
        }
    }

    /// The name in command lines and database names.
    pub fn key(self) -> &'static str {
        match self {
            Self::Unprotected => "unprotected",
            Self::Lock => "lock",
            Self::Transaction => "transaction",
            Self::Script => "script",
            Self::FrozenWorker => "frozen",
            Self::KilledRedis => "killed",
        }
    }

    /// The options of the locks.
    pub fn options(self) -> LockOptions {
        let options = LockOptions::default().max_wait(Duration::from_secs(60)).label("flash sale");
        // A short lease, so that the other workers do not wait long for the frozen one.
        if self == Self::FrozenWorker { options.lease(Duration::from_secs(1)) } else { options }
    }
}

impl FromStr for Scenario {
    type Err = Failure;

    fn from_str(key: &str) -> Result<Self, Failure> {
        let found = Self::ALL.into_iter().find(|scenario| scenario.key() == key);
        found.ok_or_else(|| format!("no scenario is called {key}").into())
    }
}
