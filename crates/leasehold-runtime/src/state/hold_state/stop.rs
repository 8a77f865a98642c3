//! Tells a guard that its work has to stop (I20).
//!
//! That follows a loss, the end of the session, and the default limit of a hold. In the last two cases the lock is still
//! renewed until the guard is gone, because work that can't be cancelled would otherwise run beside the next holder.

use std::sync::{Arc, Weak};

use super::{HoldPhase, HoldState};
use crate::error::LostReason;
use crate::event::Event;
use crate::telemetry;

impl HoldState {
    /// Why the guard's work has to stop, if it has to. This checks the clock itself, so it is right even if the worker is late.
    pub(crate) fn must_stop(&self) -> Option<LostReason> {
        if let Some(reason) = self.lost() {
            return Some(reason);
        }
        let inner = self.inner.lock();
        if inner.stop.is_some() || inner.phase != HoldPhase::Held || !inner.limit.passed() {
            return inner.stop;
        }
        drop(inner);
        self.tell(LostReason::HoldLimit);
        self.inner.lock().stop
    }

    pub(crate) fn may_work(&self) -> bool {
        self.must_stop().is_none() && self.inner.lock().phase == HoldPhase::Held
    }

    /// Tells the guard to stop, and reports that once.
    pub(crate) fn tell(&self, reason: LostReason) {
        let is_over = matches!(self.inner.lock().phase, HoldPhase::Released | HoldPhase::Lost(_));
        if is_over || !self.wake(reason) {
            return;
        }
        let _queueing = self.events.reporter().enter(); // The current task may have to cancel its work next.
        telemetry::lost(&self.plan.spec, reason);
        let event = Event::StopRequested { name: self.plan.name().clone(), reason };
        self.events.emit_for(self.plan.acquisition.trace, &event);
        if let Some(on_loss) = self.on_loss.get() {
            on_loss();
        }
    }

    /// From now on, the `lost` futures of `old` watch this hold.
    pub(crate) fn replaces(&self, old: &Arc<Self>) {
        let (mut replaced, stop) = {
            let mut old = old.inner.lock();
            (std::mem::take(&mut old.replaced), old.stop)
        };
        replaced.retain(|it| it.strong_count() > 0);
        replaced.push(Arc::downgrade(old));
        let mut inner = self.inner.lock();
        inner.replaced = replaced;
        let stop = inner.stop.or(stop);
        drop(inner);
        if let Some(reason) = stop {
            self.wake(reason);
        }
    }

    /// Resolves the `lost` futures. Returns whether this is the first reason.
    pub(super) fn wake(&self, reason: LostReason) -> bool {
        let mut inner = self.inner.lock();
        let is_first = inner.stop.is_none();
        let reason = *inner.stop.get_or_insert(reason);
        let replaced = std::mem::take(&mut inner.replaced);
        drop(inner);
        self.ended.cancel();
        for old in replaced.iter().filter_map(Weak::upgrade) {
            old.wake(reason);
        }
        is_first
    }
}
