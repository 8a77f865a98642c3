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
    Exclusion, 34_000: "guards that exclude each other never overlap",
    Tokens, 22_000: "fencing tokens grow",
    OrderOfGrants, 11_000: "waiters get the lock in their order",
    OrderOfCalls, 2_400: "the acquires of one task arrive in their order",
    ExpectedWaiters, 23_000: "an expected waiter is not passed",
    AbsentWaiters, 17_000: "an absent waiter stops nobody",
    HandOver, 17_000: "the end of a hold grants the lock at once",
    NoIdleLock, 23_000: "no waiter overlooks a free lock",
    Reminder, 400: "the end of a cool-down grants the lock at once",
    NoIdleTask, 24_000: "no task of a passing mutex overlooks a free lock",
    LowestLimit, 22_000: "the lowest number is the limit",
    Pause, 500: "a paused semaphore grants nothing",
    Turn, 900: "a permit is passed on only during its turn",
    FirstRun, 1_100: "a tick has one first run",
    CompletedTick, 1_100: "a completed tick is not repeated",
    JobOrder, 7_500: "a key's jobs run in order",
    JobExclusion, 7_500: "a key's jobs run one at a time, under its lock",
    JobAttempts, 9_500: "only a failure uses an attempt",
    JobsRun, 6_500: "every pushed job runs, and no refused one",
    QueueEmpties, 30: "a queue empties, and leaves nothing behind",
    SessionsOpen, 250: "a session opens while other shards are down",
    AcquiresWork, 27_000: "acquires don't fail",
    FreeLocks, 170: "a multi-lock gets free members however late",
    HoldsLast, 19_000: "renewed holds last",
    Reclaim, 10: "a holder keeps its lock through a restart or a failover",
    NoHiddenLoss, 9: "a reclaim hides no loss",
    GraceEnds, 27_000: "a grace ends",
    ReleasesWork, 9_500: "releases get an answer",
    ReleaseResult, 14_000: "a release reports whether the lock was held",
    NoReturn, 31_000: "a hold that has ended does not come back",
    Cleanup, 15_000: "a request that has given up is undone",
    Shutdown, 45_000: "a shutdown leaves nothing behind",
    Drain, 500: "a drain ends with its last holder",
    KeptTurn, 70: "`keep_turn` keeps the turn of a busy waiter",
    Quarantine, 5_600: "only a new history begins a quarantine",
    Gate, 3_000: "no guard is handed out during a quarantine",
    FullServer, 380: "a full server refuses new locks",
    FixedLease, 290: "a fixed lease counts from the guard",
    CoolDown, 270: "a cool-down counts from the guard",
    Extension, 1_700: "an extension lasts as long as it says",
    WhileHeld, 4_500: "`while_held` reports exactly the losses",
    WholeWait, 7_800: "a request uses all of its wait",
    KeptGrant, 3: "a grant that meets a leaving waiter is kept",
    Timeout, 44_000: "a request ends with its wait",
    Checks, 77: "a session keeps checking its waiters",
    Forgetting, 23: "a session forgets what has expired",
    InUse, 4: "an overloaded lock is still in use",
    Neighbours, 110: "a free lock works beside an overloaded one",
    NoBypass, 14_000: "`fail_open` takes no backlog for an outage",
    NoStarving, 15: "no waiter without a time limit starves",
    FewUnanswered, 12_000: "a session has few unanswered acquires",
    GivesWay, 4: "new work gives way to a saturated server",
    FewPlaces, 2: "a session has few places in an overloaded queue",
    FewCalls, 2: "its calls don't grow with the offered load",
    OwnPlace, 3_800: "a grant comes from an equal call, sent since the request began",
    OwnRefusal, 13_000: "a refusal comes from an equal call, sent since the request began",
    OldestFirst, 760: "equal requests get the lock in their order",
    LatchCounts, 19_000: "a latch opens once, with its last count",
    LatchWaits, 1_700: "a wait ends when the latch is open",
    LatchOpener, 470: "only the last arrival has opened the latch",
    LatchOutcome, 860: "an arrival learns how its generation ended",
    LatchKeptAlive, 72: "a latch that is kept alive lasts",
    KeysExpire, 370_000: "every key expires",
    ShortCommands, 210_000: "no command is long",
    ClientsEnd, 6_100: "clients neither panic nor hang, and their shutdown succeeds",
}

/// How often a promise has applied.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Cases {
    /// The run would have failed if the promise had been broken.
    pub checked: u64,
    /// A fault might have broken the promise.
    pub excused: u64,
    /// It did, among those. An excuse that a long search never needs can go.
    pub broken: u64,
}

/// The cases of each promise that has applied.
pub type Tally = BTreeMap<Promise, Cases>;
