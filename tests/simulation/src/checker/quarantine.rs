//! With a quarantine, neither lost data nor a second primary excuses an overlap (I24). Only a new history begins one, and
//! it lasts no longer than the longest lease.
//!
//! Only a forced release, an adoption and a clock that is set forward still excuse an overlap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_runtime::simulation::mark;
use tokio::time::Instant;

use super::latch::field;
use super::{Checker, State};
use crate::lock_state::LockState;
use crate::promises::Promise;
use crate::server::{Server, View};

const MARKER: &[u8] = b"lh1:quarantine";

#[derive(Debug, Default)]
pub(super) struct Quarantine {
    /// The longest lease, if the clients have the option.
    length: Option<Duration>,
    /// The label of each hold that any primary has had, by its id.
    labels: BTreeMap<String, String>,
    /// The requests that may overlap with others in spite of the quarantine.
    exempt: BTreeSet<String>,
    /// The beginnings of all markers so far, in microseconds of their servers' clocks.
    markers: BTreeSet<(String, i64)>,
    /// The hosts whose history has changed since their last marker began.
    changed: BTreeSet<String>,
    /// Until this time a marker was too young.
    until: Option<Instant>,
    /// The last time when a marker was old enough.
    was_over: Option<Instant>,
}

impl Quarantine {
    pub(super) fn longest_lease(&self) -> Option<Duration> {
        self.length
    }

    pub(super) fn was_in_force(&self, since: Instant) -> bool {
        self.until.is_some_and(|until| since <= until)
    }
}

impl State {
    /// Whether others may hold the lock beside the hold with this label.
    pub(super) fn may_overlap(&self, label: &str) -> bool {
        let Quarantine { length, exempt, .. } = &self.quarantine;
        match length {
            Some(_) => exempt.contains(label),
            None => self.excuses.forgotten.contains(label) && !self.is_protected(label),
        }
    }
}

impl Checker {
    pub(crate) fn expect_quarantine(&self, length: Duration) {
        self.state.lock().quarantine.length = Some(length);
    }

    /// Each of these servers may begin one new marker.
    pub(crate) fn history_changed<'a>(&self, servers: impl IntoIterator<Item = &'a Server>) {
        let hosts: Vec<_> = servers.into_iter().map(Server::host).collect();
        self.state.lock().quarantine.changed.extend(hosts);
    }

    /// This makes a marker look older than it is. So it no longer protects the holds that the server has lost by now.
    pub(crate) fn clock_set_forward(&self) {
        let State { quarantine, excuses, .. } = &mut *self.state.lock();
        quarantine.exempt.extend(excuses.forgotten.iter().cloned());
    }

    /// Notes the holds at the primary, or at a former one, that an operator has ended or another process has adopted.
    pub(super) fn note_taken_away(&self, lock: &LockState) {
        let Quarantine { length: Some(_), labels, exempt, .. } = &mut self.state.lock().quarantine
        else {
            return;
        };
        labels.extend(lock.holds.iter().map(|(label, hold)| (hold.id.clone(), label.clone())));
        exempt.extend(lock.taken_away.iter().filter_map(|id| labels.get(id).cloned()));
    }

    /// Checks the marker of a server after a command has changed its data.
    pub(crate) fn check_marker(&self, host: String, data: &View<'_>, time: Duration) {
        let Quarantine { length: Some(length), markers, changed, until, was_over, .. } =
            &mut self.state.lock().quarantine
        else {
            return;
        };
        let since_us = field(data, MARKER, "since");
        let age = time.checked_sub(Duration::from_micros(since_us.unsigned_abs()));
        // The server's clock may be one percent slow, and clients round up.
        if let Some(left) = age.and_then(|age| length.checked_sub(age)) {
            *until =
                (*until).max(Some(Instant::now() + left * 102 / 100 + Duration::from_millis(5)));
        }
        if since_us > 0 && age >= Some(*length) {
            *was_over = Some(Instant::now());
        }
        // A promoted replica shows the marker of another server at first.
        if age.is_some_and(|age| age.is_zero()) && markers.insert((host.clone(), since_us)) {
            self.log.add(format_args!("{host} begins a marker at {since_us}"));
            self.case(Promise::Quarantine).fails_if(
                !changed.remove(&host),
                format_args!("{host} begins a quarantine although its history is the same"),
            );
        }
    }

    /// Checks a new guard. It must have passed the gate, whether or not a forgotten hold happens to be left.
    pub(super) fn check_gate(&self, label: &str) {
        let State { quarantine, excuses, .. } = &*self.state.lock();
        if quarantine.length.is_some() {
            self.case(Promise::Gate).fails_if(
                quarantine.was_over < excuses.began(label),
                format_args!("{label} gets a guard during a quarantine"),
            );
        }
    }

    /// Checks a request that began at `since` and has ended. A session counts a quarantine from the reply that showed it,
    /// so a late reply makes it last longer.
    pub(super) fn check_quarantine(&self, label: &str, since: Instant, is_quarantined: bool) {
        let State { quarantine, excuses, .. } = &*self.state.lock();
        if is_quarantined {
            mark("a wait ended in a quarantine");
        }
        if quarantine.length.is_some() || is_quarantined {
            let (length, is_over) =
                (quarantine.length.unwrap_or_default(), !quarantine.was_in_force(since));
            self.case(Promise::Quarantine)
                .excused_if(is_over && excuses.calls_hit_within(length, label, since))
                .fails_if(
                    is_quarantined && is_over,
                    format_args!("{label} meets a quarantine that is over"),
                );
        }
    }
}
