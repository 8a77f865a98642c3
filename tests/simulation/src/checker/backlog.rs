//! The work of a server does not grow with the offered load: a session has few unanswered acquires, and few places in the
//! queue of an overloaded lock.
//!
//! These excuses apply to the checks of overloaded runs, here and in `service.rs` and `sharing.rs`:
//!
//! - A lock may be hardly used, have many places or calls, starve a waiter, or serve equal waiters out of order while the server
//!   is full, during a quarantine, and until 12 s after any fault that may make waiters look absent.
//! - Once a call has waited for 100 ms, a fair lock may be hardly used, and dropped guards may be released late, until the
//!   requests have ended.
//! - In any run, a cleanup may be late if a call has waited for 200 ms since the request gave up.
//! - A batch of calls may keep the server silent for half of a wait. The waits that end before its next reply may fail, or
//!   bypass the lock.
//! - A connection may be replaced during such a batch, or because it broke while it was idle. The requests that its process
//!   began before need not keep the order of calls or of equal waiters.
//! - `enqueue` may fail if the backlog outlasts it. So may a try, if several locks or a read-write lock are overloaded.
//! - With a quarantine, equal readers and permits may get their guards out of order, by at most the longest delay of a call.
//! - If the backlog reaches a third of a quarantine's short lease, holds may be lost, locks hardly used, and free locks not
//!   confirmed, for the rest of the run. A waiter may then be passed if a call of its process waits that long meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::sharing::LONGEST_REPLY;
use super::{Arrival, Checker, State};
use crate::lock_state::{LockState, shared_label};
use crate::overload::Overload;
use crate::promises::Promise;
use crate::server::Call;

/// The most unanswered acquires of a session: 128 on the fast path, 1,024 in the congestion window, and a few that keep
/// the order of their tasks.
const MOST_UNANSWERED: usize = 1178;

/// The most places that a session owns in the queue of a lock that grants only a few within one wait.
const MOST_PLACES: f64 = 32.0;

/// A server whose calls wait this long cannot keep up with them.
const SATURATED: Duration = Duration::from_millis(100);

/// Sessions give way at 400 ms, and need a round trip to notice.
const LONGEST_USUAL_DELAY: Duration = Duration::from_millis(800);

/// How long a waiter may take to leave the queue.
const LEAVING: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// For each process, when the server ran the acquires that may not be answered yet.
    runs: BTreeMap<String, VecDeque<Instant>>,
    /// How many acquires of each process it has run in this period.
    pub(super) acquires: BTreeMap<String, u32>,
    /// For each process, when the server ran its latest calls. The reply to the first of them has arrived.
    replies: BTreeMap<String, VecDeque<Instant>>,
    /// The longest time that a call has waited for the server, other than in an outage.
    pub(super) longest_delay: Duration,
    /// When a call last waited over 200 ms for the server. Sessions may then check their waiters up to 6 s late.
    pub(super) postponed_checks: Option<Instant>,
    /// How long each call of this period has waited.
    pub(super) delays: Vec<Duration>,
    /// When a call of each process last waited for a third of a quarantine's lease.
    long_delays: BTreeMap<String, Instant>,
}

impl Backlog {
    pub(super) fn was_saturated(&self) -> bool {
        self.longest_delay >= SATURATED
    }
}

impl Checker {
    /// Whether a quarantine keeps leases so short that a call has waited for longer than a renewal could.
    pub(super) fn outlasts_renewals(&self) -> bool {
        let State { backlog, quarantine, .. } = &*self.state.lock();
        quarantine.longest_lease().is_some_and(|lease| backlog.longest_delay >= lease / 3)
    }

    /// Whether the backlog may have kept a waiter's grant from being confirmed in time. It then joins the queue again.
    pub(super) fn may_have_lost_grant(&self, Arrival { name, since, .. }: &Arrival) -> bool {
        let is_own = |process: &String| name.starts_with(&format!("{process} "));
        self.state
            .lock()
            .backlog
            .long_delays
            .iter()
            .any(|(process, at)| at >= since && is_own(process))
    }

