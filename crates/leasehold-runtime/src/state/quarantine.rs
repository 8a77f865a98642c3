//! The queue of holds that wait for a confirmation, in a session with a quarantine (I24).
//!
//! A server that has lost data may grant a lock that is still held. So a quarantine gives out no guard until the server
//! has gone without such a change for the longest lease. A key called the *marker* stores when that time began. A
//! *confirmation* renews holds, waits for a majority of the servers, and reads the marker. A new hold's confirmation is
//! its *gate*.
//!
//! `worker/quarantine.rs` confirms all queued holds at once. It uses a dedicated connection, because `WAIT` blocks it.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Call;
use leasehold_lua::quarantine::Past;
use tokio::sync::{Notify, oneshot};

use super::hold_state::HoldState;
use crate::backend::{Failure, Router};
use crate::clock::{Moment, now};
use crate::error::{BackendError, BackendErrorKind, after_quarantine};
use crate::options::Quarantine;
use crate::sync::Mutex;

pub(crate) struct Gate {
    pub(crate) quarantine: Quarantine,
    pub(crate) router: Router,
    /// Wakes the worker when a hold joins the queue.
    pub(crate) wake_worker: Notify,
    waiting: Mutex<Vec<ConfirmationRequest>>,
    seen: Mutex<MarkerObservation>,
}

/// What the latest replies have shown. Used to explain errors, never to let a hold pass the gate.
#[derive(Default)]
struct MarkerObservation {
    /// The beginning of the marker on the server's clock, and the end of its quarantine on ours.
    marker: Option<(u64, Moment)>,
    /// How many replicas acknowledged the last write, if they were too few.
    too_few: Option<u64>,
    /// The error from a master that has too many replicas.
    crowded: Option<Failure>,
    past: Option<Past>,
    /// When the last read of the marker was sent.
    asked: Option<Moment>,
    /// The lease of other processes, if their different quarantine settings have kept this session out from its start.
    other_lease: Option<Duration>,
    /// Since when the server has been reachable without the marker of those processes.
    missing_since: Option<Moment>,
}

/// A renewal that has to be confirmed.
pub(crate) struct ConfirmationRequest {
    pub(crate) state: Arc<HoldState>,
    pub(crate) lease: Duration,
    /// The hold is about to get its guard, so the marker has to be old enough.
    pub(crate) is_new: bool,
    /// When its caller gives up.
    pub(crate) until: Moment,
    pub(crate) reply: oneshot::Sender<Result<(), Unconfirmed>>,
}

/// Why the deadline of a hold has not moved.
#[derive(Clone)]
pub(crate) enum Unconfirmed {
    /// The hold has ended.
    Gone,
    /// The quarantine lasts this much longer.
    Young(Duration),
    /// Only this many replicas have the renewal.
    TooFew(u64),
    Failed(Failure),
}

impl Unconfirmed {
    /// Converts the cause for error types that have no variant for it.
    pub(crate) fn into_error(self) -> BackendError {
        use BackendErrorKind::{Quarantined, Server, Unreachable};
        match self {
            Self::Gone => BackendError::new(Server, "the hold ended before it was confirmed"),
            Self::Young(left) => BackendError::new(Quarantined, after_quarantine(left)),
            Self::TooFew(_) => {
                BackendError::new(Unreachable, "no majority of the servers has confirmed it")
            }
            Self::Failed(failure) => failure.error,
        }
    }
}

impl Gate {
    pub(crate) fn new(quarantine: Quarantine, router: Router) -> Self {
        Self {
            quarantine,
            router,
            wake_worker: Notify::new(),
            waiting: Mutex::default(),
            seen: Mutex::default(),
        }
    }

    /// Has the worker renew and confirm a hold, once. The worker moves its deadline.
    pub(crate) async fn ask(
        &self,
        state: &Arc<HoldState>,
        lease: Duration,
        is_new: bool,
        until: Moment,
    ) -> Result<(), Unconfirmed> {
        let (reply, answer) = oneshot::channel();
        self.waiting.lock().push(ConfirmationRequest {
            state: state.clone(),
            lease,
            is_new,
            until,
            reply,
        });
        self.wake_worker.notify_one();
        answer.await.unwrap_or(Err(Unconfirmed::Gone))
    }

    /// Takes all requests whose callers still wait. I3: a hold that is being released is not renewed.
    pub(crate) fn take_waiting(&self) -> Vec<ConfirmationRequest> {
        let mut waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.retain(|request| !request.reply.is_closed() && request.state.is_held());
        waiting
    }

    /// Records that the marker is being read now, and adds the result of the previous read to the call.
    pub(crate) fn begin_read(&self, mut read: Call) -> Call {
        let mut seen = self.seen.lock();
        seen.asked = Some(now());
        if let Some(past) = &seen.past {
            past.add_to(&mut read);
        }
        read
    }

    pub(crate) fn last_read(&self) -> Option<Moment> {
        self.seen.lock().asked
    }

    /// Records a marker, and returns whether it differs from the previous marker.
    pub(crate) fn saw_marker(&self, since_us: u64, left: Duration, past: Past) -> bool {
        let mut seen = self.seen.lock();
        seen.past = Some(past);
        seen.crowded = None;
        seen.other_lease = None;
        let before = seen.marker.replace((since_us, now().plus(left)));
        before.is_none_or(|(known_us, _)| known_us != since_us)
    }

    pub(crate) fn saw_refusal(&self, failure: &Failure) {
        self.seen.lock().crowded = failure.error.is_crowded().then(|| failure.clone());
    }

    /// Records that the marker has the different quarantine settings of other processes, which use `lease`.
    pub(crate) fn saw_other_settings(&self, lease: Duration) {
        let mut seen = self.seen.lock();
        seen.other_lease = seen.marker.is_none().then_some(lease);
        seen.missing_since = None;
    }

    /// The lease of processes with different settings, unless this session's settings have ever been accepted.
    pub(crate) fn other_lease(&self) -> Option<Duration> {
        self.seen.lock().other_lease
    }

    /// Records that the marker of the other processes is missing, and returns for how long.
    pub(crate) fn saw_no_marker(&self) -> Duration {
        now().since(*self.seen.lock().missing_since.get_or_insert_with(now))
    }

    /// Resets the time for which the marker has been missing, because no process can restore it during an outage.
    pub(crate) fn saw_outage(&self) {
        self.seen.lock().missing_since = None;
    }

    /// Whether the server has shown a marker before.
    pub(crate) fn was_fit(&self) -> bool {
        self.seen.lock().marker.is_some()
    }

    pub(crate) fn saw_replicas(&self, too_few: Option<u64>) {
        self.seen.lock().too_few = too_few;
    }

    /// How much is left of the last quarantine that was seen.
    pub(crate) fn left(&self) -> Duration {
        self.seen.lock().marker.map(|(_, end)| end.left()).unwrap_or_default()
    }

    /// The known reason why nothing is granted at present, if there is one.
    pub(crate) fn known_refusal(&self) -> Option<Unconfirmed> {
        let young = Some(self.left()).filter(|left| !left.is_zero()).map(Unconfirmed::Young);
        let seen = self.seen.lock();
        let crowded = seen.crowded.clone().map(Unconfirmed::Failed);
        crowded.or(young).or(seen.too_few.map(Unconfirmed::TooFew))
    }
}
