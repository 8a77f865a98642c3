//! One run: clients, faults and the checker, all derived from one seed.
//!
//! To extend the runs:
//!
//! - For a primitive, write its file in `clients/`, add it to `primitive.rs`, and make `lock_state.rs` read its keys.
//! - For a fault, write a method in `faults/` that causes it and reports to the checker what it excuses, and add it to a list there.
//!   If it changes the data or the clock, do that inside `World::upset`.
//! - For a promise, add it to `promises.rs`, and call `Checker::case` wherever it applies.
//! - For a rare situation that the seeds have to reach, write `mark!("…")` in the runtime, and add the same text to `marks.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_runtime::simulation::{mark, take_marks};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::bugs::ScriptBug;
use crate::clients::{Client, run_keeper};
use crate::faults::Faults;
use crate::log::{LogLevel, log};
use crate::overload::{Overload, SEEDS_PER_OVERLOAD, Way};
use crate::primitive::Primitive;
use crate::process::Process;
use crate::promises::{Promise, Tally};
use crate::server::Server;
use crate::simulate::simulate;
use crate::topology::Topology;
use crate::world::World;

/// Clients of the quorum lock use three servers, so each of them takes more time to simulate. There are fewer of them.
fn max_clients(primitive: Primitive) -> usize {
    if primitive == Primitive::QuorumLock { 4 } else { 8 }
}

/// The possible lengths of a run, in seconds. Short runs find most bugs quickly, but some bugs need a long outage.
const WORK: [u64; 4] = [5, 10, 15, 60];

/// The longest time that the clients can need to finish after all faults.
const TIME_LIMIT: Duration = Duration::from_secs(200);

/// One of this many runs also has a client that is far away from the servers.
const RUNS_PER_DISTANT_CLIENT: u32 = 10;

/// One of this many other runs also has a keeper.
const RUNS_PER_KEEPER: u32 = 2;

/// In the runs of seeds that are multiples of this, the clients have a quarantine.
pub const SEEDS_PER_QUARANTINE: u64 = 5;

/// A third of those have a primary with four replicas.
pub(crate) const SEEDS_PER_GROUP_OF_FIVE: u64 = 3 * SEEDS_PER_QUARANTINE;

/// Multiples of this use the job queue, unless they are overloaded or have the servers of a quorum lock.
pub const SEEDS_PER_JOB_QUEUE: u64 = 11;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The primitive that the clients used.
    pub primitive: Primitive,
    /// The servers that they used.
    pub topology: Topology,
    /// The first broken promise.
    pub problem: Option<String>,
    /// The lines of the log. Empty if the caller wanted none.
    pub log: Vec<String>,
    /// The number of times that each rare situation occurred.
    pub marks: BTreeMap<&'static str, u64>,
    /// How often each promise was checked and excused.
    pub tally: Tally,
    /// The time that passed in the simulation.
    pub simulated: Duration,
    /// The number of commands that the servers ran.
    pub commands: u64,
}

/// Runs a seed. The report contains its log at this level.
#[must_use]
pub fn run(seed: u64, level: LogLevel) -> Report {
    run_one(None, None, seed, level)
}

/// Runs a seed like [`run`], but with a given primitive and topology, and optionally with a bug in the scripts.
#[must_use]
pub fn run_with(
    primitive: Primitive,
    topology: Topology,
    bug: Option<&'static ScriptBug>,
    seed: u64,
) -> Report {
    run_one(Some((primitive, topology)), bug, seed, LogLevel::Off)
}

