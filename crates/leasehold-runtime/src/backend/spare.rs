//! Keeps the worker's silent connection as a *spare* until its replacement is open.
//!
//! Silence may only mean that the server stalls, and the server may refuse new connections afterwards. Renewals must not
//! depend on one. So the spare carries calls again as soon as it answers. A replacement that opens still takes over, because
//! the address may lead to another server by now.
//!
//! If the address has moved to a server that refuses connections, the spare keeps the session at the former server. A session
//! that has met no stall stays there too.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use tokio::sync::oneshot;

use super::script;
use crate::clock::{Moment, now};

/// While the spare answers, its replacement is tried at most this often.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// See the module. `H` is how calls refer to a connection. Dropping the spare lets its connection close.
pub(super) struct Spare<H> {
    pub(super) handle: H,
    redis: MultiplexedConnection,
    /// Gets a message when the connection has answered. `None` until a call needs a connection.
    answer: Option<oneshot::Receiver<()>>,
    next_attempt: Moment,
}

impl<H: Clone> Spare<H> {
    pub(super) fn new(handle: H, redis: MultiplexedConnection) -> Self {
        Self { handle, redis, answer: None, next_attempt: Moment::FIRST }
    }

    /// The connection for the next call. `replacement` returns the new one, and begins to open it if necessary.
    pub(super) fn choose(&mut self, replacement: impl FnOnce() -> H) -> H {
        if self.answer.get_or_insert_with(|| probe(self.redis.clone())).is_empty() {
            return replacement();
        }
        if self.next_attempt.passed() {
            self.next_attempt = now().plus(RETRY_INTERVAL);
            replacement();
        }
        self.handle.clone()
    }
}

/// Sends `HELLO`, which needs no permission, and waits for as long as the receiver exists. A refusal is an answer too.
fn probe(mut redis: MultiplexedConnection) -> oneshot::Receiver<()> {
    let (mut answered, answer) = oneshot::channel();
    let probing = async move {
        let reply = tokio::select! {
            biased;
            () = answered.closed() => return,
            reply = script::send(&mut redis, script::plain(&[b"HELLO"]), false) => reply,
        };
        if !reply.is_err_and(|failure| failure.needs_new_connection()) {
            _ = answered.send(());
        }
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "a connection is driven by the runtime that calls"
    )]
    drop(tokio::spawn(crate::simulation::here(probing)));
    answer
}
