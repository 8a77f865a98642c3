//! Delivers events to the log, to the user's callback, or to standard error.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Event;
use crate::error::BackendError;
use crate::holder::Trace;
use crate::reporter::Reporter;
use crate::shield::shielded;
use crate::unheard::Unheard;

pub(crate) type Callback = dyn Fn(&Event) + Send + Sync;

/// Where a session's events go: to the log, and to the user's callback. Neither can block the worker, or panic the caller.
#[derive(Clone, Default)]
pub(crate) struct Events(Arc<Listeners>);

#[derive(Default)]
struct Listeners {
    callback: Option<Arc<Callback>>,
    reporter: Reporter,
    /// The count for the next [`Event::EventsDropped`].
    dropped: AtomicU64,
    unheard: Unheard,
}

impl Events {
    pub(crate) fn new(callback: Option<Arc<Callback>>, reporter: Reporter) -> Self {
        Self(Arc::new(Listeners { callback, reporter, ..Listeners::default() }))
    }

    pub(crate) fn reporter(&self) -> &Reporter {
        &self.0.reporter
    }

    pub(crate) fn unheard(&self) -> &Unheard {
        &self.0.unheard
    }

    /// Logs the event, and calls the user's callback.
    pub(crate) fn emit(&self, event: &Event) {
        self.emit_for(None, event);
    }

    /// Like `emit`, but also logs the trace (printable id) of the acquisition that the event concerns.
    pub(crate) fn emit_for(&self, trace: impl Into<Option<Trace>>, event: &Event) {
        let line = LogFields { trace: trace.into(), ..LogFields::default() };
        self.report(event, cfg!(feature = "tracing").then_some(line));
    }

    /// Only calls the user's callback.
    pub(crate) fn notify(&self, event: &Event) {
        self.report(event, None);
    }

    /// Only logs the event. The caller limits the rate, so the line is never dropped.
    pub(crate) fn log(&self, event: Event, line: LogFields) {
        if Reporter::current().is_none() {
            return log(&event, &line);
        }
        self.reporter().run(move || log(&event, &line));
    }

    fn report(&self, event: &Event, line: Option<LogFields>) {
        if line.is_none() && self.0.callback.is_none() && !event.must_be_heard() {
            return;
        }
        if Reporter::current().is_none() {
            return self.0.deliver(event, line); // A caller's own events stay in step with its call.
        }
        let this = self.0.clone();
        if !(event.may_be_dropped() && self.reporter().is_full()) {
            let event = event.clone();
            self.reporter().run(move || this.deliver(&event, line));
        } else if this.dropped.fetch_add(1, Ordering::Relaxed) == 0 {
            self.reporter().run(move || {
                let count = this.dropped.swap(0, Ordering::Relaxed);
                this.deliver(&Event::EventsDropped { count }, Some(LogFields::default()));
            });
        }
    }
}

impl Listeners {
    fn deliver(&self, event: &Event, line: Option<LogFields>) {
        if let Some(line) = line {
            log(event, &line);
        }
        if let Some(callback) = &self.callback {
            shielded(|| callback(event));
        } else if event.must_be_heard() && !has_log() {
            self.unheard.write(event);
        }
    }
}

/// Whether a log takes warnings.
fn has_log() -> bool {
    #[cfg(feature = "tracing")]
    return shielded(|| tracing::enabled!(tracing::Level::WARN)).unwrap_or(false);
    #[cfg(not(feature = "tracing"))]
    false
}

/// What a line of the log adds to its event.
#[derive(Default)]
#[cfg_attr(not(feature = "tracing"), expect(dead_code, reason = "there is no log"))]
pub(crate) struct LogFields {
    pub(crate) trace: Option<Trace>,
    /// Why a renewal has failed.
    pub(crate) cause: Option<BackendError>,
    /// How many events a rate-limited line stands for.
    pub(crate) count: u64,
}

#[cfg_attr(not(feature = "tracing"), expect(unused_variables, reason = "there is no log"))]
fn log(event: &Event, fields: &LogFields) {
    #[cfg(feature = "tracing")]
    shielded(|| super::write_line(event, fields));
}

#[cfg(test)]
mod tests {
    use std::sync::{OnceLock, mpsc};

    use super::*;
    use crate::error::LostReason;
    use crate::reporter::CAPACITY;

    #[test]
    fn flood_is_counted_and_spares_losses() {
        static RESUMED: OnceLock<()> = OnceLock::new();
        let (sender, delivered) = mpsc::channel();
        let callback = move |event: &Event| {
            RESUMED.wait();
            sender.send(event.clone()).unwrap();
        };
        let events = Events::new(Some(Arc::new(callback)), Reporter::new());
        let _queueing = events.reporter().enter();
        let frequent = Event::ReleaseUnknown { name: "a".into() };
        let lost = Event::Lost { name: "b".into(), reason: LostReason::Expired };
        for _ in 0..CAPACITY + 7 {
            events.notify(&frequent);
        }
        events.notify(&lost);
        RESUMED.set(()).unwrap();
        assert!(delivered.iter().take(CAPACITY).all(|event| event == frequent));
        assert_eq!(delivered.recv().unwrap(), Event::EventsDropped { count: 7 });
        assert_eq!(delivered.recv().unwrap(), lost);
        events.notify(&frequent);
        assert_eq!(delivered.recv().unwrap(), frequent, "there is room again");
    }
}
