//! Processes of a release and of the working tree share one real server. `tests/upgrade/README.md` explains how.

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
