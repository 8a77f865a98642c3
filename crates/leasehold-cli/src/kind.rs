//! The kinds of primitives that the subcommands for operators can list and inspect.

use clap::ValueEnum;
use serde::Serialize;

/// The kinds of locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// `Mutex`
    Mutex,
    /// `FairLock`
    Fair,
    /// `RwLock`
    Rwlock,
    /// `Semaphore`
    Semaphore,
    /// `QuorumLock`, as this server sees it
    Quorum,
    /// `Latch`
    Latch,
}

impl Kind {
    /// Parses the kind in a Redis key. Returns `None` for job records, and for kinds that only later versions know.
    pub(crate) fn of(name: &str) -> Option<Self> {
        Self::value_variants().iter().copied().find(|kind| kind.as_str() == name)
    }

    /// The kind's name in Redis keys.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Mutex => "mutex",
            Self::Fair => "fair",
            Self::Rwlock => "rwlock",
            Self::Semaphore => "semaphore",
            Self::Quorum => "quorum",
            Self::Latch => "latch",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_lock_is_known() {
        assert!(leasehold_lua::kinds().all(|verbs| Kind::of(verbs.kind).is_some()));
    }
}
