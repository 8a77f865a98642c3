//! Protects a worker from panics in the user's callback, log and metrics recorder.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Returns the default if `call` panics, which must not look like the crash of a job.
pub(crate) fn shielded<T: Default>(call: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_default()
}
