//! Replicas that lag or attach again, and failovers.
//!
//! Runs with a quarantine have more failovers that lose data or leave two primaries. Their replicas also leave links that
//! are dead on the replica's side only, which `INFO` lists and `WAIT` counts. Two thirds of the failovers of five servers,
//! and a third of those of three, split the clients between both primaries (see `draw_partition`).

use std::time::Duration;

use leasehold_runtime::simulation::mark;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Faults;
use crate::checker::Reach;
use crate::lock_state::Entry;
use crate::log::log;
use crate::server::Address;
use crate::topology::Replicated;
use crate::world::World;

/// For this long, a dead link looks like a replica in service.
const DEAD_LINK: Duration = Duration::from_secs(3);

/// About as long as a renewal of the shortest lease waits for replicas. A replica that attaches this often is counted twice by most.
const RELINK: Duration = Duration::from_millis(50);

/// The steps of a failover, and the pauses between them.
#[derive(Debug)]
struct Failover {
    /// How long the replicas get nothing before the primary fails.
    lag: Duration,
    failure: Failure,
    /// How long the primary is down or frozen.
    outage: Duration,
    /// The time from the failure to the promotion.
    detection: Duration,
    /// The times from the promotion until each other replica, the former primary, the address and each sentinel follow it.
    stragglers: Vec<Duration>,
    demotion: Duration,
    address: Duration,
    sentinels: Vec<Duration>,
    /// See [`Faults::draw_partition`].
    is_partition: bool,
    /// How often a replica that stays with the former primary loses its link and attaches again.
    relinks: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
enum Failure {
    /// An operator orders the failover.
    None,
    Dies,
    Freezes,
}

impl Faults {
    /// Excuses nothing by itself, unless a quarantine needs the replicas.
    pub(super) fn lag(&mut self, span: Duration) {
        let Some(group) = self.world.replicated() else { return };
        for replica in group.replicas().iter().filter(|_| self.random.u32(0..3) > 0) {
            log!(self.world, "FAULT: the replica {} lags for {span:?}", replica.host());
            group.lag(replica, span);
            if self.world.quarantine.is_some() {
                self.world.checker.outage(Reach::Everybody, Instant::now() + span);
            }
        }
    }

    /// Begins a new history. At the same address it excuses nothing. At a new one, the primary seems to have too many
    /// replicas for a moment.
    pub(super) fn relink(&mut self, _: Duration) {
        let Some(group) = self.world.replicated() else { return };
        let Some(replica) = self.random.choice(group.replicas()) else { return };
        let address = if self.random.u32(0..4) == 0 { Address::New } else { Address::Same };
        log!(self.world, "FAULT: {} leaves a dead link, address: {address:?}", replica.host());
        if address == Address::New {
            self.world.checker.outage(Reach::Everybody, Instant::now() + DEAD_LINK);
        }
        self.world.checker.history_changed([&group.primary()]);
        group.relink(&replica, address);
    }

    /// Excuses the same as a server that is down. If the new primary lacks writes, or the former one goes on, it also
    /// excuses what the guide lists under "What a failover can lose".
    pub(super) fn fail_over(&mut self, span: Duration) {
        let world = self.world.clone();
        let Some(group) = world.replicated().filter(|_| self.is_in_place()) else { return };
        // Two primaries have to last for longer than a quarantine.
        let span = match world.quarantine {
            Some(longest) => span.max(self.part_of(longest * 16)).min(self.until - Instant::now()),
            None => span,
        };
        let is_partition = match group.servers.len() {
            5 => self.random.u32(0..3) > 0,
            _ => world.quarantine.is_some() && self.random.u32(0..3) == 0,
        };
        let failover = if is_partition {
            *world.partition.lock() = Some(Instant::now()..Instant::now() + span);
            self.draw_partition(group, span)
        } else {
            self.draw_failover(group, span)
        };
        log!(world, "FAULT: a failover begins: {failover:?}");
        let back_at = Instant::now() + span;
        let (checker, steps) = (world.checker.clone(), failover.run(world, back_at));
        checker.new_master(back_at, || self.relocate(Reach::Everybody, span, steps));
    }

    fn draw_failover(&mut self, group: &Replicated, span: Duration) -> Failover {
        let failure = [Failure::None, Failure::Dies, Failure::Freezes][self.random.usize(0..3)];
        let lag = if self.random.u32(0..4) == 0 { self.part_of(span / 4) } else { Duration::ZERO };
        // Two primaries excuse much, but not with a quarantine.
        let is_split = self.random.u32(0..4) < if self.world.quarantine.is_some() { 3 } else { 1 };
        let demotion = if is_split { span / 2 } else { Duration::ZERO };
        let straggler =
            |_| if self.random.bool() { self.part_of(demotion) } else { Duration::ZERO };
        Failover {
            stragglers: (2..group.servers.len()).map(straggler).collect(),
            lag,
            failure,
            outage: self.part_of(span / 2),
            detection: self.part_of(span / 4),
            demotion,
            address: self.part_of(span / 2),
            sentinels: group.sentinels.iter().map(|_| self.part_of(span / 2)).collect(),
            is_partition: false,
            relinks: None,
        }
    }

