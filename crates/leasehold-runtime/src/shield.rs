//! Protects sessions and workers from panics in the user's callback, log and metrics recorder.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `call`, and returns `None` if it panics. Ignoring the panic is safe: the panic hook has already reported it,
/// and none of our state depends on callbacks, logs or metrics.
pub fn shielded<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}
