//! Faults of the server and its clock.

use std::time::Duration;

use leasehold_testing::Bytes;
use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::Reach;
use crate::clients::{DISTANT, KEEPER};
use crate::lock_state::LOCK;
use crate::log::log;
use crate::primitive::Primitive;
use crate::world::{World, process_of};

impl Faults {
    /// Excuses failed calls and holds that expire meanwhile, and begins a new history.
    pub(super) fn restart(&mut self, span: Duration) {
        restart(&self.world, span, false);
    }

    /// Excuses the same as a silent network.
    pub(super) fn freeze_server(&mut self, span: Duration) {
        log!(self.world, "FAULT: {} freezes for {span:?}", self.world.server.host());
        self.world.checker.silence(Reach::Everybody, span);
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
        restart(&self.world, span, true);
    }

    /// Cuts holders off from one new master, and lets them reach the next in time. Independent faults would hardly ever
    /// coincide like this.
    pub(super) fn miss_a_master(&mut self, span: Duration) {
        const SECOND_RESTART: Duration = Duration::from_secs(6);
        let (world, span, now) =
            (self.world.clone(), span.min(SECOND_RESTART / 10), Instant::now());
        let absence = SECOND_RESTART + 2 * span;
        if now + absence >= self.until {
            return;
        }
        let holder = world.lock_state().holds.into_iter().next();
        for process in holder.iter().filter_map(|(label, _)| process_of(label)).chain([KEEPER]) {
            log!(world, "FAULT: {process} misses a master");
            world.checker.silence(Reach::Client(process), absence);
            world.server.silence_process(process, absence);
        }
        *world.partition.lock() = Some(now..now + 2 * SECOND_RESTART);
        restart(&world, span, true);
        drop(tokio::spawn(async move {
            sleep(SECOND_RESTART).await;
            if world.lock_servers().contains(&world.server) {
                restart(&world, span, true);
            }
        }));
    }

    /// Excuses only the order of the calls that have to be sent again.
    pub(super) fn forget_scripts(&mut self, _: Duration) {
        log!(self.world, "FAULT: the server forgets its scripts");
        self.world.checker.lost_scripts();
        self.world.server.forget_scripts();
    }

    pub(super) fn lose_key(&mut self, _: Duration) {
        let keys = self.world.server.snapshot_with_marker().into_keys();
        let Some(key) = self.random.choice(keys.collect::<Vec<_>>()) else { return };
        lose_key(&self.world, &key);
    }

    /// Holds back the calls of the next waiter, but not its messages. If it gets the lock meanwhile, the server loses
    /// that hold, and then the calls arrive. Independent faults would hardly ever coincide like this.
    pub(super) fn evict_next_hold(&mut self, span: Duration) {
        let (world, span) = (self.world.clone(), span.min(Duration::from_secs(2)));
        let Some((label, process, connections)) = world.next_waiter() else { return };
        log!(world, "FAULT: the calls of {process} are held back for {span:?}");
        world.checker.silence(Reach::Client(&process), span);
        for connection in connections.into_iter().filter(|id| !world.server.is_subscribed(*id)) {
            world.server.silence(connection, span);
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
        let World { checker, server, .. } = &self.world;
        log!(self.world, "FAULT: the server's clock is set forward by {span:?}");
        checker.excuse_overlap(self.world.lock_state().waiters.into_iter().map(|(label, _)| label));
        self.world.upset(|| server.set_time(server.time() + span));
        checker.clock_set_forward();
        checker.outage(Reach::Client(DISTANT), Instant::now()); // The checker does not see its mutex.
        checker.lost_data();
        checker.waiters_displaced(Duration::ZERO);
    }

    /// Excuses that the present holds and waiters last longer, and that expired ones are back. A marker that begins in the
    /// future is replaced.
    pub(super) fn set_clock_back(&mut self, span: Duration) {
        let World { checker, server, .. } = &self.world;
        log!(self.world, "FAULT: the server's clock is set back by {span:?}");
        if self.random.bool() {
            server.remove_expired();
        }
        self.world.upset(|| server.set_time(server.time() - span));
        checker.history_changed(&self.world.deployment.servers());
        checker.waiters_displaced(span);
    }
}

fn restart(world: &World, span: Duration, loses_data: bool) {
    let down = span.min(Duration::from_secs(5));
    log!(world, "FAULT: the server restarts and is down for {down:?}");
    world.checker.new_master(Instant::now() + down, || {
        world.checker.outage(Reach::Everybody, Instant::now() + down);
        world.checker.history_changed([&world.server]);
        world.server.restart(down);
        if loses_data {
            log!(world, "FAULT: it has lost its data");
            world.checker.lost_data();
            world.upset(|| world.server.clear());
        }
    });
    world.checker.has_restarted(&world.server.host());
}

/// The key may belong to any lock. Its eviction begins a new history.
fn lose_key(world: &World, key: &Bytes) {
    log!(world, "FAULT: the server loses the key {key:?}");
    let main = world.primitive.key(LOCK);
    if key.0.strip_prefix(main.as_bytes()).is_some_and(|rest| !rest.starts_with(b"=")) {
        world.checker.lost_data();
        world.checker.waiters_displaced(Duration::ZERO);
    } else if key.0.windows(DISTANT.len()).any(|part| part == DISTANT.as_bytes()) {
        world.checker.outage(Reach::Client(DISTANT), Instant::now());
    }
    world.checker.history_changed([&world.server]);
    // Without a quarantine, a session refuses a server that shows evictions. The suite `simulated` checks that.
    world.upset(|| match world.quarantine {
        Some(_) => world.server.evict(key),
        None => world.server.remove(key),
    });
}
