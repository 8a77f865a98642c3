//! The log of a run, for people who want to understand a broken promise.

use std::fmt;

use tokio::time::Instant;

use crate::shared::Shared;

/// How much a run writes to its log. The run itself is the same at each level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// Nothing.
    Off,
    /// What clients do, which errors they get, and the faults.
    Events,
    /// Also all traffic, and the runtime's `tracing` events.
    Trace,
}

/// Collects one line for each event, if the caller wants a log.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    start: Instant,
    level: LogLevel,
    lines: Shared<Vec<String>>,
}

impl Log {
    pub(crate) fn new(level: LogLevel) -> Self {
        Self { start: Instant::now(), level, lines: Shared::default() }
    }

    pub(crate) fn add(&self, event: fmt::Arguments<'_>) {
        if self.level != LogLevel::Off {
            let time = self.start.elapsed().as_secs_f64();
            self.lines.lock().push(format!("{time:8.3} s  {event}"));
        }
    }

    pub(crate) fn trace(&self, event: fmt::Arguments<'_>) {
        if self.level == LogLevel::Trace {
            self.add(event);
        }
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.lines.lock())
    }
}

/// Adds a line to the log of a [`World`](crate::world::World).
macro_rules! log {
    ($world:expr, $($event:tt)*) => {
        $world.log.add(format_args!($($event)*))
    };
}
pub(crate) use log;
