//! What faults excuse. Each excuse names the requests that its fault has reached, and ends with them or at a known time.
//! `upset.rs` adds the excuses of faults that change the data.
//!
//! An *outage* is the failure of a connection, a client or the server. It excuses only requests of the clients that it
//! reached, and only those that began up to 3 s after its end. For these, it excuses:
//!
//! - failed and late calls, their order, and lost holds, until the request ends;
//! - that the session does not undo the request, until 3 s after the outage. That limit does not apply if the outage went on
//!   for 2 s after the request gave up;
//! - that a waiter overlooks a free lock, until 12 s after the outage;
//! - that a session still reports a quarantine that is over, until one quarantine after the outage.
//!
//! Other faults excuse less:
//!
//! - Any fault that may make waiters look absent excuses that they move back in the queue, and that a hand-over stops in a
//!   queue of 32 or more. That lasts until 12 s after the fault.
//! - An acquisition may come back after its end, and then stay or pass others, if its client was cut off. That means a silence
//!   of 29 s or more, suspends that delay a slow packet by a minute, two primaries, or an address that leads to the wrong
//!   server. It applies to the requests that began before the fault ended, until they have expired.
//! - At a new master of a fair lock, an absent waiter may stay first in the queue, until 15 s after the latest outage.
//! - Requests that began before their session had connected need not keep the order of calls or of equal waiters. While
//!   sentinels or other nodes fail, and for 3 s afterwards, they may also find no master or be kept out of the queue.
//! - If the server forgets its scripts, the requests that began before a script was back may arrive out of order.
//! - If the clock is set back, the existing holds and waiters may stay for that much longer.
//! - A task that is not polled may overlook a free lock, until 12 s after it is polled again. It may also miss the end of a
//!   cool-down that falls into its stall.
//! - A process that dies may leave its holds and waiters at the server, until they expire.
//! - The acquires of a session that drains may fail with `Closed`.
//! - A full server may refuse calls for lack of memory, until it has room again.
//! - Without the right to `PUBSUB`, a quorum lock may be refused. That fault lasts for the rest of the run.
//!
//! `backlog.rs` lists the excuses of overloaded runs, and `job_queue.rs` those of a job queue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::Entry;

/// How long calls may go on failing after an outage: one that was sent at its end may time out after 2 s, and the pause
/// before the next copy lasts up to 1 s.
const RECOVERY: Duration = Duration::from_secs(3);

/// How long a session tries at least to undo a request.
const LEAST_CLEANUP: Duration = Duration::from_secs(2);

/// How long a waiter may stay behind after an outage. It keeps its place for 10 s, and a grant that it does not claim
/// lasts as long.
pub(crate) const AFTERMATH: Duration = Duration::from_secs(20);

/// The longest lease in a run. If a session cannot reach the server to end a hold, it gives up after this time, because
/// the hold has expired by then.
const LONGEST_LEASE: Duration = Duration::from_secs(30);

/// How long a tombstone refuses the late calls of an acquisition that has ended.
const TOMBSTONE_LIFETIME: Duration = Duration::from_secs(60);

/// The calls that a fault may make fail, and the holds that it may end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reach<'a> {
    Everybody,
    /// Only those of the process with this name.
    Client(&'a str),
    /// The calls of all clients, but no holds.
    Calls,
}

