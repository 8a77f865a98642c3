//! The table of the kinds that can be held. Groups, the preflight and the command find them here.

use crate::verbs::Verbs;
use crate::{fair, multi, mutex, rwlock, semaphore};

/// `multi/acquire.lua` and `operator/list.lua` have to know each of them by its name.
static KINDS: [&Verbs; 5] =
    [&mutex::VERBS, &fair::VERBS, &rwlock::VERBS, &semaphore::VERBS, &multi::QUORUM];

/// All kinds that can be held. The first one is the mutex, whose scripts several others use.
pub fn kinds() -> impl Iterator<Item = &'static Verbs> {
    KINDS.into_iter()
}
