//! Replaces the session of a client as a deployment does: it drains the session while a request is under way.

use std::time::Duration;

use super::{Client, connect};
use crate::log::log;
use crate::promises::Promise;

/// Longer than any hold of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

impl Client {
    /// The usual promises show that the request's hold lasts, and that its wait leaves nothing behind.
    pub(super) async fn drain_and_reconnect(&mut self) {
        let name = self.next_label();
        let mut task = self.fork(format!("{name} (drained)"));
        let delay = self.one_of(&[1, 20, 100, 2_000]);
        let delay = self.part_of(delay);
        let drain = async {
            tokio::time::sleep(delay).await;
            log!(self.world, "{name}: drains its session");
            self.world.checker.drains(&name);
            self.sessions[0].drain(DRAIN_TIMEOUT).await.err()
        };
        let ((), error) = tokio::join!(biased; Box::pin(task.use_once()), drain);
        let problem = |error| format!("the drain of {name} fails: {error}");
        self.world.checker.case(Promise::Drain).fails_with(error.map(problem));
        self.world.checker.reconnects(self.process.name());
        self.sessions[0] = self.process.run_in_thread(connect(&self.world, &self.process, 0)).await;
    }
}
