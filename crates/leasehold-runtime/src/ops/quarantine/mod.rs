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
//!
//! # Checking the numbers
//!
//! Each session declares N servers, and the longest lease Q. The script `quarantine/marker` checks N as far as a master can:
//! it refuses every confirmation while N or more replicas are *in service*. Such a replica is online, has reported within
//! the last 3 s, and has a port or has acknowledged a write. Links with the
//! same address count once. That includes every link that has just answered `WAIT`, but neither a backup nor, after 3 s, a
//! dead link, which only the replica has closed. Meanwhile the marker follows the history as usual, so the quarantine for a
//! replaced replica runs while its dead link still counts.
//!
//! A marker makes its N and Q binding for all sessions, so a caller that is refused creates none. Likewise, a session whose
//! numbers were refused, and never accepted, creates a marker only when none has existed for the others' Q without an outage.
//! So after an operator has deleted a marker with other numbers, a session from `connect_lazy` waits for the old Q, and then
//! connects.
//!
//! A cluster is refused, because a hash slot can move from a server that has lost it to one with an old marker.

mod gate;
mod pipeline;

pub(crate) use gate::{admit, known_refusal, pause_after};
pub(super) use gate::{
    admit_exchanged, admit_successor, await_majority, check_gate, release_and_sleep,
};
pub(crate) use pipeline::{Replies, check_fitness, left_at, read_marker, send_pipeline};
