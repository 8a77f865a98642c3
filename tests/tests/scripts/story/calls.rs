//! The calls that all kinds of lock have.

use leasehold_lua::group::Group;
use leasehold_lua::inspect::{Inspection, QueueReply};
use leasehold_lua::multi::{self, Element, MultiReply};
use leasehold_lua::reply::{AcquireReply, CheckAnswer, CheckReply, ReleaseReply, RenewReply};
use leasehold_lua::{Mode, Reply, Share, WaiterTerms};

use super::{KINDS, LATCH, SEMAPHORE, SEVERAL, Story, VERBS, keys, limit, message, same, verbs};
use crate::client::{Client, INBOXES, Request, SHARED_OWNERS, Words};
use crate::rules::{Kind, Part, take_all};
use crate::server::{Outcome, evaluate, reply, reply_of};

/// The possible values of `hold_at_least`. A mutex uses only those that are shorter than any lease, because all its
/// holds end together.
const AT_LEAST_MS: [u64; 4] = [0, 0, 900, 7_000];

/// A group of clients from which one is chosen for a call.
#[derive(Clone, Copy)]
pub(super) enum Who {
    New,
    Holds,
    Waits,
    Expired,
    /// All clients that have called before.
    Known,
}
use Who::{Expired, Holds, Known, New, Waits};

