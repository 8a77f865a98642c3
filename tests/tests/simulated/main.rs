//! Tests in simulated time. They cover everything that depends on time, order, lost messages or crashes.

#![expect(clippy::unwrap_used, reason = "an error in a helper also fails the test")]

mod absence;
mod cancellation;
mod client;
mod cost;
mod crowds;
mod drain;
mod early_ends;
mod end_of_wait;
mod exclusion;
mod ids;
mod jobs;
mod kept_turns;
mod latch;
mod late_calls;
mod lazy;
mod leader;
mod limits;
mod lookups;
mod lost_messages;
mod maintenance;
mod order;
mod ordinary_code;
mod outages;
mod overload;
mod pace;
mod panics;
mod passing;
mod positions;
mod quarantine;
mod recipes;
mod recovery;
mod refusals;
mod renewal;
mod rwlock;
mod scenarios;
mod semaphore;
mod settings;
mod several;
mod short_waits;
mod spans;
mod stories;
mod submission;
mod suspends;
mod take_over;
