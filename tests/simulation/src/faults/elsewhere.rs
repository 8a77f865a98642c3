//! Faults of servers that do not have the lock: other shards, and sentinels. They excuse nothing, unless clients need
//! those servers to find the lock: because it has just moved, or because their session has not connected yet.
//!
//! So while the lock's own server is healthy, calls have to succeed, renewed holds have to last, and dropped guards have to be
//! released at once.

use std::time::Duration;

use leasehold_runtime::simulation::mark;
use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::{AFTERMATH, Reach};
use crate::log::log;
use crate::primitive::Primitive;
use crate::server::{Role, Server};

impl Faults {
    pub(super) fn freeze_others(&mut self, span: Duration) {
        for server in self.draw_others(span) {
            log!(self.world, "FAULT: {} freezes for {span:?}", server.host());
            server.freeze(span);
        }
    }

    pub(super) fn kill_others(&mut self, span: Duration) {
        for server in self.draw_others(span) {
            log!(self.world, "FAULT: {} is down for {span:?}", server.host());
            server.restart(span);
        }
    }

    /// Some sentinels name a replica, as they do if they have missed a failover.
    pub(super) fn outdate_sentinels(&mut self, span: Duration) {
        let replicas = self.world.replicated().map(|group| group.replicas()).unwrap_or_default();
        let Some(replica) = self.random.choice(replicas) else { return };
        for sentinel in self.draw_others(span) {
            log!(self.world, "FAULT: {} names {} for {span:?}", sentinel.host(), replica.host());
            sentinel.set_role(Role::Sentinel { primary: replica.host(), is_cut_off: false });
            let world = self.world.clone();
            drop(tokio::spawn(async move {
                sleep(span).await;
                world.replicated().expect("it has sentinels").inform(&sentinel);
            }));
        }
    }

    /// The first sentinel names a former primary that still accepts writes. The other two outvote it, so this excuses nothing.
    pub(super) fn cut_off_sentinel(&mut self, span: Duration) {
        let world = self.world.clone();
        let sentinel = world.other_servers().swap_remove(0);
        log!(world, "FAULT: {} is cut off with a former primary for {span:?}", sentinel.host());
        mark("a sentinel named a second primary");
        world.network.add_server("former-primary", 0);
        sentinel.cut_off_with("former-primary");
        drop(tokio::spawn(async move {
            sleep(span).await;
            world.replicated().expect("it has sentinels").inform(&sentinel);
        }));
    }

    /// Some sentinels are at other addresses for a while.
    pub(super) fn move_sentinels(&mut self, span: Duration) {
        for sentinel in self.draw_others(span) {
            let address = format!("pod-{}", self.random.u32(..));
            let host = sentinel.host();
            log!(self.world, "FAULT: {host} is at {address} for {span:?}");
            let world = self.world.clone();
            drop(tokio::spawn(async move {
                let group = world.replicated().expect("it has sentinels");
                group.move_sentinel(&sentinel, &host, &address);
                sleep(span).await;
                group.move_sentinel(&sentinel, &address, &host);
            }));
        }
    }

    /// The former sentinel keeps counting as a voter. This excuses nothing.
    pub(super) fn replace_sentinel(&mut self, _: Duration) {
        let group = self.world.replicated().expect("it has sentinels");
        let sentinel = self.random.choice(group.sentinels()).expect("it has sentinels");
        log!(self.world, "FAULT: {} is replaced", sentinel.host());
        group.replace_sentinel(sentinel);
    }

    /// The first sentinel always remains, so this excuses nothing.
    pub(super) fn remove_sentinel(&mut self, _: Duration) {
        let group = self.world.replicated().expect("it has sentinels");
        let sentinel = self.random.choice(&group.sentinels()[1..]).expect("it has three");
        log!(self.world, "FAULT: {} is gone for good", sentinel.host());
        group.remove_sentinel(sentinel);
    }

    /// Chooses one or all of the servers that do not have the lock, for a fault of this length.
    fn draw_others(&mut self, span: Duration) -> Vec<Server> {
        let others = self.world.other_servers();
        let count = if self.random.bool() { 1 } else { others.len() };
        self.others_fail_until = self.others_fail_until.max(Instant::now() + span);
        if self.world.connects_lazily {
            self.world.checker.others_fail_until(self.others_fail_until);
        }
        if Instant::now() < self.sought_until {
            self.seek_until(Reach::Everybody, self.others_fail_until);
        }
        self.random.choose_multiple(others, count)
    }

    /// Whether no slot move or failover is under way.
    pub(super) fn is_in_place(&self) -> bool {
        self.relocation.as_ref().is_none_or(|task| task.is_finished())
    }

    /// Starts a slot move or a failover that ends within `span`.
    pub(super) fn relocate(
        &mut self,
        reach: Reach<'_>,
        span: Duration,
        steps: impl Future<Output = ()> + Send + 'static,
    ) {
        let reach = if Instant::now() < self.others_fail_until { Reach::Everybody } else { reach };
        self.seek_until(reach, self.others_fail_until.max(Instant::now() + span));
        if self.world.primitive == Primitive::FairLock {
            self.world.checker.fair_lock_moves();
        }
        self.relocation = Some(tokio::spawn(steps));
    }

    /// Clients may be unable to find the lock until this time.
    fn seek_until(&mut self, reach: Reach<'_>, end: Instant) {
        self.sought_until = self.sought_until.max(end + AFTERMATH);
        self.world.checker.silence(reach, end - Instant::now());
    }
}