impl Story<'_> {
    pub(super) fn call(&mut self) -> Outcome {
        let at = match self.random.u8(0..20) {
            0 => self.random.usize(0..VERBS.len()),
            _ => self.choose(&self.subjects.clone()),
        };
        match (at, self.random.u8(0..36)) {
            (LATCH, _) => return self.call_latch(),
            (SEVERAL, _) | (_, 24 | 25) => return self.call_several(),
            (_, 0..=10) => self.call_acquire(at),
            (_, 11..=14) => self.call_check(at),
            (_, 15..=19) => self.call_release(at),
            (_, 20 | 21) => self.call_renew(at),
            (_, 22) => self.inspect(at).and_then(|()| self.list_pages(at)),
            (_, 23) => {
                let most = self.random.u32(0..5);
                let found =
                    self.once(&VERBS[at].queue(&keys(at), most, None), QueueReply::decode)?;
                same(&found, &self.locks[at].queue(most))
            }
            _ => self.change(at),
        }?;
        let lock = &self.locks[at];
        let tickets = lock.waiters.iter().map(|waiter| (waiter.client.number, waiter.ticket));
        self.tickets.extend(tickets);
        self.tokens.push(lock.token);
        Ok(())
    }

    /// Chooses a client from one of these groups. If the group is empty, it creates a new client.
    pub(super) fn client(&mut self, at: usize, groups: &[Who]) -> Client {
        let (lock, known) = (&self.locks[at], &self.known[at]);
        let found: Vec<Client> = match groups[self.random.usize(0..groups.len())] {
            New => vec![],
            Holds => lock.holds.iter().map(|hold| hold.client).collect(),
            Waits => lock.waiters.iter().map(|waiter| waiter.client).collect(),
            Expired => known.iter().filter(|client| lock.remains(client)).copied().collect(),
            Known => known.clone(),
        };
        let found = self.random.choice(&found).copied();
        let client = found.unwrap_or_else(|| self.new_client(at));
        self.known[at].push(client);
        client
    }

    pub(super) fn new_client(&mut self, at: usize) -> Client {
        let number = self.random.u32(100..1_000_000_000);
        let owners: Vec<u32> = self.locks[at].holds.iter().map(|hold| hold.client.owner).collect();
        Client {
            number,
            owner: match self.random.u8(0..4) {
                0 => self.random.u32(0..SHARED_OWNERS),
                1 => self.random.choice(owners).unwrap_or(number),
                _ => number,
            },
            lease_ms: self.choose(&[1_000, 3_000, 5_000, 30_000, 30_000]),
            inbox: self.random.usize(0..INBOXES.len()),
            share: match KINDS[at] {
                Kind::Exclusive if number.is_multiple_of(3) => Share::Passing,
                Kind::Exclusive => Share::Exclusive,
                Kind::ReadWrite => self.choose(&[Share::Exclusive, Share::Read]),
                Kind::Semaphore => Share::Weight(self.choose(&[1, 1, 1, 2, 2, 3, 4])),
            },
        }
    }

    fn random_request(&mut self) -> Request {
        let request = Request {
            waits: !self.one_in(5),
            max_waiters: self.one_in(4).then(|| self.random.u32(0..4)),
            limit: self.choose(&[Request::ANY.limit, Request::ANY.limit, Request::ANY.limit, 4]),
            seeks_lowest: false,
        };
        if !self.seeks_lowest || self.one_in(5) {
            return request;
        }
        Request { limit: self.choose(&[2, 3, 3, 4, 4, 5, 5]), seeks_lowest: true, ..request }
    }

    fn call_acquire(&mut self, at: usize) -> Outcome {
        if self.locks[at].waiters.len() > 14 {
            return Ok(()); // a script removes up to 16 dead waiters from a full queue
        }
        let client = self.client(at, &[New, New, New, New, Known, Waits, Holds]);
        let request = self.random_request();
        self.acquire(at, client, request)
    }

    pub(crate) fn acquire(&mut self, at: usize, client: Client, request: Request) -> Outcome {
        let (words, terms) = (client.words(), self.terms(&[at]));
        let Request { waits, max_waiters, .. } = request;
        let mode = if waits { Mode::Wait { max_waiters } } else { Mode::Try };
        let (keys, acquisition) = (keys(at), words.acquisition());
        let terms =
            WaiterTerms { terms, absent_ms: self.choose_absence(at, &client), promised_ms: 0 };
        let call = verbs(at, request).acquire(&keys, limit(at, request), acquisition, mode, terms);
        let mut interim_ticket = None;
        let again = |reply: &(AcquireReply, Option<u32>)| {
            if let AcquireReply::Queued { ticket, again: true, .. } = reply.0 {
                interim_ticket = Some(ticket);
            }
            asks_again(reply)
        };
        self.ask(&call, AcquireReply::decode, again, |story| {
            story.locks[at].acquire(&client, request)
        })?;
        if let Some(ticket) = interim_ticket {
            self.locks[at].note_wait_between_steps(&client, ticket);
        }
        self.settle_all(at)
    }

    /// Acquires permits in one group. Each client gets the reply that it would get alone.
    pub(super) fn acquire_permits_together(&mut self, clients: &[Client]) -> Outcome {
        let (at, request) = (SEMAPHORE, Request::ANY);
        let (terms, mode) = (self.terms(&[at]), Mode::Wait { max_waiters: None });
        let calls = Vec::from_iter(clients.iter().map(Client::words).map(|words| {
            VERBS[at].acquire(&keys(at), limit(at, request), words.acquisition(), mode, terms)
        }));
        let mut group = Group::new(&calls[0], ());
        calls[1..].iter().for_each(|call| group.add(call, ()));
        let seen = self.server.ask(&evaluate(&group.call()))?;
        self.messages.extend(seen.messages.iter().filter_map(message));
        self.data = seen.data;
        clients.iter().enumerate().try_for_each(|(place, client)| {
            let found = reply(reply_of(&seen.reply, place, clients.len())?)?;
            let found = AcquireReply::decode(&found).map_err(|error| error.to_string())?;
            same(&found, &self.locks[at].acquire(client, request))
        })
    }

    /// Decides how long a lock waits for the waiters of the next call if they are absent. Only the scripts that the
    /// mutex shares with the fair lock can do that.
    fn choose_absence(&mut self, at: usize, client: &Client) -> u64 {
        let absent_ms = [0, 0, 0, 4_000, 15_000][client.number as usize % 5];
        self.locks[at].absent_ms = if KINDS[at] == Kind::Exclusive { absent_ms } else { 0 };
        self.locks[at].absent_ms
    }

    /// Grants the lock to all waiters that can have it. Some replies do not ask for another call, although there is
    /// more to grant.
    pub(super) fn settle_all(&mut self, at: usize) -> Outcome {
        if self.has_small_bounds {
            self.settle(at)?;
            self.locks[at].settle(&[]);
        }
        Ok(())
    }

    fn call_check(&mut self, at: usize) -> Outcome {
        let mut waiting: Vec<(Client, u64)> = vec![];
        for _ in 0..self.random.u8(1..4) {
            let client = self.client(at, &[Waits, Waits, Waits, Known]);
            let known = self.tickets.get(&client.number).copied().unwrap_or(0);
            let future = self.now_us + 60_000_000;
            let ticket = self.choose(&[known, known, known, known, 0, future]);
            // If calls do little work at once, newcomers get later tickets than in the model.
            let ticket = if self.has_small_bounds { known } else { ticket };
            let is_there = waiting.iter().any(|(other, _)| other.number == client.number);
            if !is_there && (ticket != 0 || !self.has_small_bounds) {
                waiting.push((client, ticket));
            }
        }
        let request = self.random_request();
        if waiting.is_empty() { Ok(()) } else { self.check(at, waiting, request) }
    }

    /// Checks several waiters. Each has the ticket that its client knows.
    pub(crate) fn check(
        &mut self,
        at: usize,
        mut waiting: Vec<(Client, u64)>,
        request: Request,
    ) -> Outcome {
        let (terms, mut rounds) = (self.terms(&[at]), 1);
        let absent_ms = self.choose_absence(at, &waiting[0].0);
        let words: Vec<_> = waiting.iter().map(|(client, _)| client.words()).collect();
        loop {
            let asked = words.iter().map(Words::acquisition);
            let asked = asked.zip(waiting.iter().map(|(_, ticket)| *ticket));
            let terms = WaiterTerms { terms, absent_ms, promised_ms: 0 };
            let call = verbs(at, request).check(&keys(at), limit(at, request), asked, terms);
            let found = self.once(&call, CheckReply::decode)?;
            if KINDS[at] == Kind::Semaphore {
                self.locks[at].limit_for(&waiting[0].0, request);
            }
            let expected = self.locks[at].check(&waiting);
            rounds = if found.again { 2 } else { rounds - 1 };
            if rounds == 0 {
                return same(&found, &expected);
            }
            for ((client, known), answer) in waiting.iter_mut().zip(&found.answers) {
                if let CheckAnswer::Queued { ticket, .. } = answer {
                    *known = *ticket;
                    self.locks[at].note_wait_between_steps(client, *ticket);
                }
            }
        }
    }

    fn call_release(&mut self, at: usize) -> Outcome {
        let groups = [Holds, Holds, Holds, Waits, Waits, Expired, Known, New];
        let (client, is_late) = (self.client(at, &groups), self.one_in(4));
        let at_least_ms = self.at_least_ms(at);
        self.release(at, client, is_late, at_least_ms)
    }

    pub(super) fn at_least_ms(&mut self, at: usize) -> u64 {
        let shortest = self.choose(&AT_LEAST_MS);
        if KINDS[at] == Kind::Exclusive { shortest.min(900) } else { shortest }
    }

    pub(crate) fn release(
        &mut self,
        at: usize,
        client: Client,
        is_late: bool,
        at_least_ms: u64,
    ) -> Outcome {
        let terms = self.terms(&[at]);
        let call = VERBS[at].release(&keys(at), &client.id(), is_late, at_least_ms, terms);
        let found = self.ask_once(at, &call, ReleaseReply::decode, |reply| match reply {
            ReleaseReply::Released { again }
            | ReleaseReply::Left { again, .. }
            | ReleaseReply::NotHeld { again, .. } => again,
        })?;
        same(&found, &self.locks[at].release(&client, is_late, at_least_ms, &found))
    }

    fn call_renew(&mut self, at: usize) -> Outcome {
        let mut renewed: Vec<(Client, u64)> = vec![];
        for _ in 0..self.random.u8(1..4) {
            let client = self.client(at, &[Holds, Holds, Holds, Expired, Known]);
            let lease_ms = self.choose(&[client.lease_ms, client.lease_ms, 500, 40_000]);
            renewed.push((client, lease_ms));
        }
        let renew = |(client, lease_ms): &(Client, u64)| {
            VERBS[at].renew(&keys(at), &client.id(), *lease_ms)
        };
        let mut call = renew(&renewed[0]);
        renewed[1..].iter().for_each(|one| call.join(&renew(one)));
        let found = self.once(&call, RenewReply::decode)?;
        let lock = &mut self.locks[at];
        let expected = renewed.iter().map(|(client, lease_ms)| lock.renew(client, *lease_ms));
        same(&found, &(self.now_us, expected.collect()))
    }

    pub(crate) fn inspect(&mut self, at: usize) -> Outcome {
        let call = VERBS[at].inspect(&keys(at), 100, None);
        let decode = |reply: &Reply| {
            let mut found = Inspection::decode(reply)?;
            found.holds.sort_by_key(|hold| (hold.deadline_ms, hold.id.clone()));
            Ok(found)
        };
        self.ask(&call, decode, |found| found.again, |story| story.locks[at].inspect())
    }

    fn call_several(&mut self) -> Outcome {
        let count = self.random.usize(1..4);
        let mut parts = vec![];
        for lock in self.random.choose_multiple(0..VERBS.len(), count) {
            let client = self.client(lock, &[New, New, New, New, Known]);
            parts.push(Part { lock, client, request: self.random_request() });
        }
        if self.one_in(3) && !self.parts.is_empty() {
            parts.clone_from(&self.parts);
        }
        self.parts.clone_from(&parts);
        self.take_together(&parts)
    }

    pub(super) fn take_together(&mut self, parts: &[Part]) -> Outcome {
        let at: Vec<usize> = parts.iter().map(|part| part.lock).collect();
        let terms = self.terms(&at);
        let words: Vec<_> = parts.iter().map(|part| part.client.words()).collect();
        let keys: Vec<_> = at.iter().map(|at| keys(*at)).collect();
        let element = |which: usize| Element {
            verbs: verbs(at[which], parts[which].request),
            keys: &keys[which],
            acquisition: words[which].acquisition(),
            limit: limit(parts[which].lock, parts[which].request),
        };
        let call = multi::acquire(&(0..at.len()).map(element).collect::<Vec<_>>(), terms);
        let again = |reply: &MultiReply| matches!(reply, MultiReply::Busy { again: true, .. });
        let rules = |story: &mut Self| take_all(&mut story.locks, parts);
        self.ask(&call, MultiReply::decode, again, rules)
    }
}

fn asks_again((reply, _): &(AcquireReply, Option<u32>)) -> bool {
    use AcquireReply::{Busy, Queued, Saturated};
    let (Queued { again, .. } | Busy { again, .. } | Saturated { again, .. }) = reply else {
        return false;
    };
    *again
}
