//! A call may answer any equal acquire of its session that began before it was sent, and no other. A grant goes to the
//! oldest of them. The calls of one task keep their order all the same.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use leasehold_testing::ConnectionId;
use tokio::time::Instant;

use super::{Checker, State};
use crate::lock_state::label;
use crate::promises::Promise;
use crate::server::Call;

/// What equal requests have in common. The label stands for the process and the options.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Class {
    pub(crate) label: String,
    pub(crate) key: String,
    /// As in a call: `wait`, `try`, or `max_waiters`.
    pub(crate) mode: String,
    /// As in an id: `w`, `r`, or a number of permits.
    pub(crate) share: String,
}

/// A request of an overloaded run.
#[derive(Debug)]
pub(crate) struct Arrival {
    /// Its name in the log. The server sees only its class.
    pub(crate) name: String,
    pub(crate) class: Class,
    pub(crate) since: Instant,
    /// Requests are numbered in the order in which they begin.
    number: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// The first copy of each acquire that a server has run, by the label of its entry.
    acquires: BTreeMap<String, Seen>,
    /// The same for releases, by their ids. Only the number is known.
    releases: BTreeMap<String, usize>,
    /// For each class, when the latest acquire was sent that a server has run.
    last_sent: BTreeMap<Class, Instant>,
    /// For each process, the connection of its latest acquire, and when one last came over another than the one before.
    connections: BTreeMap<String, (ConnectionId, Option<Instant>)>,
    arrivals: u64,
    /// The equal requests that wait, by their numbers, and when a later one first got the lock.
    waiting: BTreeMap<Class, BTreeMap<u64, Option<Instant>>>,
}

#[derive(Debug)]
struct Seen {
    id: String,
    class: Class,
    sent: Instant,
    /// Calls are numbered in the order in which they run.
    number: usize,
}

/// Grants that the server makes together may reach their waiters by a reply and by a message, and so in any order.
pub(super) const LONGEST_REPLY: Duration = Duration::from_millis(10);

impl Class {
    /// Requests of a process share refusals whatever the rest of their labels is.
    fn of_refusals(&self) -> Self {
        let process = self.label.split(['(', '#']).next().unwrap_or_default();
        Self { label: process.to_owned(), ..self.clone() }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, share {}, mode {}, as {:?}", self.key, self.share, self.mode, self.label)
    }
}

impl Sharing {
    /// A call on a connection that is replaced can be overtaken. A large batch keeps the server silent for long enough.
    pub(super) fn has_changed_connection(&self, label: &str, since: Instant) -> bool {
        let mut own =
            self.connections.iter().filter(|(it, _)| label.starts_with(&format!("{it} ")));
        own.any(|(_, (_, changed))| *changed >= Some(since))
    }

    fn next_number(&self) -> usize {
        self.acquires.len() + self.releases.len()
    }
}

impl Checker {
    /// Notes the connection of an acquire that a server is about to run.
    pub(crate) fn note_connection(&self, Call { process, connection, acquire, .. }: &Call<'_>) {
        if acquire.is_none() {
            return;
        }
        let connections = &mut self.state.lock().sharing.connections;
        let latest = connections.entry((*process).to_owned()).or_insert((*connection, None));
        if latest.0 != *connection {
            *latest = (*connection, Some(Instant::now()));
        }
    }

    /// A server is about to run this call of an overloaded run.
    pub(crate) fn call_runs(&self, call: &Call<'_>) {
        self.note_delay(call);
        self.note_connection(call);
        let Call { id, sent, acquire, .. } = call;
        let mut state = self.state.lock();
        let State { sharing, excuses, .. } = &mut *state;
        let number = sharing.next_number();
        let Some(acquire) = acquire else {
            sharing.releases.entry((*id).to_owned()).or_insert(number);
            return;
        };
        let class = Class {
            label: acquire.note.rsplit('|').next().unwrap_or_default().to_owned(),
            key: acquire.key.to_owned(),
            mode: acquire.mode.to_owned(),
            share: id.split('|').nth(2).unwrap_or_default().to_owned(),
        };
        let last = sharing.last_sent.entry(class.of_refusals()).or_insert(*sent);
        *last = (*last).max(*sent);
        let label = label(acquire.note);
        excuses.begin(&label, *sent);
        let seen = Seen { id: (*id).to_owned(), class, sent: *sent, number };
        sharing.acquires.entry(label).or_insert(seen);
        drop(state);
        self.check_unanswered(call);
    }

