//! The workarounds for tokio's scheduler. They rely on behaviour that tokio does not promise, so review them when it
//! changes. Mutual exclusion depends on none of them.
//!
//! | Behaviour of tokio | Consequence | Workaround |
//! |---|---|---|
//! | A woken task waits in its thread's LIFO slot, where no other thread can steal it | A caller that blocks its thread stalls a task that serves others | `lifo_slot` vacates the slot; `blocked_threads` detects the remaining cases |
//! | A task that has used up its cooperative budget gets `Pending` from ready resources | A task's later call overtakes an earlier one | `coop_budget` exempts a future, or only its first poll |
//! | Each task that is woken may unpark another thread | A batch of replies causes many context switches | `deferred_wake` wakes all callers from one deferred waker |
//! | No other thread can steal a task that has yielded | A blocked thread stalls the task that sends batches | `deferred_wake` yields with a timeout |
//! | After a thread was blocked, timers fire before replies have passed through their tasks | An answered call times out | `late_timers` tells a blocked thread from a slow server, and yields before it gives up |

mod blocked_threads;
mod coop_budget;
mod deferred_wake;
mod late_timers;
mod lifo_slot;

pub(crate) use blocked_threads::{ThreadProgress, busy_threads, has_other_threads};
pub(crate) use coop_budget::{unconstrained, with_unconstrained_first_poll};
pub(crate) use deferred_wake::{wake_after_ready_tasks, yield_to_ready_tasks};
pub(crate) use late_timers::{catch_up, lateness, reply_lag, sleep_in_steps, was_blocked};
pub(crate) use lifo_slot::{
    for_others, is_for_others, own_task, spawn_for_others, vacate_lifo_slot,
};
