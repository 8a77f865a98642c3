//! Faults of the server and its clock.

use std::time::Duration;

use leasehold_testing::Bytes;
use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::Reach;
use crate::lock_state::LOCK;
use crate::log::log;
use crate::primitive::Primitive;
use crate::server::Server;
use crate::world::World;

impl Faults {
    /// Excuses a lock that stays free for a while although clients wait for it.
    pub(super) fn restart(&mut self, span: Duration) {
        let down = span.min(Duration::from_secs(5));
        log!(self.world, "FAULT: the server restarts and is down for {down:?}");
        self.world.checker.disturbed_for(down);
        self.world.server.restart(down);
    }

    /// Excuses the same as a silent network.
    pub(super) fn freeze_server(&mut self, span: Duration) {
        log!(self.world, "FAULT: {} freezes for {span:?}", self.world.server.host());
        self.world.checker.silent_for(Reach::Everybody, span);
        self.world.server.freeze(span);
    }

    /// Lasts until the end of the run. The scripts do without the right, so this excuses only refusals of the quorum
    /// lock, which calls `PUBSUB` itself.
    pub(super) fn forbid_pubsub(&mut self, _: Duration) {
        log!(self.world, "FAULT: the user loses the right to PUBSUB");
        if self.world.primitive == Primitive::QuorumLock {
            self.world.checker.lacks_right();
        }
        self.world.deployment.servers().iter().for_each(|server| server.forbid(Some("PUBSUB")));
    }

    /// Excuses only that requests are refused for lack of memory.
    pub(super) fn fill(&mut self, span: Duration) {
        log!(self.world, "FAULT: the servers are full for {span:?}");
        let end = Instant::now() + span;
        self.world.checker.full_until(end);
        self.world.deployment.servers().iter().for_each(|server| server.fill_until(end));
    }

    pub(super) fn restart_without_data(&mut self, span: Duration) {
        self.world.checker.lost_token();
        self.world.checker.lost_marks();
        self.restart(span);
        log!(self.world, "FAULT: it has lost its data");
        lose_data(&self.world, Server::clear);
    }

    /// Excuses nothing.
    pub(super) fn forget_scripts(&mut self, _: Duration) {
        log!(self.world, "FAULT: the server forgets its scripts");
        self.world.checker.lost_scripts();
        self.world.server.forget_scripts();
    }

    pub(super) fn lose_key(&mut self, _: Duration) {
        let keys = self.world.server.snapshot().into_keys();
        let Some(key) = self.random.choice(keys.collect::<Vec<_>>()) else { return };
        lose_key(&self.world, &key);
    }

    /// Holds back the calls of the next waiter, but not its messages. If it gets the lock meanwhile, the server loses
    /// that hold, and then the calls arrive. Independent faults would hardly ever coincide like this.
    pub(super) fn evict_next_hold(&mut self, span: Duration) {
        let (world, span) = (self.world.clone(), span.min(Duration::from_secs(2)));
        let Some((label, _)) = world.lock_state().waiters.into_iter().next() else { return };
        for connection in world.server.connections() {
            let Some(process) = world.server.process_of(connection) else { continue };
            if label.starts_with(&format!("{process} #")) && !world.server.is_subscribed(connection)
            {
                log!(world, "FAULT: a connection of {process} is silent for {span:?}");
                world.checker.silent_for(Reach::Client(&process), span);
                world.server.silence(connection, span);
            }
        }
        let end = Instant::now() + span;
        drop(tokio::spawn(async move {
            while Instant::now() < end {
                if world.lock_state().holds.iter().any(|(holder, _)| *holder == label) {
                    return lose_key(&world, &Bytes(world.primitive.key(LOCK).into_bytes()));
                }
                sleep(Duration::from_millis(10)).await;
            }
        }));
    }

    /// Excuses nothing, because clients allow for clocks that differ by one percent.
    pub(super) fn change_clock_rate(&mut self, _: Duration) {
        let ppm = self.random.i32(-8_000..=8_000);
        log!(self.world, "FAULT: the server's clock gains {ppm} µs per second");
        self.world.server.set_clock_rate(ppm);
    }

    /// Excuses overlaps with all current holds, because their leases end too early. A current waiter may get the lock
    /// before its session reads the new time, and then it overestimates the rest of its lease. So this also excuses
    /// overlaps with waiters.
    pub(super) fn set_clock_forward(&mut self, span: Duration) {
        log!(self.world, "FAULT: the server's clock is set forward by {span:?}");
        let lock = self.world.lock_state();
        let all = lock.holds.into_iter().chain(lock.waiters);
        self.world.checker.excuse_overlap(all.map(|(label, _)| label));
        self.world.checker.clock_set_forward();
        self.world.checker.lost_marks();
        self.world.checker.disturbed_for(Duration::ZERO);
        self.world.server.set_time(self.world.server.time() + span);
    }

    /// Excuses leases and waiters that last longer by the same time.
    pub(super) fn set_clock_back(&mut self, span: Duration) {
        log!(self.world, "FAULT: the server's clock is set back by {span:?}");
        if self.random.bool() {
            self.world.server.remove_expired();
        }
        self.world.checker.clock_set_back(self.world.server.time(), span);
        self.world.checker.disturbed_for(span);
        self.world.server.set_time(self.world.server.time() - span);
    }
}

fn lose_key(world: &World, key: &Bytes) {
    log!(world, "FAULT: the server loses the key {key:?}");
    if key.0.ends_with(b":token") {
        world.checker.lost_token();
    }
    if key.0.ends_with(b":gone") {
        world.checker.lost_marks();
    }
    world.checker.disturbed_for(Duration::ZERO);
    lose_data(world, |server| server.remove(key));
}

/// Excuses overlaps with all current holds, and then lets the server lose some of its data.
fn lose_data(world: &World, lose: impl FnOnce(&Server)) {
    let before = world.lock_state();
    world.checker.excuse_overlap(before.holds.iter().map(|(label, _)| label.clone()));
    lose(&world.server);
    world.checker.holds_vanished(&before, &world.lock_state());
}
