//! Tracks whether a majority of a quorum lock's servers still holds the lock.
//!
//! Each server has its own hold, which its session renews. While a majority remains, missing holds are reacquired in
//! the background. Once the majority is gone, the lock is lost for good.

use std::future::Future;
use std::sync::{Arc, OnceLock, Weak};

use tokio_util::sync::CancellationToken;

use super::nodes::{Nodes, majority_until};
use crate::clock::{Backoff, Moment, now};
use crate::error::LostReason;
use crate::handle::{SessionHandle, Task};
use crate::ops::Hold;
use crate::state::HoldState;
use crate::sync::Mutex;
use crate::token::FencingToken;

/// The holds of one acquisition of a quorum lock.
///
/// A hold that is not lost has existed at its server without a gap since it was granted. So if a majority is left now,
/// there was one at every moment before, provided that a later hold is added only while the others are a majority.
pub(super) struct Majority {
    pub(super) nodes: Nodes,
    /// The largest token of the first holds.
    pub(super) token: FencingToken,
    members: Mutex<Members>,
    /// When the caller got the lock. `hold_at_least` counts from here, also for a hold that is added later.
    since: Moment,
    /// The end of `hold_at_most`, which counts from when the caller got the lock.
    limit: Moment,
    end: Arc<MajorityEnd>,
}

/// How the majority ended. This may outlive the lock.
#[derive(Default)]
struct MajorityEnd {
    reason: OnceLock<LostReason>,
    /// Why the guard's work has to stop: that reason, or the one for which its holds were told to.
    stop: OnceLock<LostReason>,
    reached: CancellationToken,
}

impl MajorityEnd {
    fn stop_with(&self, reason: LostReason) {
        self.stop.get_or_init(|| reason);
        self.reached.cancel();
    }
}

/// The holds, by server. Don't check a state while this table is locked: the check may detect a loss, whose callback
/// locks the table too.
struct Members {
    holds: Vec<Option<Hold>>,
    states: Vec<Option<Arc<HoldState>>>,
    /// The lock is released or lost: no hold is added any more.
    over: bool,
}

impl Members {
    fn close(&mut self) -> Vec<Option<Hold>> {
        self.over = true;
        let none = self.holds.iter().map(|_| None).collect();
        std::mem::replace(&mut self.holds, none)
    }
}

impl Majority {
    /// Begins with the holds of a majority. The other servers are asked again.
    pub(super) fn begin(nodes: Nodes, holds: Vec<Option<Hold>>) -> Arc<Self> {
        let holds: Vec<_> = holds.into_iter().map(|hold| hold.map(Hold::hand_out)).collect();
        let state = |hold: &Option<Hold>| hold.as_ref().map(|hold| hold.state.clone());
        let states: Vec<_> = holds.iter().map(state).collect();
        let held = || states.iter().flatten();
        let this = Arc::new(Self {
            token: held().map(|state| state.token).max().unwrap_or_else(|| FencingToken::new(0)),
            since: now(),
            limit: held().map(|state| state.limit()).min().unwrap_or(Moment::NEVER),
            members: Mutex::new(Members { holds, states: states.clone(), over: false }),
            end: Arc::default(),
            nodes,
        });
        for session in this.nodes.sessions() {
            session.core.saw_token(this.token.get()); // I5, as far as this process knows
        }
        for (at, state) in states.iter().enumerate() {
            match state {
                Some(state) => this.reacquire_on_loss(at, state),
                None => this.reacquire(at),
            }
        }
        this
    }

    fn held_states(&self) -> Vec<Arc<HoldState>> {
        let states = self.members.lock().states.clone();
        states.into_iter().flatten().filter(|state| state.is_held()).collect()
    }

    /// All holds, with their sessions.
    pub(super) fn states(&self) -> Vec<(SessionHandle, Arc<HoldState>)> {
        let states = self.members.lock().states.clone();
        let all = self.nodes.sessions().cloned().zip(states);
        all.filter_map(|(session, state)| Some((session, state?))).collect()
    }

    pub(super) fn held(&self) -> usize {
        self.held_states().len()
    }

    /// How long the majority lasts without another renewal.
    pub(super) fn until(&self) -> Moment {
        let deadlines = self.held_states().iter().map(|state| state.deadline()).collect();
        majority_until(deadlines, self.nodes.majority())
    }

    /// The reason why the majority is lost, if it is. The first caller that notices releases the other holds, which
    /// are worth nothing alone.
    pub(super) fn lost(&self) -> Option<LostReason> {
        if self.end.reason.get().is_none() {
            let states = self.members.lock().states.clone();
            let held = states.iter().flatten().filter(|state| state.is_held()).count();
            if held < self.nodes.majority() {
                self.end_with(most_common_loss(&states));
            }
        }
        self.end.reason.get().copied()
    }