    /// Splits a group for `span`. The holders stay with the former primary, and the other clients leave. In a group of three,
    /// the remaining replica changes sides later, and takes the majority with it. In a group of five, two replicas leave at
    /// once. The third stays and keeps attaching again, which may look like a majority.
    fn draw_partition(&mut self, group: &Replicated, span: Duration) -> Failover {
        let keeps_replica = group.servers.len() == 5;
        let stragglers = if keeps_replica {
            vec![Duration::ZERO, Duration::ZERO, span]
        } else {
            vec![self.part_of(span / 2)]
        };
        let sentinel = |_| if self.random.bool() { span } else { Duration::ZERO };
        Failover {
            lag: Duration::ZERO,
            failure: Failure::None,
            outage: Duration::ZERO,
            detection: Duration::ZERO,
            stragglers,
            demotion: span,
            address: Duration::ZERO,
            sentinels: group.sentinels.iter().map(sentinel).collect(),
            is_partition: true,
            relinks: keeps_replica.then(|| RELINK / 5 + self.part_of(RELINK)),
        }
    }
}

impl Failover {
    /// Whether the new primary is among the replicas that confirm each call of a job queue. It has received the most, so
    /// only the replicas that stay with the former primary can confirm a call without it.
    fn keeps_confirmed_jobs(&self, world: &World) -> bool {
        let staying = self.stragglers.iter().filter(|_| !self.demotion.is_zero()).count();
        world.queue_replicas.unwrap_or(1) as usize > staying && self.relinks.is_none()
    }

    async fn run(self, world: World, back_at: Instant) {
        let (group, old) = (group(&world), group(&world).primary());
        if !self.lag.is_zero() {
            // The lag has to last beyond the promotion, which ends it.
            let span = (self.lag + self.detection) * 2 + Duration::from_millis(10);
            group.replicas().iter().for_each(|replica| group.lag(replica, span));
            sleep(self.lag).await;
        }
        match self.failure {
            Failure::None => {}
            Failure::Dies => {
                world.checker.history_changed([&old]);
                old.restart(self.outage);
            }
            Failure::Freezes => old.freeze(self.outage),
        }
        sleep(self.detection).await;
        let promote = || world.checker.new_master(back_at, || promote(&world));
        world.checker.queue_fails_over(self.keeps_confirmed_jobs(&world), promote);
        let mut steps = JoinSet::new();
        if self.demotion.is_zero() {
            demote(&world);
        } else {
            world.checker.two_primaries_until(Instant::now() + self.demotion);
            world.check_deposed();
            if let Some(every) = self.relinks {
                steps.spawn(relink_stragglers(
                    world.clone(),
                    every,
                    Instant::now() + self.demotion,
                ));
            }
            for pause in self.stragglers {
                steps.spawn(after(pause, world.clone(), gather));
            }
            steps.spawn(after(self.demotion, world.clone(), demote));
        }
        if self.sentinels.is_empty() {
            steps.spawn(after(self.address, world.clone(), update_address));
        }
        for (number, pause) in self.sentinels.into_iter().enumerate() {
            steps.spawn(after(pause, world.clone(), move |world| inform(world, number)));
        }
        if self.is_partition {
            steps.spawn(after(self.address, world.clone(), cut_off_all_but_holders));
        }
        steps.join_all().await;
    }
}

fn group(world: &World) -> &Replicated {
    world.replicated().expect("only a primary with replicas fails over")
}

async fn after(pause: Duration, world: World, step: impl FnOnce(&World)) {
    sleep(pause).await;
    step(&world);
}

fn promote(world: &World) {
    let group = group(world);
    let (holds, data) = (world.lock_state().holds, group.primary().snapshot());
    world.upset(|| group.promote());
    world.checker.history_changed(&group.servers);
    let has_all = group.primary().snapshot() == data;
    let (host, writes) = (group.primary().host(), if has_all { "all" } else { "not all" });
    log!(world, "{host} is promoted, and has {writes} writes");
    if !has_all {
        world.checker.lost_data();
        world.read(|data, _| world.checker.latch_rolled_back(data));
    }
    let kept = world.lock_state().holds;
    let is_kept =
        |hold: &Entry| kept.iter().any(|(_, it)| it.id == hold.id && it.left >= hold.left);
    if !holds.iter().all(|(_, hold)| is_kept(hold)) {
        mark("a promotion lost a grant or a renewal");
    }
}

async fn relink_stragglers(world: World, every: Duration, until: Instant) {
    while Instant::now() + every < until {
        sleep(every).await;
        log!(world, "the replicas of the former primary leave dead links");
        world.checker.history_changed(&group(&world).deposed());
        group(&world).relink_stragglers();
    }
}

/// Otherwise they would go on waiting at the former primary, where nothing tells them of the new one.
fn cut_off_all_but_holders(world: &World) {
    let Some(deposed) = group(world).deposed() else { return };
    log!(world, "only the holders stay connected to the former primary");
    let holds = world.lock_state().holds;
    for connection in deposed.connections() {
        let Some(process) = deposed.process_of(connection) else { continue };
        if !holds.iter().any(|(label, _)| label.starts_with(&format!("{process} "))) {
            deposed.cut(connection);
        }
    }
}

fn gather(world: &World) {
    log!(world, "another replica follows the new primary");
    group(world).gather();
    world.checker.history_changed(&group(world).servers);
}

fn demote(world: &World) {
    log!(world, "the former primary becomes a replica");
    group(world).demote();
    world.checker.history_changed(&group(world).servers);
}

fn update_address(world: &World) {
    log!(world, "the address leads to the new primary");
    group(world).update_address();
}

fn inform(world: &World, number: usize) {
    let sentinel = &group(world).sentinels[number];
    log!(world, "{} names the new primary", sentinel.host());
    group(world).inform(sentinel);
}
