//! The working tree opens what earlier releases have stored. `tests/upgrade/README.md` describes the dumps.
//!
//! Each subject lists its checks in `checks!`, with the releases and the keys that they cover. `inventory` makes a test of
//! each entry, and compares the lists with the dumps.

mod dump;
mod inventory;
mod jobs;
mod kinds;
mod latches;
mod limits;
mod locks;
mod quarantine;
mod queues;
mod restored;
mod waiters;
