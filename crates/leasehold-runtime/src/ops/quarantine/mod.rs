//! The quarantine keeps locks exclusive even if Redis loses data or has two masters (I24).
//!
//! After a restart or a failover, Redis may have forgotten a lock that a guard still relies on. So a key, the *marker*,
//! records when the server last may have lost data, and no guard is created until the longest lease has passed since
//! then. Two rules enforce this; `PROTOCOL.md` has the proof:
//!
//! - A guard's deadline moves only by a *confirmation*: a renewal that a majority of the servers acknowledges
//!   (`pipeline`).
//! - A new guard needs a confirmation that also finds the marker old enough (`gate`).
//!
//! Without the option, these operations do nothing. `state/quarantine.rs` has the holds that wait for a confirmation,
//! and `worker/quarantine.rs` confirms them.

mod gate;
mod pipeline;

pub(crate) use gate::{admit, known_refusal, pause_after};
pub(super) use gate::{
    admit_exchanged, admit_successor, await_majority, check_gate, release_and_sleep,
};
pub(crate) use pipeline::{Replies, check_fitness, left_at, read_marker, send_pipeline};
