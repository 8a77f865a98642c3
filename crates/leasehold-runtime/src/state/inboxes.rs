//! What a session knows about its inboxes, the Pub/Sub subscriptions at its masters. `worker/inbox.rs` maintains them.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::Address;
use crate::clock::{AtomicMoment, Moment, now, sleep_until};
use crate::event::Event;

/// Whether messages arrive.
#[derive(Default)]
pub(crate) struct InboxTable {
    servers: HashMap<Address, bool>,
    /// Whether messages arrive from all servers; `None` until they have for the first time.
    are_up: Option<bool>,
}

impl InboxTable {
    pub(crate) fn is_up(&self, server: &Address) -> bool {
        self.servers.get(server) == Some(&true)
    }

    /// Records whether messages arrive from a server; `None` if it is no longer a master.
    pub(crate) fn set(&mut self, server: &Address, is_up: Option<bool>) {
        match is_up {
            Some(is_up) => self.servers.insert(server.clone(), is_up),
            None => self.servers.remove(server),
        };
    }

    /// The event to report, if any. An open inbox counts as down while its server `hangs`.
    pub(crate) fn change(&mut self, hangs: impl Fn(&Address) -> bool) -> Option<Event> {
        let are_up = self.servers.iter().all(|(server, is_up)| *is_up && !hangs(server));
        if !are_up && self.are_up.is_none() {
            return None; // The session is being opened.
        }
        let has_changed = self.are_up.replace(are_up)? != are_up;
        has_changed.then_some(if are_up { Event::InboxUp } else { Event::InboxDown })
    }
}

/// Since when a message is expected at an inbox: a waiter has queued, and nothing has arrived since.
///
/// Waiters that give up before their first check never find a missed grant, so only this shows that their inbox is dead.
pub(crate) struct Expectation {
    since: AtomicMoment,
    began: Notify,
}

impl Default for Expectation {
    fn default() -> Self {
        Self { since: AtomicMoment::new(Moment::NEVER), began: Notify::new() }
    }
}

impl Expectation {
    pub(crate) fn begin(&self) {
        if self.since.get() == Moment::NEVER {
            self.since.set(now());
            self.began.notify_one();
        }
    }

    pub(crate) fn end(&self) {
        self.since.set(Moment::NEVER);
    }

    /// Resolves when a message has been expected for `timeout`.
    pub(crate) async fn overdue(&self, timeout: Duration) {
        while !self.since.get().plus(timeout).passed() {
            if self.since.get() == Moment::NEVER {
                self.began.notified().await;
            }
            // Sleep even if the message has come already, so that a busy lock does not wake this task for each waiter.
            sleep_until(self.since.get().min(now()).plus(timeout)).await;
        }
    }
}
