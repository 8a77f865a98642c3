//! The worker: the background thread of a session. It receives messages, checks on waiters, runs the watchdog that
//! renews leases, and cleans up, whatever the runtimes of the user are doing. `run.rs` has its event loop.
//!
//! # Tasks
//!
//! A session has three connections to each master: *commands* for the user's calls, *background* for the worker's, and the
//! *inbox* for messages. These are the main tasks on the worker's thread. Paths begin at the crate's `src`.
//!
//! | Task | Trigger | Connection | File |
//! |---|---|---|---|
//! | open the session | the start; with `connect_lazy`, until it succeeds | each one that it checks | `worker/opening.rs` |
//! | renew holds | `Timer::Renew`, after a third of the lease | background | `worker/watchdog.rs` |
//! | check waiters | `Timer::Check` every `check_every`, and `Timer::CheckAll` for a long queue; far more often without Pub/Sub, and less often during a backlog | background | `worker/checks.rs`, `worker/polling.rs`, `worker/routine.rs` |
//! | poll a topic | `Timer::Look`, while a task waits for a latch or a job | background | `worker/looks.rs` |
//! | claim a grant | it may be about to expire | background | `worker/grants.rs` |
//! | clean up | a guard or an acquire is dropped, or a hold is lost | background | `worker/cleanup.rs` |
//! | look up the masters | an interval, or a sign that they have changed | background, sentinels | `worker/inboxes.rs` |
//! | probe an inbox, and reopen it | every 15 s, or when messages seem to be missing | background, inbox | `worker/inbox.rs` |
//! | release uncollected grants | a turn after a grant | background | `worker/grants.rs` |
//! | greet a master | every second while the session holds a lock there (250 ms if it polls), else every 15 s | background | `worker/heartbeat.rs` |
//! | look for masters that have joined | every 2 s while the session holds a lock in a cluster | background | `worker/new_masters.rs` |
//! | read a master's facts | every 15 s; every second while it can evict, or a job queue is in use | background | `worker/facts.rs` |
//! | ask why a master is slow | several slow replies | background | `worker/load.rs` |
//! | reclaim holds, and await the end of a grace | a greeting shows a new master | background | `worker/grace.rs`, `worker/reclaim.rs`, `worker/waiver.rs` |
//! | probe an idle master | 16 s without a script; every second during a lockout | background | `worker/outages.rs` |
//! | probe a suspected master | a call has failed as in an outage, or a fail-open caller waits | background; new ones while it is down | `worker/health_check.rs` |
//! | probe a cluster that may be replaced | every second after trouble, until a master runs a script | background | `worker/replacement.rs` |
//! | confirm holds | each grant and renewal under a quarantine | the quarantine's | `worker/quarantine.rs` |
//! | read the quarantine's marker | a reconnect, or a third of its lease without a read | the quarantine's | `worker/quarantine.rs` |
//! | wait for replicas | a hold has `wait_replicas`, or a job queue's master has a replica | one for each setting | `ops/replicate_holds.rs`, `ops/replicate_calls.rs` |
//! | acquire a passed lock | tasks wait for it, and the process doesn't hold it | background | `engine/passing/process.rs` |
//! | ask for a permit, or inspect its semaphore | requests wait in a pool, or time out there | commands | `ops/permit_pool/ask.rs`, `ops/permit_pool/timeout.rs` |
//! | release unused permits | a pool has some | background | `ops/permit_pool/pool.rs` |
//! | restore a quorum lock | a server lacks its hold | commands | `engine/quorum/majority.rs` |
//! | report | an outage, throttling, or warnings that were held back | none | `worker/outages.rs`, `ops/admission/report.rs`, `telemetry/warnings.rs` |
//!
//! These run on the caller's runtime instead. They use that runtime's connection, except for calls that wait for replicas:
//!
//! | Task | Trigger | File |
//! |---|---|---|
//! | send a batch | several calls are made at once | `backend/batching/mod.rs` |
//! | dispatch acquires | they wait in a local queue | `ops/admission/dispatcher.rs` |
//! | send waiting calls of latches | the fast path has no room | `ops/admission/topic_calls.rs` |
//! | send waiting pushes | a burst of pushes | `engine/job_queue/send_task.rs` |
//! | run a key's jobs | the key is due, and a slot is free | `worker/turn.rs` in `leasehold-queue` |
//! | release a request's permit | its response ends | `engine/prompt_release.rs` |
//!
//! A name lookup (`backend/resolver.rs`) and a credentials provider (`backend/credentials.rs`) can block, so each has a thread of its own.
//! So can the event callback and the log. The worker therefore queues its events in `reporter.rs`, whose thread exists only while there are any.

mod checks;
mod cleanup;
mod facts;
mod grace;
mod grants;
mod health_check;
mod heartbeat;
mod inbox;
mod inboxes;
mod load;
mod looks;
mod master;
mod new_masters;
mod opening;
mod outages;
mod polling;
mod probe;
mod quarantine;
mod reclaim;
mod replacement;
mod routine;
mod run;
mod several_masters;
mod waiver;
mod watchdog;

pub(crate) use opening::Start;
pub(crate) use run::start;

/// Tasks of the worker, which end with it. In a simulation they belong to the process that started them.
use crate::simulation::JoinSet;