fn run_one(
    given: Option<(Primitive, Topology)>,
    bug: Option<&'static ScriptBug>,
    seed: u64,
    level: LogLevel,
) -> Report {
    simulate(seed, move || async move {
        let start = Instant::now();
        let mut seeds = fastrand::Rng::with_seed(seed);
        let wants_quarantine = seed.is_multiple_of(SEEDS_PER_QUARANTINE);
        let wants_overload = seed.is_multiple_of(SEEDS_PER_OVERLOAD);
        let wants_five = seed.is_multiple_of(SEEDS_PER_GROUP_OF_FIVE);
        let drawn = loop {
            let drawn = draw_setting(wants_quarantine, wants_overload, &mut seeds);
            if !wants_five || matches!(drawn.1, Topology::Sentinel | Topology::Managed) {
                break drawn;
            }
        };
        let uses_queue = seed.is_multiple_of(SEEDS_PER_JOB_QUEUE)
            && !wants_overload
            && drawn.1 != Topology::Quorum;
        let drawn = if uses_queue { (Primitive::JobQueue, drawn.1) } else { drawn };
        let (primitive, topology) = given.unwrap_or(drawn);
        let overload = (wants_overload && Overload::PRIMITIVES.contains(&primitive))
            .then(|| Overload::draw(primitive, wants_quarantine, &mut seeds));
        let clients = overload
            .map_or_else(|| seeds.usize(2..=max_clients(primitive)), |it| it.clients as usize);
        let quarantine = (wants_quarantine && allows_quarantine((primitive, topology)))
            .then(|| Duration::from_secs(if seeds.u32(0..4) > 0 { 1 } else { 5 }));
        // A quarantine matters only to holds that outlast a fault.
        let is_busy = seeds.bool() && (quarantine.is_none() || seeds.bool());
        let group = if wants_five && quarantine.is_some() { 5 } else { 3 };
        let world = World {
            is_busy,
            quarantine,
            overload,
            ..World::new(primitive, topology, group, seed, level)
        };
        world.watch_servers();
        log!(
            world,
            "{clients} clients use the {primitive:?}, topology {topology:?}, quarantine {quarantine:?}"
        );
        let _log = tracing::subscriber::set_default(world.user_log.clone());
        let servers = world.deployment.servers();
        if let Some(bug) = bug {
            servers.iter().for_each(|server| server.add_bug(bug));
        }
        let problem = tokio::select! {
            problem = world.checker.failed() => Some(problem),
            () = run_clients(&world, clients, seeds) => None,
        };
        // The checks after the shutdown may also have found a problem.
        let problem = problem.or_else(|| world.checker.problem());
        servers.iter().for_each(Server::retire);
        Report {
            primitive,
            topology,
            problem,
            log: world.log.take(),
            marks: take_marks(),
            tally: world.checker.tally(),
            simulated: start.elapsed(),
            commands: servers.iter().map(Server::commands).sum(),
        }
    })
}

fn allows_quarantine((primitive, topology): (Primitive, Topology)) -> bool {
    primitive != Primitive::Latch && topology != Topology::Cluster
}

fn draw_setting(
    for_quarantine: bool,
    for_overload: bool,
    seeds: &mut fastrand::Rng,
) -> (Primitive, Topology) {
    loop {
        let primitive = Primitive::draw(seeds);
        if for_overload && !Overload::PRIMITIVES.contains(&primitive) {
            continue;
        }
        let drawn = (primitive, Topology::draw(primitive, seeds));
        // A quarantine has more to prove with replicas.
        if !for_quarantine
            || allows_quarantine(drawn) && (drawn.1 != Topology::Single || seeds.bool())
        {
            return drawn;
        }
    }
}

/// Lets the first quarantine of each server pass.
async fn sit_out(world: &World, longest: Duration) {
    if world.replicated().is_some_and(|group| group.servers.len() == 5) {
        log!(world, "the group has five servers");
        mark("a run had a group of five");
    }
    world.checker.expect_quarantine(longest);
    world.checker.history_changed(&world.deployment.servers());
    let process = Process::new("first client", &world.network);
    let connect = async {
        for number in 0..world.deployment.sessions() {
            drop(world.session(&process, number).connect().await.expect("a healthy server"));
        }
    };
    Box::pin(process.run(connect)).await;
    sleep(longest * 2).await;
}

