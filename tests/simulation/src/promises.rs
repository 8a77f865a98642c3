//! The promises that the checker knows, and how often it could check each of them.

use std::collections::BTreeMap;
use std::fmt;

macro_rules! promises {
    ($($name:ident, $least:literal: $text:literal,)*) => {
        /// A promise to users.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Promise {
            $(#[doc = $text] $name,)*
        }

        impl Promise {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            /// How many of its cases the fixed seeds have to check: about half as many as they do.
            pub(crate) fn least_checked(self) -> u64 {
                match self {
                    $(Self::$name => $least,)*
                }
            }
        }

        impl fmt::Display for Promise {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$name => $text,)*
                })
            }
        }
    };
}

promises! {
    Exclusion, 1: "guards that exclude each other never overlap",
    Tokens, 1: "fencing tokens grow",
    OrderOfGrants, 1: "waiters get the lock in their order",
    OrderOfCalls, 1: "the acquires of one task arrive in their order",
    ExpectedWaiters, 1: "an expected waiter is not passed",
    AbsentWaiters, 1: "an absent waiter stops nobody",
    HandOver, 1: "the end of a hold grants the lock at once",
    NoIdleLock, 1: "no waiter overlooks a free lock",
    NoIdleTask, 1: "no task of a passing mutex overlooks a free lock",
    LowestLimit, 1: "the lowest number is the limit",
    FirstRun, 1: "a tick has one first run",
    CompletedTick, 1: "a completed tick is not repeated",
    SessionsOpen, 1: "a session opens while other shards are down",
    AcquiresWork, 1: "acquires don't fail",
    FreeLocks, 1: "a multi-lock gets free members however late",
    HoldsLast, 1: "renewed holds last",
    ReleasesWork, 1: "releases get an answer",
    ReleaseResult, 1: "a release reports whether the lock was held",
    NoReturn, 1: "a hold that has ended does not come back",
    Cleanup, 1: "a request that has given up is undone",
    Shutdown, 1: "a shutdown leaves nothing behind",
    Quarantine, 1: "only a new history begins a quarantine",
    FullServer, 1: "a full server refuses new locks",
    FixedLease, 1: "a fixed lease counts from the guard",
    CoolDown, 1: "a cool-down counts from the guard",
    Extension, 1: "an extension lasts as long as it says",
    WhileHeld, 1: "`while_held` reports exactly the losses",
    WholeWait, 1: "a request uses all of its wait",
    Timeout, 1: "a request ends with its wait",
    Checks, 1: "a session keeps checking its waiters",
    Forgetting, 1: "a session forgets what has expired",
    LatchCounts, 1: "a latch opens once, with its last count",
    LatchWaits, 1: "a wait ends when the latch is open",
    LatchOpener, 1: "only the last arrival has opened the latch",
    LatchOutcome, 1: "an arrival learns how its generation ended",
    LatchKeptAlive, 1: "a latch that is kept alive lasts",
    KeysExpire, 1: "every key expires",
    ShortCommands, 1: "no command is long",
    ClientsEnd, 1: "clients neither panic nor hang, and their shutdown succeeds",
}

/// How often a promise has applied.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Cases {
    /// The run would have failed if the promise had been broken.
    pub checked: u64,
    /// A fault might have broken the promise.
    pub excused: u64,
}

/// The cases of each promise that has applied.
pub type Tally = BTreeMap<Promise, Cases>;