    /// A request is about to be polled for the first time.
    pub(crate) fn arrives(&self, name: String, class: Class) -> Arrival {
        let sharing = &mut self.state.lock().sharing;
        sharing.arrivals += 1;
        Arrival { name, class, since: Instant::now(), number: sharing.arrivals }
    }

    /// Checks a request that has got a guard. `entry` is the label of its hold.
    pub(crate) fn check_place(&self, Arrival { name, class, since, .. }: &Arrival, entry: &str) {
        let problem = match self.state.lock().sharing.acquires.get(entry) {
            None => Some("a grant for which no acquire has run".to_owned()),
            Some(call) if call.class != *class => Some(format!("a grant of {}", call.class)),
            Some(call) if call.sent < *since => {
                Some(format!("a place that was taken {:?} before it began", *since - call.sent))
            }
            Some(_) => None,
        };
        self.case(Promise::OwnPlace).fails_with(problem.map(|it| format!("{name} gets {it}")));
    }

    /// Checks a request that has found the lock busy or its queue full.
    pub(crate) fn check_refusal(&self, Arrival { name, class, since, .. }: &Arrival) {
        let last_sent = self.state.lock().sharing.last_sent.get(&class.of_refusals()).copied();
        self.case(Promise::OwnRefusal).fails_if(
            last_sent < Some(*since),
            format_args!(
                "{name} is refused, but no equal call has run that was sent since it began"
            ),
        );
    }

    /// This request waits, and any equal one that begins later has to get the lock later.
    pub(crate) fn joins_equals(&self, arrival: &Arrival) {
        let waiting = &mut self.state.lock().sharing.waiting;
        waiting.entry(arrival.class.clone()).or_default().insert(arrival.number, None);
    }

    /// Checks such a request when it ends.
    pub(crate) fn leaves_equals(&self, arrival: &Arrival, is_served: bool, waits_until: Instant) {
        let Arrival { name, class, since, number } = arrival;
        let may_have_lost_grant = self.may_have_lost_grant(arrival);
        let State { sharing, excuses, quarantine, backlog, .. } = &mut *self.state.lock();
        let Some(waiting) = sharing.waiting.get_mut(class) else { return };
        let Some(passed) = waiting.remove(number) else { return };
        let now = Instant::now();
        if is_served {
            let older = waiting.range_mut(..number).rev().map(|(_, passed)| passed);
            older.take_while(|passed| passed.is_none()).for_each(|passed| *passed = Some(now));
        }
        if is_served || passed.is_some() {
            let behind = passed.map_or(Duration::ZERO, |at| now.min(waits_until) - at);
            // With a quarantine, grants that were made together may be confirmed by different calls.
            let is_shared = class.share == "r" || class.share.parse::<u32>().is_ok();
            let confirming =
                quarantine.longest_lease().filter(|_| is_shared).map(|_| backlog.longest_delay);
            self.case(Promise::OldestFirst)
                .excused_if(may_have_lost_grant)
                .excused_if(excuses.was_disturbed(*since) || quarantine.was_in_force(*since))
                .excused_if(sharing.has_changed_connection(name, *since))
                .excused_if(excuses.was_not_connected(name, *since))
                .fails_if(
                    behind > LONGEST_REPLY + confirming.unwrap_or_default(),
                    format_args!("{name} waits for {behind:?} after a later one has got the lock"),
                );
        }
    }

    /// Checks acquires that one task began to poll at `since`, in this order, and the release of `hold` that followed.
    pub(crate) fn check_task_order(&self, labels: &[String], hold: &str, since: Instant) {
        let State { sharing, excuses, .. } = &*self.state.lock();
        let acquires = labels.iter().filter_map(|label| {
            Some((format!("the acquire of {label}"), sharing.acquires.get(label)?.number))
        });
        let release = sharing.acquires.get(hold).and_then(|call| sharing.releases.get(&call.id));
        let release = release.map(|number| (format!("the release of {hold}"), *number));
        let calls: Vec<_> = acquires.chain(release).collect();
        for ((earlier, first), (later, second)) in calls.iter().zip(calls.iter().skip(1)) {
            self.case(Promise::OrderOfCalls)
                .excused_if(
                    excuses.calls_hit(hold, since) || sharing.has_changed_connection(hold, since),
                )
                .excused_if(excuses.was_not_connected(hold, since))
                .fails_if(second < first, format_args!("{later} arrives before {earlier}"));
        }
    }
}