async fn run_clients(world: &World, count: usize, mut seeds: fastrand::Rng) {
    if let Some(longest) = world.quarantine {
        sit_out(world, longest).await;
    }
    let start = Instant::now();
    let work = Duration::from_secs(*seeds.choice(&WORK).expect("the list is not empty"));
    // Faults end before the clients do, so that the clients have time to recover.
    let (work, faults) = world.overload.map_or((work, work * 3 / 4), |it| (it.length, it.faults));
    let mut clients = JoinSet::new();
    for _ in 0..count {
        let process = world.start_process();
        clients.spawn(keep_running(world.clone(), process, seeds.fork(), start + work));
    }
    drop(tokio::spawn(Faults::new(world, seeds.u64(..), start + faults).run()));
    drop(tokio::spawn(watch_lock(world.clone())));
    let mut others = JoinSet::new();
    if let Some(overload) = world.overload {
        log!(world, "{overload:?}");
        drop(tokio::spawn(watch_overload(world.clone(), overload)));
    } else if seeds.u32(0..RUNS_PER_DISTANT_CLIENT) == 0 {
        others.spawn(Client::run_distant(world.clone(), seeds.u64(..), start + work));
    } else if world.quarantine.is_none() && seeds.u32(0..RUNS_PER_KEEPER) == 0 {
        others.spawn(run_keeper(world.clone(), seeds.u64(..), start + work));
    }
    join(world, clients).await;
    for server in world.lock_servers() {
        let world = World { server, ..world.clone() };
        world.checker.all_shut_down(&world.lock_state());
    }
    join(world, others).await;
    if world.primitive == Primitive::JobQueue {
        Client::empty_queue(world.clone(), seeds.u64(..)).await;
    }
}

/// Waits until these clients have ended.
async fn join(world: &World, mut clients: JoinSet<()>) {
    let all_end = async {
        while let Some(ended) = clients.join_next().await {
            let case = world.checker.case(Promise::ClientsEnd);
            case.fails_if(ended.is_err(), format_args!("a client panics"));
        }
    };
    let hangs = timeout(TIME_LIMIT, all_end).await.is_err();
    world.checker.case(Promise::ClientsEnd).fails_if(hangs, format_args!("a client does not end"));
}

/// Runs a client. Whenever its process dies, starts another one.
async fn keep_running(
    world: World,
    mut process: Process,
    mut seeds: fastrand::Rng,
    until: Instant,
) {
    loop {
        let client = Client::run(world.clone(), process.clone(), seeds.u64(..), until);
        tokio::select! {
            biased;
            () = process.has_died() => {}
            () = process.run(client) => return,
        }
        process = world.start_process();
    }
}

async fn watch_lock(world: World) {
    loop {
        sleep(Duration::from_millis(100)).await;
        world.checker.check_idle(&world.lock_state());
        for server in world.lock_servers() {
            world.checker.check_cost(server.longest_command());
        }
    }
}

/// Checks what the locks serve and how long their queue is, from the onset of the overload to its end.
async fn watch_overload(world: World, overload: Overload) {
    let end = Instant::now() + overload.length;
    let shares_places = overload.locks == 1
        && world.primitive != Primitive::FairLock
        && overload.ways.iter().all(|way| !matches!(way, Way::Tries | Way::MaxWaiters));
    sleep(overload.opening()).await;
    world.deployment.servers().iter().for_each(|server| server.set_cost(overload.cost));
    sleep(overload.onset() - overload.opening()).await;
    while Instant::now() + overload.period() <= end {
        let since = Instant::now();
        world.checker.period_begins();
        sleep(overload.period()).await;
        world.checker.check_use(&overload, since);
        world.checker.check_giving_way(since);
        let (lock, processes) = (world.lock_state(), world.processes.lock().clone());
        for process in processes.iter().filter(|_| shares_places) {
            world.checker.check_work(&overload, process.name(), &lock, since);
        }
    }
}
