//! The faults of a run. Each fault reports to the checker which exceptions it excuses.

mod client;
mod cluster;
mod elsewhere;
mod failover;
mod network;
mod server;

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::log::log;
use crate::process::Process;
use crate::server::Server;
use crate::topology::Deployment;
use crate::world::World;

/// Causes a fault that lasts for the given time.
type Fault = fn(&mut Faults, Duration);

/// Faults that only delay. They excuse no overlap.
const DELAYS: [(&str, Fault); 22] = [
    ("broken connections", Faults::break_connection),
    ("all connections break", Faults::break_all_connections),
    ("closed subscriptions", Faults::close_subscriptions),
    ("silent connections", Faults::silence_connection),
    ("silent clients", Faults::silence_client),
    ("connections that come back one by one", Faults::silence_unevenly),
    ("grants that run out unheard", Faults::outlast_next_grant),
    ("silent server", Faults::silence_server),
    ("half-closed connections", Faults::half_close),
    ("lost commands and replies", Faults::lose_commands),
    ("slow network", Faults::slow_down),
    ("slow connections", Faults::delay_connection),
    ("frozen clients", Faults::freeze),
    ("dying clients", Faults::kill),
    ("suspended clients", Faults::suspend),
    ("panicking logs", Faults::break_log),
    ("full server", Faults::fill),
    ("server restarts", Faults::restart),
    ("frozen server", Faults::freeze_server),
    ("no right to count subscribers", Faults::forbid_pubsub),
    ("server forgets its scripts", Faults::forget_scripts),
    ("server clock runs fast or slow", Faults::change_clock_rate),
];

/// Faults that make the server forget holds. Those that a grace doesn't cover also excuse holds that overlap.
const LOSSES: [(&str, Fault); 6] = [
    ("holders miss a master", Faults::miss_a_master),
    ("server loses its data", Faults::restart_without_data),
    ("server loses a key", Faults::lose_key),
    ("server evicts a hold while calls are late", Faults::evict_next_hold),
    ("server clock is set forward", Faults::set_clock_forward),
    ("server clock is set back", Faults::set_clock_back),
];

/// Faults of a cluster that spare the shard of the lock.
const OTHER_SHARDS: [(&str, Fault); 3] = [
    ("other shards freeze", Faults::freeze_others),
    ("other shards die", Faults::kill_others),
    ("slow bus", Faults::delay_bus),
];

/// Faults that spare a primary. Without sentinels, only the first one applies.
const AROUND_PRIMARY: [(&str, Fault); 7] = [
    ("replicas lag", Faults::lag),
    ("sentinels freeze", Faults::freeze_others),
    ("sentinels die", Faults::kill_others),
    ("sentinels are out of date", Faults::outdate_sentinels),
    ("sentinels change their addresses", Faults::move_sentinels),
    ("sentinels are replaced", Faults::replace_sentinel),
    ("sentinels are gone for good", Faults::remove_sentinel),
];

/// Faults of a cluster whose nodes are rescheduled.
const ADDRESS_CHANGES: [(&str, Fault); 2] = [
    ("nodes change their addresses", Faults::move_node),
    ("another cluster reuses addresses", Faults::reuse_address),
];

/// Causes faults until a given time and then repairs everything.
#[derive(Debug)]
pub(crate) struct Faults {
    world: World,
    random: fastrand::Rng,
    until: Instant,
    /// The last slot move or failover.
    relocation: Option<JoinHandle<()>>,
    /// Until this time some clients may not know where the lock has moved.
    sought_until: Instant,
    /// The end of all faults of servers that do not have the lock.
    others_fail_until: Instant,
}

impl Faults {
    pub(crate) fn new(world: &World, seed: u64, until: Instant) -> Self {
        let (world, random, now) = (world.clone(), fastrand::Rng::with_seed(seed), Instant::now());
        Self { world, random, until, relocation: None, sought_until: now, others_fail_until: now }
    }

    pub(crate) async fn run(mut self) {
        let kinds = self.draw_kinds();
        let mut names: Vec<&str> = kinds.iter().map(|(name, _)| *name).collect();
        names.dedup();
        log!(self.world, "faults of this run: {}", names.join(", "));
        let longest_pause_ms =
            *self.random.choice(&[300, 2_000, 8_000]).expect("the list is not empty");
        loop {
            sleep_until(self.until.min(Instant::now() + self.up_to(longest_pause_ms))).await;
            if Instant::now() >= self.until {
                return self.repair();
            }
            if let Some((_, inject)) = self.random.choice(&kinds) {
                let span = self.draw_span();
                let servers = self.world.lock_servers();
                self.world.server = self.random.choice(servers).expect("the list is not empty");
                inject(&mut self, span);
            }
        }
    }