/// The excuses of a run so far. Requests are known by their labels, which begin with the name of their process and a
/// space.
#[derive(Debug, Default)]
pub(super) struct Excuses {
    /// When each request began.
    began: BTreeMap<String, Instant>,
    outages: Ends,
    /// Those that are no part of a restart or a failover.
    other_outages: Ends,
    /// The last period in which some connection of a process was always silent. `None` stands for all processes.
    silences: BTreeMap<Option<String>, Range<Instant>>,
    /// Requests that began before these times may reach a server that doesn't know that they have ended.
    cut_off: Ends,
    /// Until this time waiters may be removed from the queue and come back.
    displaced_until: Option<Instant>,
    /// The lock is a fair lock, and its master has changed.
    fair_lock_has_moved: bool,
    /// Until this time a former primary answers calls.
    two_primaries_until: Option<Instant>,
    /// The longest time for which a slow network delays a packet.
    max_packet_delay: Duration,
    /// The time and the length of each suspend.
    suspends: Vec<(Instant, Duration)>,
    /// The processes that have died. Their holds and places stay until they expire.
    dead: Ends,
    /// When a session that was in use already has connected. Earlier calls keep no order, as in any outage.
    pub(super) connected: BTreeMap<String, Instant>,
    /// Until this time, sentinels or other nodes fail. A session that has not connected yet needs them.
    pub(super) others_fail_until: Option<Instant>,
    /// The last time when the server lost a key of the lock.
    lost_data: Option<Instant>,
    /// A session does not open if its first subscription is closed before it was tested.
    pub(super) closed_subscriptions: Option<Instant>,
    /// The start and the end of the last period in which the servers were full.
    pub(super) full: Option<(Instant, Instant)>,
    /// Whether the user lacks a right that the primitive needs.
    pub(super) lacks_right: bool,
    /// Requests whose holds the server has lost or shortened. Other clients may hold the lock at the same time.
    pub(super) forgotten: BTreeSet<String>,
    /// The ids, and where they are known the labels, of acquisitions whose end the server has forgotten.
    pub(super) revived: BTreeSet<String>,
    /// Requests whose holds or places last longer than their sessions think: by how much, and when that last grew.
    pub(super) prolonged: BTreeMap<String, (Duration, Instant)>,
    /// Until when the task of each of these requests was not polled.
    pub(super) stalled_until: BTreeMap<String, Instant>,
    /// The beginnings of the labels of requests whose sessions have begun to drain.
    pub(super) drained: Vec<String>,
}

/// The end of the last fault of each [`Reach`].
#[derive(Debug, Default)]
struct Ends {
    everybody: Option<Instant>,
    calls: Option<Instant>,
    clients: BTreeMap<String, Option<Instant>>,
}

impl Ends {
    fn extend(&mut self, reach: Reach<'_>, end: Instant) {
        let known = match reach {
            Reach::Everybody => &mut self.everybody,
            Reach::Calls => &mut self.calls,
            Reach::Client(process) => self.clients.entry(process.to_owned()).or_default(),
        };
        *known = Some(end).max(*known);
    }

    fn of_holds(&self, label: &str) -> Option<Instant> {
        let is_own = |process| label.strip_prefix(process).is_some_and(|it| it.starts_with(' '));
        let own = self.clients.iter().find(|(process, _)| is_own(process.as_str()));
        self.everybody.max(own.and_then(|(_, end)| *end))
    }

    fn of_calls(&self, label: &str) -> Option<Instant> {
        self.calls.max(self.of_holds(label))
    }
}

impl Excuses {
    /// Whether an outage may have made a call of this request fail or come late since this time.
    pub(super) fn calls_hit(&self, label: &str, since: Instant) -> bool {
        self.calls_hit_within(RECOVERY, label, since)
    }

    /// The same, if the effect of an outage lasts for `span` after its end.
    pub(super) fn calls_hit_within(&self, span: Duration, label: &str, since: Instant) -> bool {
        self.is_dead(label) || self.outages.of_calls(label).is_some_and(|end| since < end + span)
    }

    /// Whether a request that began at this time may have waited for its session to connect.
    pub(super) fn was_not_connected(&self, label: &str, since: Instant) -> bool {
        self.connected.iter().any(|(it, at)| since <= *at && label.starts_with(&format!("{it} ")))
    }

    /// Whether other servers may have kept the session of this request from connecting since this time.
    pub(super) fn could_not_connect(&self, label: &str, since: Instant) -> bool {
        let had_connected =
            |(it, at): (&String, &Instant)| *at < since && label.starts_with(&format!("{it} "));
        self.others_fail_until.is_some_and(|end| since < end + RECOVERY)
            && !self.connected.iter().any(had_connected)
    }

    pub(super) fn was_ever_hit(&self, label: &str) -> bool {
        self.outages.of_calls(label).is_some()
    }

    /// Whether an outage may have kept a hold of this request from being renewed since this time.
    pub(super) fn holds_hit(&self, label: &str, since: Instant) -> bool {
        self.outages.of_holds(label).is_some_and(|end| since < end + RECOVERY)
    }

    /// The same for the faults that a grace doesn't cover.
    pub(super) fn was_hit_otherwise(&self, label: &str, since: Instant) -> bool {
        self.other_outages.of_holds(label).is_some_and(|end| since < end + RECOVERY)
            || self.is_dead(label)
            || self.had_two_primaries(since)
    }

    /// Whether an outage may have kept the session from undoing a request that gave up at this time. It may have given up
    /// during a long one. After a short one, it has to catch up.
    pub(super) fn cleanup_hit(&self, label: &str, at: Instant) -> bool {
        let was_long = |end: Instant| end + self.suspended_since(at) > at + LEAST_CLEANUP;
        self.calls_hit(label, Instant::now()) || self.outages.of_calls(label).is_some_and(was_long)
    }

