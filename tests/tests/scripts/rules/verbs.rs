//! The calls that all kinds of lock have.

use leasehold_lua::inspect::Listed;
use leasehold_lua::reply::{
    AcquireReply, CheckAnswer, CheckReply, Occupancy, ReleaseReply, RenewReply, Why,
};

use super::holds::Room;
use super::{CHECK_MS, Hold, Kind, LIMIT_MS, Lock, Mark};
use crate::client::{Client, Request};

impl Lock {
    /// How long other clients have to wait at least. All holds of a mutex end together, so the last one counts.
    pub(super) fn left_ms(&self) -> u64 {
        let ends = self.deadlines_ms();
        let end = if self.kind == Kind::Exclusive { ends.max() } else { ends.min() };
        end.map_or(0, |end| end - self.now_ms())
    }

    fn check_ms(&self) -> u64 {
        self.left_ms().clamp(1, CHECK_MS)
    }

    /// Acquires the lock or queues. The second value is the limit of a semaphore, if the caller expected another one.
    pub(crate) fn acquire(
        &mut self,
        client: &Client,
        request: Request,
    ) -> (AcquireReply, Option<u32>) {
        if self.kind != Kind::Semaphore {
            return (self.take_or_wait(client, request), None);
        }
        let (before, server) = (self.limit, self.limit_for(client, request));
        let reply = self.take_or_wait(client, request);
        if request.seeks_lowest && before != Some(server) {
            self.settle(&[]);
        }
        (reply, (server != request.limit).then_some(server))
    }

    fn take_or_wait(&mut self, client: &Client, request: Request) -> AcquireReply {
        self.clear_remains();
        self.polls = !self.listening[client.inbox];
        if self.held(client).is_some() {
            return self.taken(client);
        }
        if self.is_cancelled(client) || self.cools(client) {
            return AcquireReply::Cancelled;
        }
        let waits = self.position(client).is_some();
        if self.may_join(client) {
            let has_joined = self.join(client);
            if waits {
                self.leave(client);
                self.settle(&[]);
            }
            return if has_joined { self.taken(client) } else { AcquireReply::TooManyEntries };
        }
        if waits {
            self.refresh(client);
        } else if !request.waits {
            return self.try_once(client);
        } else if self.room(client) == Room::Never {
            return AcquireReply::NeverFits;
        } else if request.max_waiters.is_some_and(|most| self.is_full(client, most as usize)) {
            let (retry_ms, now_us) = (self.left_ms(), self.now_us);
            return AcquireReply::Saturated { retry_ms, again: false, now_us };
        } else {
            self.enter(client, 0);
        }
        self.settle(&[*client]);
        self.outcome(client)
    }

    fn outcome(&self, client: &Client) -> AcquireReply {
        match self.position(client) {
            Some(position) => AcquireReply::Queued {
                position: position as u64,
                check_ms: self.check_ms(),
                ticket: self.waiters[position].ticket,
                again: false,
                now_us: self.now_us,
            },
            None if self.held(client).is_some() => self.taken(client),
            None => AcquireReply::NeverFits,
        }
    }

    fn taken(&self, client: &Client) -> AcquireReply {
        let hold = self.held(client).expect("it holds");
        let left_ms = hold.until_ms - self.now_ms();
        AcquireReply::Taken { token: self.token_of(&hold), left_ms, now_us: self.now_us }
    }

    fn join(&mut self, client: &Client) -> bool {
        let has_room = !self.is_crowded(client);
        if has_room {
            self.take(client, client.lease_ms);
        }
        has_room
    }

    /// Acquires the lock only if it is free and nobody waits. First, it grants expired holds to waiters.
    fn try_once(&mut self, client: &Client) -> AcquireReply {
        self.settle(&[]);
        if self.room(client) == Room::Never {
            return AcquireReply::NeverFits;
        }
        if self.is_free(client) {
            self.take(client, client.lease_ms);
            return self.taken(client);
        }
        AcquireReply::Busy { left_ms: self.left_ms(), again: false, now_us: self.now_us }
    }

