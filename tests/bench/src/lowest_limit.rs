//! Lets one source build against releases in which the lowest limit is an option, and against later ones.

/// A release's own method hides this one.
#[allow(dead_code, reason = "only later releases use it")]
pub(crate) trait LowestLimit: Sized {
    fn with_lowest_limit(self) -> Self {
        self
    }
}

impl LowestLimit for leasehold::Semaphore {}
