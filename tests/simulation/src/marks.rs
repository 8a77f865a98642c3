//! Rare situations that the simulation has to reach. If one never occurs, the seeds do not test the code that handles
//! it.

/// All situations that `leasehold-runtime`, the checker or a server reports.
pub(crate) const RARE: [&str; 20] = [
    "a reclaim put a hold back",
    "a holder had missed a master",
    "a grace was waived",
    "a push arrived for nobody",
    "a cancel met a grant",
    "a grant ran out before its waiter heard of it",
    "a claim met a later grant",
    "a hold was over when its guard was handed out",
    "a call followed ASK",
    "a promotion lost a grant or a renewal",
    "a fault lost or shortened a hold",
    "a tick was repeated",
    "a completed tick was not recorded in time",
    "a former primary had a hold",
    "a sentinel named a second primary",
    "a wait ended in a quarantine",
    "a run had a group of five",
    "WAIT counted a replica twice",
    "a routine check gave way",
    "new work gave way",
];
