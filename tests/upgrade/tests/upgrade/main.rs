//! Processes of a release and of the working tree share one real server. `tests/upgrade/README.md` explains how.
//!
//! | Version | Tests |
//! |---|---|
//! | b6eb8b7 | `first_release`, with the smaller client `first_release/client.rs` |
//! | 9957db0 | `locks`, `latches`, `roles`, `snapshot`, `rights`, `arrivals`, `limits` |
//! | d29e679 | `job_records`, `quarantine`, `lowest_limit`, and those of 9957db0 |
//! | cd3ea2e | `marker_fields`, and those of d29e679 |
//! | aba374c | `pauses`, and those of cd3ea2e |
//! | 2f94ae4 | `job_queue`, and those of aba374c |
//! | 92bc753 | those of 2f94ae4 |
//! | 1eaa71d | `job_queue::partitions`, and those of 2f94ae4 |
//!
//! `limits` and one test of `arrivals` are about what 9957db0 lacks, so they run only beside that version. Likewise, one test
//! of `marker_fields` runs only beside d29e679, and two of `pauses` only beside the versions without pauses. These tests and
//! `first_release` are marked `#[ignore]`, and run with `scripts/test --soak`. A last release that has introduced no format
//! gets the same tests as the latest one that has. All clients share the build of their dependencies.
//!
//! `standstills` tests the alerts for job queues, also on the metrics of releases since 92bc753. It needs
//! `scripts/with-prometheus`, and the command `leasehold` from `cargo test --workspace --no-run`.

mod arrivals;
mod first_release;
mod fleet;
mod job_queue;
mod job_records;
mod latches;
mod limits;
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