    /// Whether this hold or place may remain because the clock was set back. During an outage, a session gives up ending
    /// it when it should have expired.
    pub(super) fn may_outlast(&self, label: &str, entry: Option<&Entry>) -> bool {
        self.is_prolonged(label, entry)
            && self.began(label).is_some_and(|began| self.calls_hit(label, began))
    }

    /// Whether this hold or place would have expired if the clock had not been set back.
    pub(super) fn is_prolonged(&self, label: &str, entry: Option<&Entry>) -> bool {
        let ends_within = |(by, _): &(Duration, _)| entry.is_none_or(|entry| entry.left <= *by);
        self.prolonged.get(label).is_some_and(ends_within)
    }

    /// Whether a late call may bring back this acquisition, or its end may never reach the server.
    pub(super) fn may_return(&self, label: &str, entry: Option<&Entry>) -> bool {
        let was_cut_off = |end| self.began(label).is_some_and(|began| began <= end);
        self.revived.contains(label)
            || entry.is_some_and(|entry| self.revived.contains(&entry.id))
            || self.cut_off.of_calls(label).is_some_and(was_cut_off)
    }

    /// Notes when a request began, unless that is known already.
    pub(super) fn begin(&mut self, label: &str, at: Instant) {
        self.began.entry(label.to_owned()).or_insert(at);
    }

    pub(super) fn began(&self, label: &str) -> Option<Instant> {
        self.began.get(label).copied()
    }

    pub(super) fn is_dead(&self, label: &str) -> bool {
        self.dead.of_holds(label).is_some()
    }

    /// Whether a script may remove waiters that are alive.
    pub(super) fn displaces_waiters(&self) -> bool {
        self.displaced_until.is_some_and(|end| Instant::now() < end)
    }

    /// Whether a session may still take the master of a fair lock for a new one. Once it has recovered from all outages, it
    /// sees the change within 10 s, and spares them for 2 s.
    pub(super) fn may_spare_absent_waiters(&self) -> bool {
        self.fair_lock_has_moved
            && self.displaced_until.is_some_and(|end| Instant::now() < end + RECOVERY)
    }

    /// Whether a fault may have kept a lock from serving its waiters, or in their order, at any moment since this time.
    pub(super) fn was_disturbed(&self, since: Instant) -> bool {
        self.displaced_until.is_some_and(|end| since < end) || self.was_full(since)
    }

    /// Whether a former primary may have answered a call that began at this time.
    pub(super) fn had_two_primaries(&self, since: Instant) -> bool {
        self.two_primaries_until.is_some_and(|end| since <= end)
    }

    pub(super) fn lost_data(&self, since: Instant) -> bool {
        self.lost_data.is_some_and(|time| since <= time) || self.had_two_primaries(since)
    }

    pub(super) fn ever_had_two_primaries(&self) -> bool {
        self.two_primaries_until.is_some()
    }

    pub(super) fn suspended_since(&self, since: Instant) -> Duration {
        self.suspends.iter().filter(|(time, _)| *time >= since).map(|(_, span)| *span).sum()
    }

    fn displace_waiters(&mut self, end: Instant) {
        self.displaced_until = self.displaced_until.max(Some(end + AFTERMATH));
    }
}

/// For the clients, which check some promises themselves.
impl Checker {
    pub(crate) fn request_begins(&self, label: &str) {
        self.state.lock().excuses.began.insert(label.to_owned(), Instant::now());
    }

    /// Whether an outage may have made a call of this request fail or come late since this time.
    pub(crate) fn calls_hit(&self, label: &str, since: Instant) -> bool {
        self.state.lock().excuses.calls_hit(label, since)
    }

    /// The sum of all suspends since this time.
    pub(crate) fn suspended_since(&self, since: Instant) -> Duration {
        self.state.lock().excuses.suspended_since(since)
    }

    /// The task of a request stops being polled. This excuses only that the request itself overlooks a free lock.
    pub(crate) fn stalls(&self, label: &str, span: Duration) {
        self.state.lock().excuses.stalled_until.insert(label.to_owned(), Instant::now() + span);
    }
}

