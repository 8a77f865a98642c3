//! Processes of the last release and of the working tree share one real server. `tests/upgrade/README.md` explains how.
//!
//! `standstills` tests the alerts for job queues, also on the metrics of the last release. It needs
//! `scripts/with-prometheus`, and the command `leasehold` from `cargo test --workspace --no-run`.

mod batches;
mod fleet;
mod job_queue;
mod job_records;
mod latches;
mod locks;
mod lowest_limit;
mod marker_fields;
mod pauses;
mod quarantine;
mod releases;
mod rights;
mod roles;
mod snapshot;
mod standstills;
