//! The congestion window of a connection: how many acquires may be in flight.
//!
//! A slow reply means either a queue at the server, which a smaller window shortens, or a distant server, which needs a
//! large window. The baseline latency tells them apart. As in BBR and in gradient limiters, it is measured again
//! whenever few calls are in flight. So if the server moves away, the window shrinks at most once, and then reopens.
//!
//! That is not enough for a fleet: its windows add up at the server, and the others' calls raise the baseline. So at a
//! *saturated* server (`backend/saturation.rs`), every window closes almost completely, and then grows again.
//!
//! A window belongs to the address of a master, so it starts afresh when the session finds another master. The acquires
//! of a passing mutex count against the worker's own bound instead.

use std::time::Duration;

use crate::backend::{MAX_HARMLESS_DELAY, Pace};

/// How many acquires of a session may be on the fast path at a time.
pub(crate) const MAX_DIRECT_CALLS: usize = 128;

/// The largest window, and the initial one. The batches of a connection carry no more calls at a time.
pub(super) const MAX_WINDOW: usize = 1024;

/// Late replies shrink the window down to one batch. With less, a busy process could not keep a semaphore fully used.
pub(super) const MIN_WINDOW: usize = 32;

/// The window while cancellations have a backlog.
const CANCELLING_WINDOW: usize = MIN_WINDOW / 2;

/// The smallest window at a saturated server.
pub(super) const SATURATED_WINDOW: usize = 1;

/// The longest pause between two calls to a saturated server.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The bound of the fast path while a reply is overdue.
pub(crate) const OVERDUE_WINDOW: usize = 4;

/// A reply is late if it takes this much longer than the baseline. Releases wait as long behind the acquires.
pub(crate) const MAX_QUEUEING_DELAY: Duration = Duration::from_millis(25);

/// Without a first reply in this time, the window shrinks to a quarter. A very slow server would otherwise get seconds of
/// work before any reply could show that.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_millis(125);

/// How much a timely reply may add to the window. That restores the fast path's number of calls in one round trip.
const MAX_GROWTH: usize = MAX_DIRECT_CALLS / MIN_WINDOW - 1;

pub(crate) struct Window {
    size: usize,
    in_flight: usize,
    pub(crate) bounds: Bounds,
    /// The lowest latency since the latest call that was sent with at most [`MIN_WINDOW`] in flight.
    baseline: Duration,
    /// The window was not fully open after the latest reply. A stall does not set this: the connection may just be
    /// dead.
    is_congested: bool,
    /// Counts towards the next slow growth.
    slow_replies: usize,
    /// The calls go in no batches, so a distant server may get more than [`MAX_WINDOW`].
    is_elastic: bool,
}

/// What leaves less room than a window's size, for as long as it lasts. The window still allows some calls, whose ends update this.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    /// The calls on the fast path, while a reply is overdue. The window takes over their room only as they end.
    pub(crate) overdue_direct: Option<usize>,
    /// Further calls would only wait in the connection's queue or at the server, where giving up costs more.
    pub(crate) max_in_flight: usize,
}

/// One call's share of the window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Permit {
    measures_baseline: bool,
}

impl Permit {
    /// When to report a stall, if this call is among the first in flight.
    pub(crate) fn stall_timeout(self) -> Option<Duration> {
        self.measures_baseline.then_some(STALL_TIMEOUT)
    }
}

/// What the dispatcher has observed about one reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LatencySample {
    pub(crate) permit: Permit,
    pub(crate) latency: Duration,
    /// A caller has blocked the thread meanwhile, so the reply may have arrived much earlier. Not set if the server is slow anyway.
    pub(crate) was_blocked: bool,
    /// If the caller has given up, the time that it has spent in the local queue. Only a latency that is long beside it
    /// counts. Otherwise throttling would sustain itself: each call is for the oldest waiter, whose time is almost up.
    pub(crate) futile_wait: Option<Duration>,
    /// Cancellations have a backlog: dropped callers join the queues in Redis faster than they leave them.
    pub(crate) cancels_wait: bool,
    pub(crate) pace: Pace,
    /// The reply is slow, and the server has shown that scripts keep it busy.
    pub(crate) shows_load: bool,
    /// Its load has delayed every reply for a while.
    pub(crate) shows_standing_queue: bool,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: MAX_WINDOW,
            in_flight: 0,
            bounds: Bounds { overdue_direct: None, max_in_flight: usize::MAX },
            baseline: Duration::MAX,
            is_congested: false,
            slow_replies: 0,
            is_elastic: false,
        }
    }
}

impl Window {
    /// A window for calls that go in no batches. It begins small, because each of the first calls may have to send its script's
    /// source.
    pub(crate) fn elastic() -> Self {
        Self { size: MAX_DIRECT_CALLS, is_elastic: true, ..Self::default() }
    }

    /// How many more calls may be sent.
    pub(crate) fn room(&self) -> usize {
        let Bounds { overdue_direct, max_in_flight } = self.bounds;
        let unused = self.size.saturating_sub(overdue_direct.unwrap_or(0)).max(OVERDUE_WINDOW);
        self.size.min(unused).min(max_in_flight).saturating_sub(self.in_flight)
    }

