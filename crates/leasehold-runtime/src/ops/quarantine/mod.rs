//! The quarantine (I24). Without the option, these operations do nothing. `state/quarantine.rs` has the holds that wait
//! for a confirmation, and `worker/quarantine.rs` confirms them.

mod gate;
mod pipeline;

pub(crate) use gate::{admit, hindrance, pause_after};
pub(super) use gate::{admit_exchanged, admit_successor, await_majority, check_gate, sit_out};
pub(crate) use pipeline::{Replies, check_fitness, left_at, read_marker, send_pipeline};
