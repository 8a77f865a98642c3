//! Compares what one group of callers gets in runs and in their controls.
//!
//! A group has three bounds:
//!
//! - A lock without a holder or waiter is never refused, and never fails or times out. One such request is a failure.
//! - The group is served at least 0.95 as often as in the control. If its waiters can only fail by a timeout, a miss is a failure
//!   at once. For other callers, it is one at five standard deviations below the control.
//! - Its median try takes at most one more round trip plus 3 ms. If batches exceed the congestion window, a faster release may
//!   make up for a slower try. A miss is a failure after three rounds and 200 tries.
//!
//! The bounds have no tolerance, but in a small group, chance alone can break one. So the workload is repeated with other
//! arrivals and the counts are pooled, until the group either meets the bound or misses it beyond doubt. After 200 rounds, any
//! miss is a failure.

use std::ops::Range;
use std::time::Duration;

use super::generator::calls_in_batches;
use super::record::{Outcome, Record, Trace};
use super::workload::{Lock, Patience, ROUND_TRIP_CHANGE, Workload};

/// A group is served at least this often, relative to the control.
const MIN_SERVED_RATIO: f64 = 0.95;

/// The median try may take one more round trip than in the control, and this much more.
const MAX_EXTRA_LATENCY: Duration = Duration::from_millis(3);

/// The calls that a session has in flight at most: those on the fast path, and a congestion window.
const MAX_IN_FLIGHT: u32 = 128 + 1024;

/// A shortfall of this many standard deviations is no accident.
const MIN_DEVIATIONS: f64 = 5.0;

/// A smaller sample says little about a median.
const MIN_TRIES: usize = 200;

/// A median needs several rounds, because the tries of one batch share their luck.
const MIN_ROUNDS: usize = 3;

/// A request that ends without a release may stay at the server for this long.
const MAX_CLEANUP_DELAY: Duration = Duration::from_millis(500);

/// The sums of all rounds so far.
#[derive(Debug)]
pub(super) struct Comparison<'a> {
    workload: &'a Workload,
    group: usize,
    rounds: usize,
    run: Service,
    control: Service,
    /// The outcomes of the requests that were denied a free lock.
    denials: Vec<Outcome>,
}

#[derive(Debug, Default)]
struct Service {
    served: usize,
    /// The sorted latencies of tries, before and after the round trip changes.
    tries: [Vec<Duration>; 2],
    /// The same, with the latency of each try's release added.
    pairs: [Vec<Duration>; 2],
}

/// A bound that a group misses.
#[derive(Debug)]
pub(super) struct Harm {
    pub(super) description: String,
    /// Whether the sample is large enough to rule out chance.
    pub(super) is_significant: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(workload: &'a Workload, group: usize) -> Self {
        Self {
            workload,
            group,
            rounds: 0,
            run: Service::default(),
            control: Service::default(),
            denials: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, run: &Trace, control: &Trace, period: &Range<Duration>) {
        self.rounds += 1;
        let are_tries = self.workload.groups[self.group].patience == Patience::Try;
        self.run.add(run.requests(self.group, period), are_tries);
        self.control.add(control.requests(self.group, period), are_tries);
        for request in run.requests(self.group, period) {
            let is_denied = !matches!(request.outcome, Outcome::Served | Outcome::Dropped);
            if is_denied && !run.records.iter().any(|other| self.may_block(other, request)) {
                self.denials.push(request.outcome.clone());
            }
        }
    }

    pub(super) fn harms(&self) -> impl Iterator<Item = Harm> {
        [self.denied_free_locks(), self.shortfall(), self.slow_tries(0), self.slow_tries(1)]
            .into_iter()
            .flatten()
    }

    fn denied_free_locks(&self) -> Option<Harm> {
        let first = self.denials.first()?;
        let count = self.denials.len();
        Some(self.harm(true, &format!("is denied {count} free locks (first: {first:?})")))
    }

    fn shortfall(&self) -> Option<Harm> {
        let served = self.run.served;
        let expected = self.control.served;
        let ratio = served as f64 / expected as f64;
        // A healthy control serves such waiters in half of their time, so bad luck explains no timeout.
        let is_certain = self.workload.groups[self.group].fails_only_by_timeout();
        // By chance, the two counts vary at most about as much as independent Poisson counts.
        let deviations = (expected as f64 - served as f64) / ((expected + served) as f64).sqrt();
        let is_significant = is_certain || deviations >= MIN_DEVIATIONS;
        let text = format!("is served {served} times instead of {expected} ({ratio:.3})");
        (ratio < MIN_SERVED_RATIO).then(|| self.harm(is_significant, &text))
    }

    /// In a burst that exceeds the congestion window, the first releases go ahead of the last tries, while the control
    /// sends them afterwards. A caller that gains in its release what it loses in its try is not harmed.
    fn slow_tries(&self, phase: usize) -> Option<Harm> {
        let round_trip = self.workload.round_trips[phase];
        let (median, pair) = self.run.medians(phase)?;
        let (expected, expected_pair) = self.control.medians(phase)?;
        let allowance = round_trip + MAX_EXTRA_LATENCY;
        let is_significant = self.rounds >= MIN_ROUNDS && self.run.tries[phase].len() >= MIN_TRIES;
        let text =
            format!("has a median try of {median:?} instead of {expected:?}, {round_trip:?} away");
        let sessions = self.workload.groups[self.group].sessions.clone();
        let exceeds_window = calls_in_batches(self.workload, sessions) > MAX_IN_FLIGHT;
        let is_compensated = exceeds_window && pair <= expected_pair + allowance;
        (median > expected + allowance && !is_compensated).then(|| self.harm(is_significant, &text))
    }

    fn harm(&self, is_significant: bool, text: &str) -> Harm {
        Harm { description: format!("group {} {text}", self.group), is_significant }
    }

    /// Whether `other` may have held or awaited the same lock while `request` was unanswered.
    fn may_block(&self, other: &Record, request: &Record) -> bool {
        let Some(shared) = self.workload.groups[request.group].shared else { return false };
        let rivals = &self.workload.groups[other.group];
        if rivals.shared != Some(shared) || std::ptr::eq(other, request) {
            return false;
        }
        // Even a refused quorum lock may hold a minority of its servers.
        let is_atomic = rivals.lock != Lock::Quorum;
        let gone = match (&other.outcome, is_atomic) {
            (Outcome::Refused, true) => return false,
            (Outcome::Served, true) => other.ended,
            _ => other.ended + MAX_CLEANUP_DELAY,
        };
        other.began <= request.answered && request.began <= gone
    }
}

impl Service {
    fn add<'a>(&mut self, requests: impl Iterator<Item = &'a Record>, are_tries: bool) {
        for request in requests {
            self.served += usize::from(request.outcome == Outcome::Served);
            if are_tries && request.outcome != Outcome::Dropped {
                let phase = usize::from(request.began >= ROUND_TRIP_CHANGE);
                self.tries[phase].push(request.latency);
                self.pairs[phase].push(request.latency + request.release_latency);
            }
        }
        self.tries.iter_mut().chain(&mut self.pairs).for_each(|latencies| latencies.sort());
    }

    /// The median of the tries, and that of the pairs.
    fn medians(&self, phase: usize) -> Option<(Duration, Duration)> {
        let median = |sorted: &[Duration]| sorted.get(sorted.len() / 2).copied();
        median(&self.tries[phase]).zip(median(&self.pairs[phase]))
    }
}
