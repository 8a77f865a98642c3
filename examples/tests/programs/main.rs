//! Runs the examples on real servers and checks their results.

#![expect(clippy::unwrap_used, reason = "an error in a helper also fails the test")]

mod cache_fill;
mod durable_queue;
mod event_service;
mod fencing_recipe;
mod guide;
mod headers;
mod metrics;
mod program;
mod readiness;
mod services;
mod shared_partitions;
mod short_runs;
mod signals;
mod switch_over;
mod tenant_limit;
mod tenant_queue;
