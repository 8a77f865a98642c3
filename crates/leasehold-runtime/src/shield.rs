//! Protects the session from panics in the user's callback, log and metrics recorder.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs code that calls one of them; `None` if it panics. The panic hook has reported that, and nothing in a session
/// depends on such a call.
pub(crate) fn shielded<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}
