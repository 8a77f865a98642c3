//! The quarantine keeps locks exclusive even if Redis loses data or has two masters (I24).
//!
//! After a restart or a failover, Redis may have forgotten a lock that a guard still relies on. So a key, the *marker*,
//! records when the server last may have lost data, and no guard is created until the longest lease has passed since
//! then. Two rules enforce this with *confirmations*: renewals that a majority of the servers acknowledges (`pipeline`).
//! Q is the longest lease.
//!
//! - Only a confirmation moves a guard's deadline: to less than Q after it was sent, and only if the guard has not
//!   expired meanwhile (`HoldState::move_deadline`).
//! - Every new guard goes through the *gate*: a confirmation whose marker began at least Q before its renewal ran. That
//!   replaces whatever deadline the grant had. Otherwise the client releases, sleeps, and acquires again. `Hold::hand_out`
//!   makes every guard, and one that the gate has not admitted is lost from the start.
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
//!
//! # The proof of I24
//!
//! I24 says that two guards that exclude each other never both report that they hold the lock. Suppose that they do. Let the
//! later of their gates have its renewal at time t on server P. No replica has attached to P since t − Q, so those that
//! answered `WAIT` have followed P all that time, and with P they are a majority.
//!
//! - If a majority had acknowledged the other guard's gate by t, it has also acknowledged a confirmation that was sent
//!   after t − Q, or that guard would have expired by t. Two majorities share a server, so that happened at P.
//! - If not, the majority that does so later has followed its server since Q before that gate's renewal, and so at t. Again
//!   the two share a server, so it is P.
//!
//! P has lost nothing since t − Q. So at t it has both holds, which contradicts I1. For readers and permits, take the
//! latest gate of all the guards: P has all their holds then, so they fit together (I13, I14).
//!
//! The argument does not ask where a hold came from. That settles the other ways to a guard:
//!
//! | Way | Why it is safe |
//! |---|---|
//! | hand-over by message | The message may come from a former master, and the grant may be shorter than it says. Neither matters: the gate finds the hold, and sets the deadline |
//! | re-entry, adoption | They may join a hold that a failover has brought back, so they go through the gate. A detached guard reports nothing |
//! | upgrade | A surviving reader may have a forgotten one beside it, so the writer goes through the gate |
//! | downgrade | The reader excludes nobody whom the writer did not, so it skips the gate. It only takes over the writer's deadline |
//! | refused upgrade | If an attempt at the call got no reply, it may have run at another master. Then the reader counts as lost |
//! | passing | The tasks share one hold, which has gone through the gate and has been valid ever since |
//! | multi-lock | Each member goes through the gate |
//! | quorum lock | Each member goes through the gate of its own server, also one that is added later. Two majorities share a server |
//!
//! An adoption and an upgrade can't be undone, so they read the marker first. If the gate still refuses them, the hold is
//! lost.
//!
//! This assumes that
//!
//! - every process that uses the name has the option with the same N and Q. The marker stores both, which reveals most
//!   mistakes, but not after a loss;
//! - the group has at most N servers, counting unreachable ones and tools that acknowledge writes. A replica that replaces
//!   one that is gone for good is the same server, restarted without its data;
//! - a connection reaches one server process, whose `INFO` and `WAIT` are true;
//! - clocks keep to I2 and are not set forward, and no process is restored from an image of its memory;
//! - nobody runs `CONFIG RESETSTAT` or `SWAPDB`, edits or restores keys, forces a release, or adopts a hold that is in use.

mod gate;
mod pipeline;

pub(crate) use gate::{admit, known_refusal, pause_after};
pub(super) use gate::{
    admit_exchanged, admit_successor, await_majority, check_gate, release_and_sleep,
};
pub(crate) use pipeline::{Replies, check_fitness, left_at, read_marker, send_pipeline};
