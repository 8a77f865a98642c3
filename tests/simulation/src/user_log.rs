//! The `tracing` subscriber of the clients. It writes nothing, but a fault can make it panic.

use std::panic::resume_unwind;

use tokio::time::Instant;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::shared::Shared;

/// The log of all clients. Their event callbacks write to it too.
#[derive(Debug, Clone, Default)]
pub(crate) struct UserLog {
    panics_until: Shared<Option<Instant>>,
}

impl UserLog {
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

    fn event(&self, _: &Event<'_>) {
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
