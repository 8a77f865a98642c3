//! Metrics and spans of acquires and holds, for operators, each behind a feature of its own.
//!
//! The worker records what happens to holds, so all of that is shielded from panics of the recorder and the log.

#[cfg_attr(not(feature = "metrics"), path = "metrics_off.rs")]
mod metrics;
#[cfg_attr(not(feature = "tracing"), path = "spans_off.rs")]
mod spans;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::{Moment, now};
use crate::error::{AcquireError, LostReason};
use crate::holder::Trace;
use crate::plan::{Plan, Spec};
use crate::shield::shielded;
use crate::token::FencingToken;
pub(crate) use metrics::describe;
use spans::Span;

/// A call that is waiting for a lock, until it is dropped.
pub(crate) struct Acquiring {
    waiting: metrics::WaitMetrics,
    span: Span,
    /// `None` if nothing records how long it takes.
    since: Option<Moment>,
    outcome: &'static str,
    /// The trace of its latest attempt; 0 before the first.
    trace: AtomicU64,
}

impl Acquiring {
    pub(crate) fn begin(spec: &Spec) -> Self {
        let (waiting, span) = (metrics::WaitMetrics::begin(spec), Span::acquire(spec));
        let since = cfg!(any(feature = "metrics", feature = "tracing")).then(now);
        Self { waiting, span, since, outcome: "dropped", trace: AtomicU64::new(0) }
    }

    /// Notes the trace of an attempt, and passes its plan on.
    pub(crate) fn attempt(&self, plan: Arc<Plan>) -> Arc<Plan> {
        self.trace.store(plan.acquisition.trace.0, Ordering::Relaxed);
        plan
    }

    /// Runs the call in its span.
    pub(crate) async fn run<F: Future>(&self, call: F) -> F::Output {
        self.span.run(call).await
    }

    /// The call returns: with a hold, without one because the lock is busy, or with an error.
    pub(crate) fn ended(mut self, acquired: Result<Option<(&Plan, FencingToken)>, &AcquireError>) {
        if let Ok(Some((plan, token))) = acquired {
            // Under overload, the hold may come from the place of an equal acquire.
            *self.trace.get_mut() = plan.acquisition.trace.0;
            self.span.granted(token);
        }
        self.outcome = outcome(acquired);
    }
}

impl Drop for Acquiring {
    fn drop(&mut self) {
        let waited = self.since.map(|since| now().since(since)).unwrap_or_default();
        self.waiting.ended(self.outcome, waited);
        let trace = *self.trace.get_mut();
        self.span.ended(self.outcome, waited, (trace != 0).then_some(Trace(trace)));
    }
}

const BUSY: &str = "busy";

fn outcome<T>(acquired: Result<Option<T>, &AcquireError>) -> &'static str {
    match acquired {
        Ok(Some(_)) => "acquired",
        Ok(None) => BUSY,
        Err(AcquireError::TimedOut { .. }) => "timed_out",
        Err(AcquireError::Saturated { .. }) => "saturated",
        Err(AcquireError::Quarantined { .. }) => "quarantined",
        Err(AcquireError::Cancelled { .. }) => "cancelled",
        Err(AcquireError::ValidityTooShort { .. } | AcquireError::NotReplicated { .. }) => {
            "discarded"
        }
        Err(AcquireError::MissedTurn { .. }) => "missed_turn",
        Err(AcquireError::Closed { .. }) => "closed",
        Err(AcquireError::Backend { .. }) => "redis_error",
        Err(
            AcquireError::NeverFits { .. }
            | AcquireError::TooManyEntries { .. }
            | AcquireError::Config(_),
        ) => "refused",
    }
}

/// Counts an acquire that admission control holds back, until it is dropped.
pub(crate) struct ThrottledGauge(Option<metrics::ThrottledMetrics>);

impl ThrottledGauge {
    pub(crate) fn new(spec: &Spec) -> Self {
        Self(shielded(|| metrics::ThrottledMetrics::new(spec)))
    }
}

impl Drop for ThrottledGauge {
    fn drop(&mut self) {
        shielded(|| self.0 = None);
    }
}

/// A hold that is in a guard, until it is dropped.
pub(crate) struct Held {
    metrics: Option<metrics::HoldMetrics>,
    span: Option<Span>,
}

impl Held {
    pub(crate) fn new(plan: &Plan, token: FencingToken) -> Self {
        let metrics = shielded(|| metrics::HoldMetrics::new(&plan.spec));
        Self { metrics, span: shielded(|| Span::hold(&plan.spec, token, plan.acquisition.trace)) }
    }

    /// The hold ends because the lock was lost.
    pub(crate) fn lost(self, reason: LostReason) {
        shielded(|| self.span.as_ref().map(|span| span.lost(reason)));
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        shielded(|| self.metrics = None);
        shielded(|| self.span = None);
    }
}

/// A hold ended before it was released.
pub(crate) fn lost(spec: &Spec, reason: LostReason) {
    shielded(|| metrics::lost(spec, reason));
}

/// A renewal was answered, `lag` after it was due.
pub(crate) fn renewed(spec: &Spec, lag: Duration) {
    shielded(|| metrics::renewed(spec, lag));
}

pub(crate) fn renewal_failed(spec: &Spec) {
    shielded(|| metrics::renewal_failed(spec));
}

pub(crate) fn missed_turn(spec: &Spec) {
    shielded(|| metrics::missed_turn(spec));
}

/// A caller will go on without this lock if its server is unreachable.
pub(crate) fn may_bypass(spec: &Spec) {
    // An alert on the first bypass needs a counter that was zero before.
    shielded(|| metrics::bypassed(spec, 0));
}

/// A caller goes on without this lock.
pub(crate) fn bypassed(spec: &Spec) {
    shielded(|| metrics::bypassed(spec, 1));
}

/// A grant has come to the gate of a quarantine. An alert needs a counter that was zero before the first refusal.
pub(crate) fn at_gate(spec: &Spec, is_refused: bool) {
    shielded(|| metrics::quarantined(spec, is_refused.into()));
}