    pub(super) fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Whether the window has given way, and has not recovered yet.
    pub(super) fn is_narrow(&self) -> bool {
        self.size < MIN_WINDOW
    }

    /// How many calls may be in flight for a lock whose acquires have to queue. These are in no hurry, and would delay
    /// the release that they wait for. A distant server gets more, so that the same rate of calls is possible.
    pub(super) fn share_of_busy_lock(&self) -> usize {
        MAX_DIRECT_CALLS.saturating_mul(self.distance())
    }

    /// A call is sent.
    pub(crate) fn acquire(&mut self) -> Permit {
        self.in_flight += 1;
        Permit { measures_baseline: self.in_flight <= MIN_WINDOW }
    }

    /// A call has ended. An idle connection is not congested, so its next burst gets the whole window.
    pub(crate) fn release(&mut self, has_waiters: bool) {
        self.in_flight -= 1;
        if self.in_flight == 0 && !has_waiters {
            self.size = MAX_WINDOW;
            self.is_congested = false;
        }
    }

    /// A late reply shrinks the window to one less than the part in use, because only that part has an effect. A timely
    /// reply grows it. The steps are larger for a distant server, whose replies take longer to come.
    ///
    /// For a large fleet, even one call at a time is too much. So if the only call in flight finds the server saturated, a *pause*
    /// follows, which counts as a call in flight. Returns its longest time. Call [`release`](Self::release) at its end.
    #[must_use]
    pub(crate) fn adjust(&mut self, sample: LatencySample) -> Option<Duration> {
        if sample.permit.measures_baseline || sample.latency < self.baseline {
            self.baseline = sample.latency;
        }
        let smaller = self.size.min(self.in_flight) - 1;
        let shrunk_to = |floor: usize| smaller.max(floor.min(self.size));
        let is_timely = sample.latency <= self.baseline + MAX_QUEUEING_DELAY;
        let gives_way = sample.pace == Pace::Saturated && !sample.was_blocked;
        // Giving way was a mistake, and doubling would take seconds at a distant server.
        let reopens = sample.pace == Pace::Excused && self.is_narrow() && !sample.shows_load;
        if gives_way {
            mark!("new work gave way");
            self.size = shrunk_to(SATURATED_WINDOW);
        } else if sample.cancels_wait {
            // New waiters would only queue behind dead ones.
            self.size = if reopens { CANCELLING_WINDOW } else { shrunk_to(CANCELLING_WINDOW) };
        } else if reopens {
            self.size = MAX_DIRECT_CALLS;
        } else if sample.pace == Pace::Steady && self.is_narrow() {
            // It doubles in each round trip, however distant the server seems.
            self.size += 1;
        } else if sample.pace == Pace::Excused
            && self.is_elastic
            && !is_timely
            && sample.latency <= MAX_HARMLESS_DELAY
        {
            // Beside another application's scripts, a call waits for one to two turns of the server, whatever the window.
            self.grow_after(4);
        } else if (sample.pace == Pace::Late || sample.pace == Pace::Excused && self.is_narrow())
            && (self.is_narrow() || sample.shows_standing_queue && is_timely)
        {
            // One more call in each round trip. Doubling would overshoot before a saturation shows, and the baseline may
            // include the others' calls.
            self.grow_after(self.size);
        } else if is_timely {
            self.size = match self.is_elastic && sample.pace == Pace::Timely {
                true => {
                    (self.size + self.distance()).min(MAX_WINDOW.saturating_mul(self.distance()))
                }
                false => (self.size + self.distance().min(MAX_GROWTH)).min(MAX_WINDOW),
            };
        } else if !sample.was_blocked {
            self.size = shrunk_to(MIN_WINDOW);
        }
        self.is_congested = self.size < MAX_WINDOW;
        let pauses = gives_way && self.in_flight == SATURATED_WINDOW;
        self.in_flight += usize::from(pauses);
        pauses.then(|| (sample.latency * 2).min(MAX_PAUSE))
    }

    /// A reply is overdue, with `direct` calls on the fast path. So the unused part of the window closes, and replies have to
    /// open it again. Otherwise a fleet would send seconds of work before any reply could show a saturation.
    pub(crate) fn close_unused(&mut self, direct: usize) {
        self.size = self.size.min((self.in_flight + direct).max(OVERDUE_WINDOW));
    }

    pub(super) fn stalled(&mut self) {
        self.size = self.size.min(MAX_WINDOW / 4);
    }

    /// Adds one call for this many replies.
    fn grow_after(&mut self, replies: usize) {
        self.slow_replies = (self.slow_replies + 1) % replies;
        self.size += usize::from(self.slow_replies == 0 && self.size < MAX_WINDOW);
    }

    /// The longest timely latency, as a multiple of that of a nearby server.
    fn distance(&self) -> usize {
        let distance = 1 + self.baseline.as_millis() / MAX_QUEUEING_DELAY.as_millis();
        distance.try_into().unwrap_or(usize::MAX)
    }
}