    /// Chooses the kinds of faults for this run. With a cluster or replicas, a third of the runs spare the server of the
    /// lock, so that nearly nothing is excused. In the others, the lock moves often, and in some nothing else happens.
    fn draw_kinds(&mut self) -> Vec<(&'static str, Fault)> {
        let (elsewhere, relocation): (&[_], (_, Fault)) = match &*self.world.deployment {
            Deployment::Independent(servers) => {
                let misroutes = servers.len() > 1 && self.random.bool();
                let mut kinds = self.draw_common_kinds();
                if misroutes {
                    kinds.push(("two addresses lead to one server", Faults::misroute));
                }
                return kinds;
            }
            Deployment::Cluster(_) => (&OTHER_SHARDS, ("slots move", Faults::move_slot)),
            Deployment::Replicated(group) => {
                let count = if group.sentinels.is_empty() { 1 } else { AROUND_PRIMARY.len() };
                (&AROUND_PRIMARY[..count], ("failovers", Faults::fail_over))
            }
        };
        let count = self.random.usize(1..=elsewhere.len());
        let mut kinds = self.random.choose_multiple(elsewhere.iter().copied(), count);
        // Only a quarantine looks at the links.
        if self.world.quarantine.is_some() && self.random.bool() {
            kinds.push(("replicas leave dead links", Faults::relink));
        }
        let has_sentinels = self.world.replicated().is_some_and(|it| !it.sentinels.is_empty());
        match self.random.u32(0..6) {
            0 | 1 => {
                // This fault replaces the others, because a majority needs both of the remaining sentinels.
                if has_sentinels && self.random.u32(0..3) == 0 {
                    kinds = vec![("sentinels disagree", Faults::cut_off_sentinel)];
                }
                if self.random.bool() {
                    kinds.push(("closed subscriptions", Faults::close_subscriptions));
                }
                return kinds;
            }
            2 => kinds = vec![relocation],
            _ => {
                kinds.extend(self.draw_common_kinds());
                kinds.extend(vec![relocation; kinds.len().div_ceil(3)]);
            }
        }
        if self.world.cluster().is_some() && self.random.bool() {
            kinds.extend(ADDRESS_CHANGES);
        }
        kinds
    }

    /// Chooses among the faults that every topology has. Many bugs show only when several delays coincide, so most
    /// runs have several kinds. Losses excuse many broken promises and so hide bugs, so most runs have none.
    fn draw_common_kinds(&mut self) -> Vec<(&'static str, Fault)> {
        let delays =
            *self.random.choice(&[0, 1, 2, 4, 8, DELAYS.len()]).expect("the list is not empty");
        // With a quarantine, they excuse no overlap.
        let counts: &[_] =
            if self.world.quarantine.is_some() { &[0, 1, 2] } else { &[0, 0, 0, 0, 1, 2] };
        let losses = *self.random.choice(counts).expect("the list is not empty");
        let mut kinds = self.random.choose_multiple(DELAYS, delays);
        kinds.extend(self.random.choose_multiple(LOSSES, losses));
        // Both are rare among the losses, but only they test a grace on a single server.
        kinds.extend(LOSSES[..2].iter().filter(|_| self.random.u32(0..6) == 0));
        kinds
    }

    /// Chooses the length of a fault: up to 40 seconds, but not beyond the end of all faults.
    fn draw_span(&mut self) -> Duration {
        let longest_ms =
            *self.random.choice(&[10, 100, 1_000, 5_000, 40_000]).expect("the list is not empty");
        self.up_to(longest_ms).min(self.until - Instant::now())
    }

    fn up_to(&mut self, longest_ms: u64) -> Duration {
        Duration::from_millis(self.random.u64(0..longest_ms))
    }

    fn part_of(&mut self, span: Duration) -> Duration {
        span.mul_f64(self.random.f64())
    }

    fn draw_process(&mut self) -> Option<Process> {
        let mut processes = self.world.processes.lock().clone();
        processes.retain(|process| !process.is_dead());
        self.random.choice(processes)
    }

    fn repair(&self) {
        log!(self.world, "all faults end");
        *self.world.next_suspend.lock() = None;
        self.world.network.slow_down(0, Duration::ZERO);
        self.world.deployment.servers().iter().for_each(Server::heal);
    }
}
