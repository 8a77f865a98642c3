//! Processes of a release and of the working tree share one real server. `tests/upgrade/README.md` explains how.

mod arrivals;
mod first_release;
mod fleet;
mod latches;
mod limits;
mod locks;
mod releases;
mod rights;
mod roles;
mod snapshot;
