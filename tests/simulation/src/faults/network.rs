//! Faults of the network. They excuse failed calls, lost holds and an overlooked lock, but only for the clients whose
//! connections are affected. A very long silence also excuses the effects of their calls that arrive late.

use std::time::Duration;

use leasehold_testing::ConnectionId;
use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::Reach;
use crate::log::log;

impl Faults {
    fn draw_connection(&mut self) -> Option<(ConnectionId, String)> {
        let server = &self.world.server;
        let connection = self.random.choice(server.connections())?;
        Some((connection, server.process_of(connection)?))
    }

    pub(super) fn break_connection(&mut self, _: Duration) {
        let Some((connection, owner)) = self.draw_connection() else { return };
        log!(self.world, "FAULT: a connection of {owner} breaks");
        self.world.checker.outage(Reach::Client(&owner), Instant::now());
        self.world.server.cut(connection);
    }

    pub(super) fn break_all_connections(&mut self, _: Duration) {
        log!(self.world, "FAULT: all connections break");
        self.world.checker.outage(Reach::Everybody, Instant::now());
        for connection in self.world.server.connections() {
            self.world.server.cut(connection);
        }
    }

    /// Servers close subscriptions whose output buffer is full. This excuses no failed call and no lost hold.
    pub(super) fn close_subscriptions(&mut self, _: Duration) {
        let server = &self.world.server;
        log!(self.world, "FAULT: {} closes all subscriptions", server.host());
        self.world.checker.subscriptions_closed();
        let connections = server.connections().into_iter();
        connections.filter(|id| server.is_subscribed(*id)).for_each(|id| server.cut(id));
    }

    pub(super) fn silence_connection(&mut self, span: Duration) {
        let Some((connection, owner)) = self.draw_connection() else { return };
        log!(self.world, "FAULT: a connection of {owner} is silent for {span:?}");
        self.world.checker.silence(Reach::Client(&owner), span);
        self.world.server.silence(connection, span);
    }

    pub(super) fn silence_client(&mut self, span: Duration) {
        let Some(process) = self.draw_process() else { return };
        log!(self.world, "FAULT: {} has no network for {span:?}", process.name());
        self.world.checker.silence(Reach::Client(process.name()), span);
        self.world.server.silence_process(process.name(), span);
    }

    pub(super) fn silence_unevenly(&mut self, span: Duration) {
        let Some(process) = self.draw_process() else { return };
        self.world.checker.silence(Reach::Client(process.name()), span);
        for connection in self.world.server.connections() {
            if self.world.server.process_of(connection).as_deref() == Some(process.name()) {
                let span = span.mul_f64(self.random.f64());
                log!(
                    self.world,
                    "FAULT: a connection of {} is silent for {span:?}",
                    process.name()
                );
                self.world.server.silence(connection, span);
            }
        }
    }

    /// The next waiter hears nothing until the lock was granted to it, and that grant is about to run out. Then it gets the
    /// message, and a moment later its calls arrive. Independent faults would hardly ever coincide like this.
    pub(super) fn outlast_next_grant(&mut self, _: Duration) {
        const STEP: Duration = Duration::from_millis(20);
        let world = self.world.clone();
        let Some((label, process, connections)) = world.next_waiter() else { return };
        log!(world, "FAULT: {process} has no network until a grant to {label} runs out");
        let end = self.until.min(Instant::now() + Duration::from_secs(2));
        drop(tokio::spawn(async move {
            let mut span = STEP;
            while span == STEP && Instant::now() < end {
                let hold = world.lock_state().holds.into_iter().find(|(it, _)| *it == label);
                span = hold.map_or(STEP, |(_, hold)| hold.left.min(STEP));
                let calls = span + Duration::from_millis(1);
                world.checker.silence(Reach::Client(&process), calls);
                for id in &connections {
                    let is_inbox = world.server.is_subscribed(*id);
                    world.server.silence(*id, if is_inbox { span } else { calls });
                }
                sleep(STEP / 2).await;
            }
        }));
    }

    pub(super) fn silence_server(&mut self, span: Duration) {
        log!(self.world, "FAULT: the server has no network for {span:?}");
        self.world.checker.silence(Reach::Everybody, span);
        for process in &*self.world.processes.lock() {
            self.world.server.silence_process(process.name(), span);
        }
    }

    /// For one client, the address of a quorum lock's server leads to another of its servers. Half of the time, the client
    /// cannot reach the third one either. This excuses no overlap.
    pub(super) fn misroute(&mut self, span: Duration) {
        let Some(process) = self.draw_process() else { return };
        let world = self.world.clone();
        let mut servers = world.deployment.servers();
        self.random.shuffle(&mut servers);
        let [former, target, third]: [_; 3] = servers.try_into().expect("a quorum lock has three");
        let name = process.name();
        log!(world, "FAULT: {} leads {name} to {} for {span:?}", former.host(), target.host());
        world.checker.misrouted(name, span);
        world.checker.masters_are_confused();
        world.network.reroute(name, &former.host(), &target);
        if self.random.bool() {
            log!(world, "FAULT: meanwhile, {name} cannot reach {}", third.host());
            third.silence_process(name, span);
        }
        drop(tokio::spawn(async move {
            sleep(span).await;
            world.network.reroute(process.name(), &former.host(), &former);
        }));
    }

    pub(super) fn half_close(&mut self, span: Duration) {
        let Some((connection, owner)) = self.draw_connection() else { return };
        log!(
            self.world,
            "FAULT: the server closes a connection of {owner}, which notices it after {span:?}"
        );
        self.world.checker.outage(Reach::Client(&owner), Instant::now() + span);
        self.world.server.half_close(connection, span);
    }

    /// Lasts until all faults end, or until the same fault comes again with another number.
    pub(super) fn lose_commands(&mut self, _: Duration) {
        let per_mille = self.random.u32(0..60);
        log!(self.world, "FAULT: {per_mille} of 1000 commands or their replies are lost");
        self.world.checker.outage(Reach::Everybody, self.until);
        self.world.server.lose_commands(per_mille);
    }

    /// Lasts until all faults end, or until the same fault comes again with another number.
    pub(super) fn delay_connection(&mut self, span: Duration) {
        let Some((connection, owner)) = self.draw_connection() else { return };
        let lag = span.min(Duration::from_secs(5));
        log!(self.world, "FAULT: a connection of {owner} delays all packets by {lag:?}");
        self.world.checker.slow_network(Reach::Client(&owner), lag, self.until);
        self.world.server.delay(connection, lag);
    }

    /// Lasts until all faults end, or until the same fault comes again with another number.
    pub(super) fn slow_down(&mut self, _: Duration) {
        let (per_mille, slowest) = (self.random.u32(0..300), self.up_to(1_500));
        log!(self.world, "FAULT: {per_mille} of 1000 packets take up to {slowest:?}");
        self.world.checker.slow_network(Reach::Everybody, slowest, self.until);
        self.world.network.slow_down(per_mille, slowest);
    }
}
