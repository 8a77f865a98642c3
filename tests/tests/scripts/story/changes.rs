//! The calls that only some kinds of lock have.

use leasehold_lua::inspect::EndedReply;
use leasehold_lua::mutex;
use leasehold_lua::reply::AdoptReply;
use leasehold_lua::reply::ExchangeReply;
use leasehold_lua::semaphore::PauseReply;
use leasehold_lua::{Keys, Share, fair, rwlock, semaphore};
use redis::cmd;

use super::calls::Who::{Holds, Known, New, Waits};
use super::{KINDS, Story, VERBS, keys, same};
use crate::client::Client;
use crate::rules::Kind;
use crate::server::Outcome;

impl Story<'_> {
    pub(super) fn change(&mut self, at: usize) -> Outcome {
        let (old, other) = (self.client(at, &[Holds, Holds, Holds, Known]), self.new_client(at));
        match (KINDS[at], self.random.u8(0..7)) {
            (_, 0) => {
                let (_, heir) = self.pair(at, 0, (old, Client { owner: old.owner, ..other }));
                self.adopt(at, heir)
            }
            (_, 1) | (Kind::Exclusive, 2 | 3) => self.force(at),
            (Kind::Exclusive, _) => self.cancel(at),
            (Kind::ReadWrite, _) => {
                let share = if old.writes() { Share::Read } else { Share::Exclusive };
                let new = Client { share, owner: old.owner, ..other };
                let (old, new) = self.pair(at, 1, (old, new));
                self.exchange(at, old, new)
            }
            (Kind::Semaphore, 6) => {
                let call = self.random.u32(0..8);
                let pause_ms = self.choose(&[0, 0, 0, 500, 4_000, 90_000, 7 * 86_400_000]);
                self.set_pause(call, pause_ms)
            }
            (Kind::Semaphore, _) => {
                let limit = self.random.u32(1..6);
                match self.random.u8(0..if self.seeks_lowest { 4 } else { 1 }) {
                    0 => self.set_limit(limit),
                    1 => self.overwrite_limit(limit),
                    _ => self.reset_limit(limit),
                }
            }
        }
    }

    /// The old and the new client of an exchange or an adoption. Sometimes, it returns those of an earlier call, to
    /// repeat that call.
    fn pair(&mut self, at: usize, sort: usize, new: (Client, Client)) -> (Client, Client) {
        let earlier = self.pairs.get(&(at, sort)).copied();
        // Do not repeat a call whose hold has expired: when the server has removed the hold, the copy would count as a
        // new call.
        let earlier = earlier.filter(|(_, new)| !self.locks[at].remains(new) && self.one_in(3));
        let pair = earlier.unwrap_or(new);
        self.pairs.insert((at, sort), pair);
        self.known[at].push(pair.1);
        pair
    }

    pub(crate) fn adopt(&mut self, at: usize, heir: Client) -> Outcome {
        let (words, terms) = (heir.words(), self.terms(&[at]));
        let call = match KINDS[at] {
            Kind::Exclusive => mutex::adopt(&keys(at), words.acquisition()),
            Kind::ReadWrite => rwlock::adopt(&keys(at), words.acquisition(), terms),
            Kind::Semaphore => semaphore::adopt(&keys(at), words.acquisition()),
        };
        same(&self.once(&call, AdoptReply::decode)?, &self.locks[at].adopt(&heir))
    }

    fn force(&mut self, at: usize) -> Outcome {
        let clients = [self.client(at, &[Holds, Holds, Known]), self.client(at, &[New, Known])];
        let (caller, terms) = (self.random.u32(0..2), self.terms(&[at]));
        let ids = clients.map(|client| client.id());
        let (name, ids) = (format!("caller {caller}"), [&*ids[0], &ids[1]]);
        let call = VERBS[at].force_release(&keys(at), &name, &ids, terms);
        let found = self.ask_once(at, &call, EndedReply::decode, |reply| &mut reply.again)?;
        same(&found, &self.locks[at].force(caller, &clients))
    }

    fn cancel(&mut self, at: usize) -> Outcome {
        let clients = [self.client(at, &[Waits, Waits, Known]), self.client(at, &[Waits, Known])];
        let (caller, terms) = (self.random.u32(0..2), self.terms(&[at]));
        let ids = clients.map(|client| client.id());
        let (name, ids) = (format!("caller {caller}"), [&*ids[0], &ids[1]]);
        let call = fair::cancel(&keys(at), &name, &ids, terms);
        let found = self.ask_once(at, &call, EndedReply::decode, |reply| &mut reply.again)?;
        same(&found, &self.locks[at].cancel(caller, &clients))
    }

    pub(crate) fn exchange(&mut self, at: usize, old: Client, new: Client) -> Outcome {
        let (words, terms) = (new.words(), self.terms(&[at]));
        let call = rwlock::exchange(&keys(at), &old.id(), words.acquisition(), terms);
        let again = |reply: &ExchangeReply| {
            use ExchangeReply::{Done, Refused};
            matches!(reply, Done { again: true, .. } | Refused { again: true })
        };
        let rules = |story: &mut Self| story.locks[at].exchange(&old, &new);
        self.ask(&call, ExchangeReply::decode, again, rules)?;
        self.settle_all(at)
    }

    pub(crate) fn set_pause(&mut self, number: u32, pause_ms: u64) -> Outcome {
        let at = super::SEMAPHORE;
        let call =
            semaphore::pause(&keys(at), &format!("call {number}"), pause_ms, self.terms(&[at]));
        let rules = |story: &mut Self| story.locks[at].set_pause(number, pause_ms);
        self.ask(&call, PauseReply::decode, |reply| reply.again, rules)
    }

    pub(crate) fn set_limit(&mut self, limit: u32) -> Outcome {
        let at = super::SEMAPHORE;
        let call = semaphore::set_limit(&keys(at), limit, self.terms(&[at]));
        let found = self.ask_once(at, &call, semaphore::limit_set, |again| again)?;
        same(&found, &self.locks[at].set_limit(limit))
    }

    pub(crate) fn reset_limit(&mut self, limit: u32) -> Outcome {
        let at = super::SEMAPHORE;
        let call = semaphore::reset_limit(&keys(at), limit, self.terms(&[at]));
        let found = self.ask_once(at, &call, semaphore::limit_set, |again| again)?;
        same(&found, &self.locks[at].reset_limit(limit))
    }

    /// Sets the limit without its origin, as 9957db0 has stored it. It also keeps the notes, so that the model needs only
    /// one expiry.
    pub(crate) fn overwrite_limit(&mut self, limit: u32) -> Outcome {
        let at = super::SEMAPHORE;
        let Some(until_ms) = self.locks[at].overwrite_limit(limit) else { return Ok(()) };
        let Keys { holds, notes, .. } = keys(at);
        self.log(|| format!("the limit is overwritten with {limit}"));
        self.server.ask(cmd("ZADD").arg(&*holds).arg(limit).arg("#l"))?;
        for key in [holds, notes] {
            self.server.ask(cmd("PEXPIREAT").arg(&*key).arg(until_ms))?;
        }
        self.settle(at)
    }
}
