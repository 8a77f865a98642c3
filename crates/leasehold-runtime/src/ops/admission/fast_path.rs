//! Counts the calls that callers send themselves, and decides whether there is room for another.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::controller::{Bounds, MAX_DIRECT_CALLS, OVERDUE_WINDOW};
use crate::backend::{Pace, ServerHealth};
use crate::clock::{AtomicMoment, Moment, now};
use crate::handle::Core;

/// So few calls are no [surge](FastPath::surges).
const MAX_USUAL_CALLS: usize = 2 * OVERDUE_WINDOW;

/// A burst ends sooner. It has a bound, which an overload has not.
const MIN_SURGE_TIME: Duration = Duration::from_millis(50);

pub(super) struct FastPath {
    /// These count against no congestion window, because an acquire that is no longer polled would occupy it indefinitely.
    in_flight: AtomicUsize,
    /// How many were in flight when the call began that has ended last.
    a_round_trip_ago: AtomicUsize,
    /// [`Moment::NEVER`] while the calls have not doubled.
    doubled_at: AtomicMoment,
}

impl Default for FastPath {
    fn default() -> Self {
        Self {
            in_flight: AtomicUsize::new(0),
            a_round_trip_ago: AtomicUsize::new(0),
            doubled_at: AtomicMoment::new(Moment::NEVER),
        }
    }
}

impl FastPath {
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.load(Relaxed)
    }

    /// Whether the calls have more than doubled within a round trip, and that was no burst.
    fn surges(&self) -> bool {
        if self.in_flight() <= MAX_USUAL_CALLS + 2 * self.a_round_trip_ago.load(Relaxed) {
            self.doubled_at.set(Moment::NEVER);
            return false;
        }
        self.doubled_at.lower_to(now());
        self.doubled_at.get().plus(MIN_SURGE_TIME).passed()
    }
}

/// Counts a call on the fast path until it is dropped.
pub(super) struct DirectCall<'a> {
    path: &'a FastPath,
    /// How many others were in flight, if there was room for it.
    beside: Option<usize>,
}

impl<'a> DirectCall<'a> {
    /// Also returns whether the fast path has room for this call to the master of `key`.
    pub(super) fn begin(core: &'a Core, key: &[u8]) -> (Self, bool) {
        let path = &core.admission.fast_path;
        let others = path.in_flight.fetch_add(1, Relaxed);
        let is_alone = || others == 0 && core.admission.running.load(Relaxed) == 0;
        core.admission.slow_start.asked(is_alone);
        let server = core.topology.health(&core.topology.master_of(key));
        let limit = || match next_pace(core, &server) {
            Pace::Timely | Pace::Excused | Pace::Steady => MAX_DIRECT_CALLS,
            Pace::Late => OVERDUE_WINDOW,
            // Only a window can pause. Without that, a fleet of sessions with few requests would not give way.
            Pace::Saturated => 0,
        };
        let has_room = (others == 0 && !server.is_strained()) || others < limit();
        (Self { path, beside: has_room.then_some(others) }, has_room)
    }
}

impl Drop for DirectCall<'_> {
    fn drop(&mut self) {
        if let Some(others) = self.beside {
            self.path.a_round_trip_ago.store(others, Relaxed);
        }
        self.path.in_flight.fetch_sub(1, Relaxed);
    }
}

/// Judges the reply that callers are waiting for from a master.
///
/// An excuse covers no surge of calls. It would hide their overload until a fleet has sent seconds of work.
pub(super) fn next_pace(core: &Core, server: &ServerHealth) -> Pace {
    let admission = &core.admission;
    let pace = server.pace_after(server.silence().max(admission.slow_start.silence(server)));
    let is_surge = pace == Pace::Timely && server.has_excuse() && admission.fast_path.surges();
    if is_surge { Pace::Late } else { pace }
}

/// The calls on the fast path, if at this pace a window has to close its unused part.
pub(super) fn in_use_if_slow(core: &Core, pace: Pace) -> Option<usize> {
    (pace != Pace::Timely).then(|| core.admission.fast_path.in_flight())
}

/// For acquires. After a timeout, their connection sends few at a time, and each one that gives up in its queue costs a cancellation.
pub(super) fn bounds(core: &Core, server: &ServerHealth) -> Bounds {
    let overdue_direct = in_use_if_slow(core, next_pace(core, server));
    Bounds { overdue_direct, max_in_flight: server.restart_window() }
}