    /// Why the guard's work has to stop, if it has to. Holds that are only told to stop are kept (I20).
    pub(super) fn must_stop(&self) -> Option<LostReason> {
        if self.lost().is_none() && self.end.stop.get().is_none() {
            let states = self.held_states();
            let told = Vec::from_iter(states.iter().filter_map(|state| state.must_stop()));
            if let Some(reason) =
                told.first().filter(|_| states.len() - told.len() < self.nodes.majority())
            {
                self.end.stop_with(*reason);
            }
        }
        self.end.reason.get().or(self.end.stop.get()).copied()
    }

    fn end_with(&self, reason: LostReason) {
        let mut members = self.members.lock();
        if members.over {
            return;
        }
        self.end.reason.get_or_init(|| reason);
        let holds = members.close();
        drop(members);
        for hold in holds.into_iter().flatten() {
            // The current task may have to cancel its work next, so it must not wait for the end of a span.
            let _queueing = hold.session.core.events.reporter().enter();
            drop(hold);
        }
        self.end.stop_with(reason);
    }

    /// Takes all holds. No hold is added any more.
    pub(super) fn take(&self) -> Vec<Option<Hold>> {
        self.members.lock().close()
    }

    /// Registers a callback for the loss of this hold, which reacquires it if a majority remains.
    fn reacquire_on_loss(self: &Arc<Self>, at: usize, state: &Arc<HoldState>) {
        let this = Arc::downgrade(self);
        let (watched, state) = (state, Arc::downgrade(state));
        watched.on_loss(move || {
            if let Some(this) = this.upgrade()
                && this.must_stop().is_none()
                && state.upgrade().is_some_and(|state| state.known_loss().is_some())
            {
                this.reacquire(at);
            }
        });
    }

    /// Reacquires the hold at server `at`. The task runs on the worker of that server's session, and so ends with the
    /// session. Does nothing for a fixed lease, which must not be prolonged.
    fn reacquire(self: &Arc<Self>, at: usize) {
        if let Some(session) = self.nodes.sessions().nth(at)
            && self.nodes.options().renewed
        {
            session.give(Task::Run(Box::pin(reacquire(Arc::downgrade(self), at))));
        }
    }

    /// Adds a hold, if the others have been a majority until now.
    fn add(self: &Arc<Self>, at: usize, hold: Hold) {
        let state = hold.state.clone();
        state.limit_to(self.limit);
        if self.lost().is_some() {
            return;
        }
        let mut members = self.members.lock();
        if members.over {
            return;
        }
        state.plan.handed_out(self.since);
        members.states[at] = Some(state.clone());
        let before = members.holds[at].replace(hold.hand_out());
        drop(members);
        drop(before);
        self.reacquire_on_loss(at, &state);
    }

    /// Resolves when the majority is gone or told to stop. The future may outlive the lock.
    pub(super) fn until_lost(self: &Arc<Self>) -> impl Future<Output = LostReason> + Send + use<> {
        let this = Arc::downgrade(self);
        let end = self.end.clone();
        async move {
            let mut reached = std::pin::pin!(end.reached.cancelled());
            std::future::poll_fn(|context| {
                // The deadlines count even if the worker is late.
                if let Some(this) = this.upgrade() {
                    this.must_stop();
                }
                reached.as_mut().poll(context)
            })
            .await;
            end.stop.get().copied().unwrap_or(LostReason::Expired)
        }
    }
}

fn most_common_loss(states: &[Option<Arc<HoldState>>]) -> LostReason {
    let reasons: Vec<_> = states.iter().flatten().filter_map(|state| state.known_loss()).collect();
    let count = |reason: &LostReason| reasons.iter().filter(|other| *other == reason).count();
    reasons.iter().max_by_key(|reason| count(reason)).copied().unwrap_or(LostReason::Expired)
}

/// Retries until server `at` grants the lock, or the lock is released or lost. Keeps only a weak reference between
/// attempts.
async fn reacquire(majority: Weak<Majority>, at: usize) {
    let Some(lease) = majority.upgrade().map(|this| this.nodes.options().lease) else { return };
    let second = std::time::Duration::from_secs(1);
    let mut backoff = Backoff::new((lease / 6).min(second), (lease / 3).min(10 * second));
    loop {
        tokio::time::sleep(backoff.next_delay()).await;
        let Some(this) = majority.upgrade() else { return };
        if this.lost().is_some() || this.members.lock().over {
            return;
        }
        // Nobody waits for this, so it may take longer than usual.
        if let Ok(Some(hold)) = this.nodes.ask(at, lease / 10).await {
            return this.add(at, hold);
        }
    }
}
