//! The calls that only some kinds of lock have.

use leasehold_lua::inspect::{EndedReply, Inspection, Listed, QueueReply, Waiting};
use leasehold_lua::reply::AdoptReply;
use leasehold_lua::reply::{ExchangeReply, Why};

use super::{Hold, Kind, Lock, Mark};
use crate::client::Client;

impl Lock {
    /// Replaces all holds of an owner (of one side, in a read-write lock) with a single one. It keeps the longest lease
    /// and the largest token.
    pub(crate) fn adopt(&mut self, heir: &Client) -> AdoptReply {
        if self.kind == Kind::ReadWrite {
            self.clear_remains();
        }
        if self.held(heir).is_none() {
            if !self.is_new(heir) || (self.kind == Kind::Semaphore && self.cools(heir)) {
                return AdoptReply::Cancelled;
            }
            let mut earlier = self.held_by(heir.owner);
            let has_sides = self.kind == Kind::ReadWrite;
            earlier.retain(|hold| !has_sides || hold.client.writes() == heir.writes());
            if earlier.is_empty() {
                let others =
                    self.kind == Kind::Exclusive && self.holds.iter().any(|one| !one.cools);
                return AdoptReply::NotHeld {
                    why: if others { Why::OtherHolder } else { Why::Absent },
                };
            }
            let (now, last) = (self.now_ms(), if heir.writes() { 0 } else { self.token });
            let (since, until) =
                (earlier.iter().map(|one| one.since_ms), earlier.iter().map(|one| one.until_ms));
            let hold = Hold {
                client: *heir,
                since_ms: since.fold(now, u64::min),
                until_ms: until.fold(now + heir.lease_ms, u64::max),
                token: earlier.iter().map(|hold| self.token_of(hold)).fold(last, u64::max),
                weight: earlier.iter().map(|hold| hold.weight).sum(),
                cools: false,
            };
            for Hold { client, .. } in earlier {
                self.drop_hold(&client);
                self.mark(Mark::Cancelled(client.number));
                self.mark(Mark::Adopted(client.number));
                self.push(&client, "3");
            }
            self.add(hold);
        }
        let hold = self.held(heir).expect("it holds");
        let (token, left_ms) = (self.token_of(&hold), hold.until_ms - self.now_ms());
        let permits = (self.kind == Kind::Semaphore).then_some(hold.weight);
        AdoptReply::Adopted { token, left_ms, now_us: self.now_us, permits }
    }

    /// Replaces a read lock with a write lock, or the other way round.
    pub(crate) fn exchange(&mut self, old: &Client, new: &Client) -> ExchangeReply {
        self.clear_remains();
        if self.held(new).is_none() {
            if !self.is_new(new) {
                return ExchangeReply::Cancelled;
            }
            let Some(hold) = self.held(old) else {
                let why = self.why_not_held(old);
                self.settle(&[]);
                return ExchangeReply::NotHeld { why };
            };
            if new.writes() && !self.may_join(new) {
                return ExchangeReply::Refused { again: false };
            }
            let token = if new.writes() { self.token_for(new) } else { self.token_of(&hold) };
            self.drop_hold(old);
            self.mark(Mark::Cancelled(old.number));
            self.add(Hold { client: *new, token, ..hold });
        }
        let hold = self.held(new).expect("it holds");
        let (token, left_ms) = (self.token_of(&hold), hold.until_ms - self.now_ms());
        self.settle(&[]);
        ExchangeReply::Done { again: false, token, left_ms, now_us: self.now_us }
    }

    /// Whether an exchange or an adoption may begin a hold of this client.
    fn is_new(&self, client: &Client) -> bool {
        !self.is_cancelled(client) && self.position(client).is_none()
    }

    /// Ends these holds or their cool-downs. Returns for each whether this caller has ended it, now or earlier.
    pub(crate) fn force(&mut self, caller: u32, clients: &[Client]) -> EndedReply {
        self.clear_remains();
        let end = |client: &Client| {
            if self.held(client).is_some() || self.cools(client) {
                self.mark(Mark::Forced(client.number));
                self.mark(Mark::EndedBy(caller, client.number));
                self.drop_hold(client);
                self.push(client, "2");
            }
            self.remembers(Mark::EndedBy(caller, client.number))
        };
        let ended = clients.iter().map(end).collect();
        self.has_changed = true;
        self.settle(&[]);
        EndedReply { again: false, ended }
    }

    /// Removes these waiters from the queue. Returns for each whether this caller has done so, now or earlier.
    pub(crate) fn cancel(&mut self, caller: u32, clients: &[Client]) -> EndedReply {
        let end = |client: &Client| {
            if self.position(client).is_some() {
                self.mark(Mark::Cancelled(client.number));
                self.mark(Mark::EndedBy(caller, client.number));
                self.leave(client);
                self.push(client, "6");
            }
            self.remembers(Mark::EndedBy(caller, client.number))
        };
        let ended = clients.iter().map(end).collect();
        self.has_changed = true;
        self.settle(&[]);
        EndedReply { again: false, ended }
    }
}

/// The calls that list holds and waiters.
impl Lock {
    pub(crate) fn queue(&self, most: u32) -> QueueReply {
        let first = self.waiters.iter().take(most as usize).map(|waiter| Waiting {
            id: waiter.client.id(),
            ticket: waiter.ticket,
            deadline_ms: waiter.alive_until_ms,
            note: if waiter.alive_until_ms > 0 { waiter.client.note() } else { vec![] },
        });
        let (length, waiting) = (self.waiters.len() as u64, first.collect());
        QueueReply { now_us: self.now_us, length, waiting }
    }

    pub(crate) fn inspect(&self) -> Inspection {
        let is_limited = self.kind == Kind::Semaphore;
        let mut holds: Vec<_> = self.holds.iter().map(|hold| self.listed(hold)).collect();
        holds.sort_by_key(|hold| (hold.deadline_ms, hold.id.clone()));
        Inspection {
            again: false,
            now_us: self.now_us,
            used: if is_limited { self.used() } else { u32::from(!holds.is_empty()) },
            limit: if is_limited { self.limit.unwrap_or(0) } else { 1 },
            waiters: self.waiters.len() as u64,
            ends_ms: holds.last().map_or(0, |last| last.deadline_ms),
            holds,
            unlisted: 0,
            pause_ms: self.rest_of_pause_ms(),
        }
    }

    pub(super) fn listed(&self, hold: &Hold) -> Listed {
        Listed {
            id: hold.client.id(),
            cooling: hold.cools,
            permits: if self.kind == Kind::Semaphore { hold.weight } else { 1 },
            deadline_ms: hold.until_ms,
            since_ms: hold.since_ms,
            note: hold.client.note(),
        }
    }
}