    /// Whether a try can acquire the lock. If this call has just granted a read lock to the same owner, a writer has to
    /// try again.
    fn is_free(&self, client: &Client) -> bool {
        let joins = client.writes() && self.may_join(client);
        self.waiters.is_empty() && self.room(client) == Room::Free && !joins
    }

    /// Whether the queue has `most` waiters, without those that are not present.
    fn is_full(&mut self, client: &Client, most: usize) -> bool {
        if self.waiters.len() < most {
            return false;
        }
        self.settle(&[]);
        for waiter in self.waiters.clone() {
            if !self.is_present(&waiter) {
                self.leave(&waiter.client);
            }
        }
        self.waiters.len() >= most && !self.is_free(client)
    }

    /// Checks several waiters. Each has the ticket that its client knows.
    pub(crate) fn check(&mut self, waiting: &[(Client, u64)]) -> CheckReply {
        self.clear_remains();
        let heard = self.listening[waiting[0].0.inbox];
        self.polls = !heard;
        let attend = |(client, ticket): &(Client, u64)| self.attend(client, *ticket);
        let refusals: Vec<_> = waiting.iter().map(attend).collect();
        let callers = waiting.iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
        self.settle(&callers.map(|((client, _), _)| *client).collect::<Vec<_>>());
        let answers = waiting.iter().zip(refusals);
        let answers =
            answers.map(|((client, _), refusal)| refusal.unwrap_or_else(|| self.answer(client)));
        let answers = answers.collect();
        CheckReply { again: false, check_ms: self.check_ms(), now_us: self.now_us, heard, answers }
    }

    /// Updates a waiter. Returns the reason if it can no longer wait.
    fn attend(&mut self, client: &Client, ticket: u64) -> Option<CheckAnswer> {
        if self.held(client).is_some() {
            return None;
        }
        if self.is_cancelled(client) || self.cools(client) {
            return Some(CheckAnswer::Cancelled);
        }
        if self.may_join(client) {
            self.leave(client);
            return (!self.join(client)).then_some(CheckAnswer::TooManyEntries);
        }
        if self.room(client) == Room::Never {
            self.leave(client);
            return Some(CheckAnswer::NeverFits);
        }
        // A waiter without a ticket has missed its grant, and queues again.
        if ticket != 0 && self.position(client).is_some() {
            self.refresh(client);
        } else {
            self.enter(client, ticket);
        }
        None
    }

    fn answer(&self, client: &Client) -> CheckAnswer {
        match (self.held(client), self.position(client)) {
            (Some(hold), _) => CheckAnswer::Taken {
                token: self.token_of(&hold),
                left_ms: hold.until_ms - self.now_ms(),
            },
            (None, Some(at)) => {
                CheckAnswer::Queued { position: at as u64, ticket: self.waiters[at].ticket }
            }
            (None, None) => CheckAnswer::NeverFits,
        }
    }

    /// Ends a hold, or removes a waiter. `actual` is the reply of the server. It is needed because the server may name
    /// any of the holders to a waiter that leaves.
    pub(crate) fn release(
        &mut self,
        client: &Client,
        is_late: bool,
        at_least_ms: u64,
        actual: &ReleaseReply,
    ) -> ReleaseReply {
        let holds = self.held(client).is_some() || self.cools(client);
        let reply = if let Some(position) = self.position(client).filter(|_| !holds) {
            let holder = self.holder_for(client, actual);
            let (position, left_ms, now_us) = (position as u64, self.left_ms(), self.now_us);
            let is_counted = self.kind == Kind::Semaphore && self.pause.is_none();
            let occupancy = Occupancy { limit: self.limit.unwrap_or(0), used: self.used() };
            let occupancy = (is_counted && holder.is_some()).then_some(occupancy);
            self.leave(client);
            ReleaseReply::Left { again: false, position, left_ms, now_us, holder, occupancy }
        } else {
            match self.end(client, at_least_ms) {
                Ok(()) => ReleaseReply::Released { again: false },
                Err(why) => ReleaseReply::NotHeld { again: false, why },
            }
        };
        if is_late {
            self.mark(Mark::Cancelled(client.number));
        }
        self.has_changed = true;
        self.settle(&[]);
        reply
    }

