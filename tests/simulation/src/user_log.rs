//! The `tracing` subscriber of the clients. A fault can make it panic.

use std::fmt;
use std::panic::resume_unwind;

use tokio::time::Instant;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::log::Log;
use crate::shared::Shared;

/// The log of all clients. Their event callbacks write to it too.
#[derive(Debug, Clone)]
pub(crate) struct UserLog {
    panics_until: Shared<Option<Instant>>,
    log: Log,
}

impl UserLog {
    pub(crate) fn new(log: &Log) -> Self {
        Self { panics_until: Shared::default(), log: log.clone() }
    }

    pub(crate) fn panic_until(&self, end: Instant) {
        *self.panics_until.lock() = Some(end);
    }

    pub(crate) fn write(&self) {
        let panics = self.panics_until.lock().is_some_and(|end| Instant::now() < end);
        if panics {
            // Unlike `panic!`, this prints nothing.
            resume_unwind(Box::new("the log is broken"));
        }
    }
}

impl Subscriber for UserLog {
    /// Spans and the events of other crates are recorded in the user's own tasks, where a panic is the user's problem.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("leasehold_runtime")
    }

    fn event(&self, event: &Event<'_>) {
        let level = event.metadata().level();
        let target = event.metadata().target();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            self.log.trace(format_args!("{level} {target}: {field}={value:?}"));
        });
        self.write();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
