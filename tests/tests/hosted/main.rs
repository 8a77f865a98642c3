//! Servers that differ from a single Redis: imitations of hosted services, and servers that lack commands. No service
//! is contacted.

#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod changes;
mod opening;
mod pace;
mod scenarios;
mod workloads;
