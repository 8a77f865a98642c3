//! The state that a session's callers share with its worker, the background thread that renews leases and cleans up.
//!
//! `Core` has the settings, connections and tables. `SessionHandle` adds the channel on which callers send the worker a
//! `Task`. The worker keeps only the `Core`, so it stops when the last handle is dropped.

mod channel;
mod core;
mod distinct;
mod inbox_state;
mod permits;
mod queue_state;
mod session_health;
mod settings;

pub(crate) use self::channel::{SessionHandle, Stop, StopKind, Task};
pub(crate) use self::core::{Core, Leftovers};
pub(crate) use self::settings::Settings;
pub(crate) use distinct::DistinctCheck;
pub(crate) use permits::SATURATED_TOPIC_CALLS;