    /// The holder that is named to a waiter that leaves. A read-write lock prefers one in the same process, so that a
    /// caller learns that it waited for itself. Otherwise it is the oldest of several, if the sample covers them all.
    fn holder_for(&self, client: &Client, actual: &ReleaseReply) -> Option<Listed> {
        if let Some(pause) = self.pause {
            return Some(pause.listed());
        }
        let is_own = |hold: &&Hold| hold.client.inbox == client.inbox;
        let prefers_own =
            self.kind == Kind::ReadWrite && self.holds.iter().any(|hold| is_own(&hold));
        let holders = self.holds.iter().filter(|hold| !prefers_own || is_own(hold));
        let names_oldest = self.kind != Kind::Exclusive && !prefers_own && self.holds.len() < 16;
        let mostly_cools =
            2 * self.holds.iter().filter(|hold| hold.cools).count() > self.holds.len();
        let holders = holders.filter(|hold| !names_oldest || hold.cools == mostly_cools);
        let oldest_ms = holders.clone().map(|hold| hold.since_ms).min();
        let holders = holders.filter(|hold| !names_oldest || Some(hold.since_ms) == oldest_ms);
        let mut holders = holders.map(|hold| self.listed(hold));
        let is_named = |holder: &Listed| matches!(actual, ReleaseReply::Left { holder: Some(other), .. } if other == holder);
        holders.clone().find(is_named).or_else(|| holders.next())
    }

    /// Ends a hold. If it writes, or is the last one of its owner, it still excludes others until `at_least_ms` after
    /// its grant.
    pub(super) fn end(&mut self, client: &Client, at_least_ms: u64) -> Result<(), Why> {
        if self.cools(client) {
            return Ok(());
        }
        let hold = self.held(client).ok_or_else(|| self.why_not_held(client))?;
        let is_last = self.held_by(hold.client.owner).len() == 1;
        let is_writer = self.kind == Kind::ReadWrite && client.writes();
        let mut until_ms = hold.since_ms.min(self.now_ms()) + at_least_ms;
        self.drop_hold(client);
        if until_ms > self.now_ms() && (is_last || is_writer) {
            let is_earlier = |one: &Hold| is_writer && one.cools && one.client.writes();
            let earlier = self.holds.iter().filter(|one| is_earlier(one)).map(|one| one.until_ms);
            until_ms = earlier.fold(until_ms, u64::max);
            self.holds.retain(|one| !is_earlier(one));
            self.holds.push(Hold { until_ms, cools: true, ..hold });
        }
        Ok(())
    }

    /// Renews a hold. This never shortens a lease, and never creates a hold.
    pub(crate) fn renew(&mut self, client: &Client, lease_ms: u64) -> RenewReply {
        let (now, why) = (self.now_ms(), self.why_not_held(client));
        let Some(Hold { until_ms, token, .. }) = self.held(client) else {
            return RenewReply::NotHeld { why };
        };
        if now + lease_ms > until_ms {
            self.hold_of(client).until_ms = now + lease_ms;
            self.keep_limit(now + lease_ms.max(LIMIT_MS));
        }
        RenewReply::Renewed { left_ms: until_ms.max(now + lease_ms) - now, token }
    }

    pub(super) fn hold_of(&mut self, client: &Client) -> &mut Hold {
        let is_it = |hold: &&mut Hold| hold.client.number == client.number && !hold.cools;
        self.holds.iter_mut().find(is_it).expect("it holds")
    }
}
