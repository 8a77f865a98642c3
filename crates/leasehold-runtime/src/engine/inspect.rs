//! For operators: listing the holders and waiters of a lock, and ending holds and waits by force.
//!
//! An action first lists all entries (`listing`), and then ends the selected ones by their ids, in batches. It doesn't
//! list in between, because each forced release grants new holds, which the operator has not meant.
//!
//! A cancelled waiter that misses the message learns of the cancellation from a tombstone in `:gone`, and would
//! otherwise rejoin the queue. A lock keeps 10,000 tombstones, and each cancellation leaves two. So a long queue is
//! cancelled in rounds, and each round's waiters have time to ask Redis before the next round evicts their tombstones.

mod listing;

use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::inspect::{EndedReply, Inspection, QueueReply};
use leasehold_lua::{Call, Keys, Terms};

use super::request::Request;
use super::{ask, pause};
use crate::error::BackendError;
use crate::guard::Mode;
use crate::holder::{Holder, Queue, Waiter};
use crate::plan::Spec;
use crate::random::new_id;
use crate::session::Session;

/// How many holders or waiters are listed.
pub(super) const MAX_LISTED: u32 = 128;

/// I18: one call ends at most this many holds or waiters.
const MAX_ENDED_PER_CALL: usize = 128;

/// Leaves a fifth of a lock's tombstones to other calls.
const MAX_CANCELLED_PER_ROUND: usize = 4_000;

/// Shows who holds a lock and who waits for it, and can end that.
#[derive(Debug, Clone)]
pub struct Inspect {
    session: Session,
    spec: Arc<Spec>,
}

/// Makes a call that ends acquisitions, given a name for the call and their ids.
pub type EndCall = fn(&Keys, &str, &[&[u8]], Terms) -> Call;

impl Inspect {
    /// Inspects the lock that the spec describes.
    pub fn new(session: &Session, spec: Arc<Spec>) -> Self {
        Self { session: session.clone(), spec }
    }

    /// Inspects the lock that this request acquires.
    pub fn of<M: Mode>(request: &Request<M>) -> Self {
        Self::new(&request.session, request.spec.clone())
    }

    /// Whether the lock cannot be acquired exclusively right now; for a semaphore, whether it is full or paused.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn is_locked(&self) -> Result<bool, BackendError> {
        let (found, pause) = self.usage().await?;
        Ok(pause.is_some() || (found.used > 0 && found.used >= found.limit))
    }

    /// The state of the lock without its holds, and the rest of a semaphore's pause.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn usage(&self) -> Result<(Inspection, Option<Duration>), BackendError> {
        let found = self.inspection(0).await?;
        let pause = rest_of_pause(&found);
        Ok((found, pause))
    }

    /// The holders: at most 128, those whose leases end first.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn holders(&self) -> Result<Vec<Holder>, BackendError> {
        let Inspection { now_us, holds, .. } = self.inspection(MAX_LISTED).await?;
        Ok(holds.into_iter().map(|listed| Holder::new(listed, now_us)).collect())
    }

    /// How long the lock stays held if no hold is renewed; `None` if nobody holds it.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn remaining(&self) -> Result<Option<Duration>, BackendError> {
        let found = self.inspection(0).await?;
        let left_ms = found.ends_ms.saturating_sub(found.now_us / 1000);
        Ok((left_ms > 0).then(|| Duration::from_millis(left_ms)))
    }

    /// The queue, with its first 128 waiters.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn queue(&self) -> Result<Queue, BackendError> {
        let call = |_| self.spec.verbs.queue(self.spec.keys(), MAX_LISTED, None);
        Ok(Queue::new(QueueReply::decode(&ask(&self.session, call).await?)?))
    }

    /// Ends the holds that `which` selects, and returns those that this call has ended. Two round trips for up to
    /// 128 holds.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn force_release(
        &self,
        which: impl Fn(&Holder) -> bool,
    ) -> Result<Vec<Holder>, BackendError> {
        let holders: Vec<_> = self.all_holders().await?.into_iter().filter(which).collect();
        let verbs = self.spec.verbs;
        let call = |caller: &str, ids: &[&[u8]], terms| {
            verbs.force_release(self.spec.keys(), caller, ids, terms)
        };
        self.end(&holders, |holder| &holder.id.0, call).await
    }

    /// Removes the waiters that `which` selects from the queue, and returns those that this call has removed. `call`
    /// makes the call, for kinds that have a script for it. Two round trips for up to 128 waiters.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn cancel(
        &self,
        which: impl Fn(&Waiter) -> bool,
        call: EndCall,
    ) -> Result<Vec<Waiter>, BackendError> {
        let waiters: Vec<_> = self.all_waiters().await?.into_iter().filter(which).collect();
        let call = |caller: &str, ids: &[&[u8]], terms| call(self.spec.keys(), caller, ids, terms);
        // Even an overloaded session checks each waiter within a third of the waiter's deadline.
        let time_to_check = self.session.handle.core.settings.waiter_deadline / 2;
        let mut rounds = Vec::new();
        for round in waiters.rchunks(MAX_CANCELLED_PER_ROUND) {
            if !rounds.is_empty() {
                pause(&self.session, time_to_check).await?;
            }
            rounds.push(self.end(round, |waiter| &waiter.id.0, call).await?);
        }
        Ok(rounds.into_iter().rev().flatten().collect())
    }

    /// Ends these entries, and returns those that had not ended before. It works from the back, so that no selected waiter
    /// gets the lock because those ahead of it were cancelled.
    async fn end<T: Clone>(
        &self,
        listed: &[T],
        id: fn(&T) -> &[u8],
        call: impl Fn(&str, &[&[u8]], Terms) -> Call,
    ) -> Result<Vec<T>, BackendError> {
        let mut all_ended = Vec::new();
        for batch in listed.rchunks(MAX_ENDED_PER_CALL) {
            let caller = new_id();
            let ids: Vec<&[u8]> = batch.iter().map(id).collect();
            let ended = loop {
                let reply = ask(&self.session, |terms| call(&caller, &ids, terms)).await?;
                let EndedReply { again, ended } = EndedReply::decode(&reply)?;
                // A repeated call gets the same answer, and grants the lock to further waiters.
                if !again {
                    break ended;
                }
            };
            let entries = batch.iter().zip(ended).filter(|(_, has_ended)| *has_ended);
            all_ended.extend(entries.rev().map(|(entry, _)| entry.clone()));
        }
        all_ended.reverse();
        Ok(all_ended)
    }

    /// The state of the lock on the server, with at most `most` holds.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn inspection(&self, most: u32) -> Result<Inspection, BackendError> {
        self.page_of_holds(most, None).await
    }
}

pub(super) fn rest_of_pause(found: &Inspection) -> Option<Duration> {
    (found.pause_ms > 0).then(|| Duration::from_millis(found.pause_ms))
}