/// Each fault calls one of these methods to say what it excuses.
impl Checker {
    /// Some clients cannot use the server until this time.
    pub(crate) fn outage(&self, reach: Reach<'_>, end: Instant) {
        let State { excuses, grace, .. } = &mut *self.state.lock();
        excuses.displace_waiters(end);
        excuses.outages.extend(reach, end);
        if !grace.is_new_master {
            excuses.other_outages.extend(reach, end);
        }
    }

    /// A fair lock gets a new master, which does not skip absent waiters at first.
    pub(crate) fn fair_lock_moves(&self) {
        self.state.lock().excuses.fair_lock_has_moved = true;
    }

    /// An outage in which calls are held back. If it is long, they arrive after their sessions have given up ending them.
    pub(crate) fn silence(&self, reach: Reach<'_>, span: Duration) {
        let now = Instant::now();
        self.outage(reach, now + span);
        let excuses = &mut self.state.lock().excuses;
        let own = if let Reach::Client(process) = reach { Some(process.to_owned()) } else { None };
        let mut silences = std::mem::take(&mut excuses.silences);
        silences.retain(|_, silence| silence.end >= now);
        let start = silences.get(&None).map_or(now, |silence| silence.start);
        silences.entry(own.clone()).or_insert(start..now);
        for (process, silence) in silences.iter_mut().filter(|(it, _)| own.is_none() || **it == own)
        {
            silence.end = silence.end.max(now + span);
            let length = silence.end - silence.start + excuses.suspended_since(silence.start);
            if length + Duration::from_secs(1) > LONGEST_LEASE {
                excuses.cut_off.extend(
                    process.as_deref().map_or(Reach::Everybody, Reach::Client),
                    silence.end,
                );
            }
        }
        excuses.silences = silences;
    }

    /// An outage in which the calls of a process go to the wrong server, so that its releases miss their holds.
    pub(crate) fn misrouted(&self, process: &str, span: Duration) {
        self.silence(Reach::Client(process), span);
        self.state.lock().excuses.cut_off.extend(Reach::Client(process), Instant::now() + span);
    }

    /// A suspend of the clients' machine counts towards leases, so it excuses no overlap of guards: only the same as a
    /// network that is silent for this long. The timers of the simulation do not count it.
    pub(crate) fn suspend(&self, span: Duration) {
        self.state.lock().excuses.suspends.push((Instant::now(), span));
        self.silence(Reach::Everybody, Duration::ZERO);
        // Packets stay in flight during a simulated suspend, so by the server's clock they can outlast a tombstone.
        let excuses = &mut self.state.lock().excuses;
        let delay = excuses.max_packet_delay;
        if delay + excuses.suspended_since(Instant::now() - delay) >= TOMBSTONE_LIFETIME {
            excuses.cut_off.extend(Reach::Everybody, Instant::now());
        }
    }

    /// An outage in which packets take up to `delay`.
    pub(crate) fn slow_network(&self, reach: Reach<'_>, delay: Duration, end: Instant) {
        self.outage(reach, end);
        let excuses = &mut self.state.lock().excuses;
        excuses.max_packet_delay = excuses.max_packet_delay.max(delay);
    }

    /// A process has died. It releases nothing, and the other clients have to wait until its holds expire.
    pub(crate) fn died(&self, process: &str) {
        let excuses = &mut self.state.lock().excuses;
        excuses.displace_waiters(Instant::now());
        excuses.dead.extend(Reach::Client(process), Instant::now());
    }

    /// Scripts may take waiters for absent, and remove them until their next check.
    pub(crate) fn waiters_displaced(&self, span: Duration) {
        self.state.lock().excuses.displace_waiters(Instant::now() + span);
    }

    /// The server of the lock has closed all subscriptions. Calls still reach it.
    pub(crate) fn subscriptions_closed(&self) {
        self.waiters_displaced(Duration::ZERO);
        self.state.lock().excuses.closed_subscriptions = Some(Instant::now());
    }

    /// The server has lost a key of the lock, or some of its writes.
    pub(crate) fn lost_data(&self) {
        self.state.lock().excuses.lost_data = Some(Instant::now());
    }

    /// A former primary accepts writes until this time. All of them will be lost, also releases and cancellations.
    pub(crate) fn two_primaries_until(&self, end: Instant) {
        let excuses = &mut self.state.lock().excuses;
        excuses.two_primaries_until = Some(end);
        excuses.cut_off.extend(Reach::Everybody, end);
    }

    /// The user lacks a right that the primitive needs, so requests may be refused.
    pub(crate) fn lacks_right(&self) {
        self.state.lock().excuses.lacks_right = true;
    }
}