    /// Notes how long a call has waited, and that its process gets a reply.
    pub(super) fn note_delay(&self, Call { process, sent, .. }: &Call<'_>) {
        let State { backlog, excuses, quarantine, .. } = &mut *self.state.lock();
        if quarantine.longest_lease().is_some_and(|lease| sent.elapsed() >= lease / 3) {
            backlog.long_delays.insert((*process).to_owned(), Instant::now());
        }
        if !excuses.calls_hit(&format!("{process} "), *sent) {
            backlog.longest_delay = backlog.longest_delay.max(sent.elapsed());
        }
        backlog.delays.push(sent.elapsed());
        if sent.elapsed() > 2 * SATURATED {
            backlog.postponed_checks = Some(Instant::now());
        }
        let replies = backlog.replies.entry((*process).to_owned()).or_default();
        replies.push_back(Instant::now());
        replies.drain(..replies.partition_point(|at| at.elapsed() > LONGEST_REPLY).max(1) - 1);
    }

    /// The call that was just noted has not run. That reply does not show that the server is in service.
    pub(crate) fn call_has_not_run(&self, process: &str) {
        if let Some(replies) = self.state.lock().backlog.replies.get_mut(process) {
            replies.retain(|at| *at != Instant::now());
        }
    }

    /// Whether a process may have had no reply for half of this wait, which it has to take for an outage. The server is
    /// that silent while it runs a large batch of calls.
    pub(crate) fn seems_silent(&self, process: &str, wait: Duration) -> bool {
        let state = self.state.lock();
        let replies = state.backlog.replies.get(process).into_iter().flatten();
        let arrived = replies.rev().find(|at| at.elapsed() > LONGEST_REPLY);
        arrived.is_none_or(|at| at.elapsed() >= wait / 2)
    }

    /// Counts the acquires that the server had not run yet when this one was sent.
    pub(super) fn check_unanswered(&self, call: &Call<'_>) {
        let State { backlog, excuses, .. } = &mut *self.state.lock();
        let process = call.process;
        *backlog.acquires.entry(process.to_owned()).or_default() += 1;
        let runs = backlog.runs.entry(process.to_owned()).or_default();
        runs.drain(..runs.partition_point(|run| *run <= call.sent));
        runs.push_back(Instant::now());
        let count = runs.len();
        self.case(Promise::FewUnanswered)
            .excused_if(excuses.calls_hit(&format!("{process} "), call.sent))
            .fails_if(
                count > MOST_UNANSWERED,
                format_args!("{process} has {count} unanswered acquires"),
            );
    }

    /// Checks the median time that calls have waited for the server, in the period that began at `since`.
    pub(crate) fn check_giving_way(&self, since: Instant) {
        let mut delays = self.state.lock().backlog.delays.clone();
        delays.sort_unstable();
        let median = delays.get(delays.len() / 2).copied().unwrap_or_default();
        self.log.add(format_args!("calls have usually waited for {median:?}"));
        self.case(Promise::GivesWay).excused_if(self.was_disturbed(since)).fails_if(
            median > LONGEST_USUAL_DELAY,
            format_args!("new work does not give way: calls usually wait for {median:?}"),
        );
    }

    /// Checks a process whose equal requests share their places, at the end of the period that began at `since`.
    pub(crate) fn check_work(
        &self,
        overload: &Overload,
        process: &str,
        lock: &LockState,
        since: Instant,
    ) {
        let (label, is_excused) = (shared_label(process, "equal"), self.was_disturbed(since));
        let places = lock.waiters.iter().filter(|(waiter, _)| waiter.starts_with(&label)).count();
        let own_places = |time: Duration| overload.own_places() * (time + LEAVING).as_secs_f64();
        // The place window grows with each grant, and the first place that was too many is wasted only a whole wait later.
        let grants = f64::from(overload.limit) * overload.wait.div_duration_f64(overload.hold);
        self.case(Promise::FewPlaces).excused_if(is_excused).fails_if(
            places as f64 > MOST_PLACES.max(2.0 * grants) + own_places(overload.wait),
            format_args!("{process} has {places} places in the queue"),
        );
        // A place is replaced when it is granted, and when all have given up that began before it was taken.
        let replacements = since.elapsed().div_duration_f64(overload.wait.min(overload.hold));
        let most = MOST_PLACES * replacements + own_places(since.elapsed());
        let acquires = self.state.lock().backlog.acquires.get(process).copied().unwrap_or_default();
        self.log
            .add(format_args!("{process} has {places} places, and has sent {acquires} acquires"));
        self.case(Promise::FewCalls).excused_if(is_excused).fails_if(
            f64::from(acquires) > most,
            format_args!("{process} sends {acquires} acquires in {:?}", since.elapsed()),
        );
    }
}
