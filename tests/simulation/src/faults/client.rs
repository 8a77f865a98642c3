//! Faults of the clients' processes and their machine.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::Reach;
use crate::log::log;

impl Faults {
    /// Excuses a lock that stays free although clients wait for it, because the next waiter may be frozen.
    pub(super) fn freeze(&mut self, span: Duration) {
        let Some(process) = self.draw_process().filter(|process| !process.is_frozen()) else {
            return;
        };
        log!(self.world, "FAULT: {} freezes for {span:?}", process.name());
        self.world.checker.outage(Reach::Client(process.name()), Instant::now() + span);
        process.freeze();
        let world = self.world.clone();
        drop(tokio::spawn(async move {
            sleep(span).await;
            log!(world, "{} continues", process.name());
            process.thaw();
        }));
    }

    /// Excuses a lock that stays free although clients wait for it, and the holds and waiters that the process leaves
    /// at the server. Its connections are closed, unless its whole machine dies.
    pub(super) fn kill(&mut self, _: Duration) {
        let Some(process) = self.draw_process() else { return };
        let (name, with_machine) = (process.name(), self.random.bool());
        log!(
            self.world,
            "FAULT: {name} dies{}",
            if with_machine { ", and so does its machine" } else { "" }
        );
        self.world.checker.died(name);
        process.kill();
        for server in self.world.deployment.servers().iter().filter(|_| !with_machine) {
            server.cut_process(name);
        }
    }

    /// Excuses the same as a silent network. Half of the suspends wait until a client is in the last step of its work.
    pub(super) fn suspend(&mut self, span: Duration) {
        if self.random.bool() {
            self.world.suspend(span);
        } else {
            *self.world.next_suspend.lock() = Some(span);
        }
    }

    /// Lasts until all faults end, and excuses nothing.
    pub(super) fn break_log(&mut self, _: Duration) {
        log!(self.world, "FAULT: the log and the event callback of every client panic");
        self.world.user_log.panic_until(self.until);
    }
}
