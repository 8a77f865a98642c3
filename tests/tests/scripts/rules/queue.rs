//! The queue, and the marks of acquisitions that have ended.

use leasehold_lua::reply::Why;

use super::holds::Room;
use super::{CHECK_MS, GRANT_MS, Kind, Lock, Mark, WAIT_MS, Waiter};
use crate::client::Client;

/// How long marks are kept. A delayed call arrives within this time, or never.
const MARK_MS: u64 = 60_000;

impl Lock {
    pub(crate) fn position(&self, client: &Client) -> Option<usize> {
        self.waiters.iter().position(|waiter| waiter.client.number == client.number)
    }

    pub(super) fn leave(&mut self, client: &Client) {
        self.has_changed |= self.position(client).is_some();
        self.remove(client);
    }

    fn remove(&mut self, client: &Client) {
        self.waiters.retain(|waiter| waiter.client.number != client.number);
    }

    /// Extends the deadline of a waiter, because it has called.
    pub(super) fn refresh(&mut self, client: &Client) {
        let alive_until_ms = self.keep_queue();
        let polling_ms = if self.polls { GRANT_MS } else { 0 };
        let expected_ms = polling_ms.max(self.absent_ms);
        let expected_until_ms = if expected_ms > 0 { self.now_ms() + expected_ms } else { 0 };
        let waiter = self.waiters.iter_mut().find(|one| one.client.number == client.number);
        let waiter = waiter.expect("it waits");
        (waiter.alive_until_ms, waiter.expected_until_ms) = (alive_until_ms, expected_until_ms);
    }

    /// Lets the queue last until the deadline of a waiter that calls now, and returns that deadline.
    fn keep_queue(&mut self) -> u64 {
        let alive_until_ms = self.now_ms() + WAIT_MS.max(self.absent_ms);
        self.queue_until_ms = self.queue_until_ms.max(alive_until_ms);
        self.timeouts_until_ms = self.timeouts_until_ms.max(alive_until_ms);
        alive_until_ms
    }

    /// I18: a caller that re-enters has to queue until all expired holds are removed, which the model does at once. Like
    /// any waiter, it takes a ticket and prolongs the queue.
    pub(crate) fn note_wait_between_steps(&mut self, client: &Client, ticket: u64) {
        if !self.waiters.is_empty() && self.position(client).is_none() {
            self.last_ticket = self.last_ticket.max(ticket);
            self.keep_queue();
        }
    }

    /// Adds a waiter to the queue, at the place of its ticket. It goes to the end if it has no ticket, or one from the
    /// future.
    pub(super) fn enter(&mut self, client: &Client, ticket: u64) {
        self.remove(client);
        let is_old = ticket != 0 && ticket <= self.last_ticket.max(self.now_us);
        let ticket = if is_old { ticket } else { self.now_us.max(self.last_ticket + 1) };
        self.last_ticket = self.last_ticket.max(ticket);
        let (alive_until_ms, expected_until_ms) = (0, 0);
        self.waiters.push(Waiter { client: *client, ticket, alive_until_ms, expected_until_ms });
        self.waiters.sort_by_key(|waiter| waiter.ticket);
        self.refresh(client);
    }

    /// Whether a waiter is alive, and would learn of a grant.
    pub(super) fn is_present(&self, waiter: &Waiter) -> bool {
        let is_expected = waiter.expected_until_ms > self.now_ms();
        waiter.alive_until_ms > self.now_ms()
            && (is_expected || self.listening[waiter.client.inbox])
    }

    /// Grants the lock to waiters in the order of the queue, while it is free for them. Callers get their grants in the
    /// reply, and the others by a message. Waiters that are not present are passed. After a change, the first that
    /// still waits is reminded of a hold that ends before its next check.
    pub(crate) fn settle(&mut self, callers: &[Client]) {
        while let Some(waiter) = self.waiters.first().copied() {
            let client = waiter.client;
            let is_caller = callers.iter().any(|caller| caller.number == client.number);
            let (is_present, room) = (is_caller || self.is_present(&waiter), self.room(&client));
            if is_present && room == Room::Taken {
                let left_ms = self.left_ms();
                let is_early = left_ms < CHECK_MS.min(client.lease_ms);
                if std::mem::take(&mut self.has_changed) && is_early && !is_caller {
                    self.push(&client, &format!("4 {left_ms} 0"));
                }
                return;
            }
            self.leave(&client);
            match (is_present, room) {
                (true, Room::Free) if is_caller => self.take(&client, client.lease_ms),
                (true, Room::Free) => {
                    let expected_ms = waiter.expected_until_ms.saturating_sub(self.now_ms());
                    let lease_ms = client.lease_ms.min(GRANT_MS.max(expected_ms));
                    self.take(&client, lease_ms);
                    let token = self.holds.last().map_or(0, |hold| hold.token);
                    self.push(&client, &format!("1 {token} {lease_ms} {}", self.now_us));
                }
                (true, Room::Never) if !is_caller => drop(self.push(&client, "5")),
                _ => {}
            }
        }
        (self.last_ticket, self.queue_until_ms, self.timeouts_until_ms) = (0, 0, 0);
    }

    /// Sends a message. Returns whether the client's process receives it.
    pub(super) fn push(&mut self, client: &Client, message: &str) -> bool {
        let is_received = self.listening[client.inbox];
        if is_received {
            self.pushes.push((client.inbox, format!("{} {message}", client.uuid())));
        }
        is_received
    }
}

impl Lock {
    pub(super) fn mark(&mut self, mark: Mark) {
        let (now, until_ms) = (self.now_ms(), self.now_ms() + MARK_MS);
        self.marks.retain(|_, until| *until > now);
        self.marks.insert(mark, until_ms);
        self.marks_until_ms = self.marks_until_ms.max(until_ms);
    }

    pub(super) fn remembers(&self, mark: Mark) -> bool {
        self.marks.contains_key(&mark)
    }

    pub(super) fn is_cancelled(&self, client: &Client) -> bool {
        let until = self.marks.get(&Mark::Cancelled(client.number));
        until.is_some_and(|until| *until > self.now_ms())
    }

    pub(super) fn why_not_held(&self, client: &Client) -> Why {
        let has_other_holder = match self.kind {
            Kind::Exclusive => self.holds.iter().any(|hold| !hold.cools),
            Kind::ReadWrite | Kind::Semaphore => self.remembers(Mark::Adopted(client.number)),
        };
        match (self.remembers(Mark::Forced(client.number)), has_other_holder) {
            (true, _) => Why::Forced,
            (false, true) => Why::OtherHolder,
            (false, false) => Why::Absent,
        }
    }
}
