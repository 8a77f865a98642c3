//! The parts of a run that clients, faults and checker share.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use leasehold_runtime::{SessionBuilder, simulation};
use leasehold_testing::{ConnectionId, Snapshot};
use tokio::time::Instant;

use crate::checker::{Checker, Stored};
use crate::lock_state::{LOCK, LockState, Names, shared_locks};
use crate::log::{Log, LogLevel, log};
use crate::network::Network;
use crate::overload::Overload;
use crate::primitive::Primitive;
use crate::process::Process;
use crate::server::{Server, View, slot_of};
use crate::shared::Shared;
use crate::topology::{Cluster, Deployment, Replicated, Topology};
use crate::user_log::UserLog;

/// The servers, the processes, the log and the checker of a run.
#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) primitive: Primitive,
    /// In a busy run, leases and holds are short and clients are patient. So the lock changes hands often, and most
    /// faults outlast a lease.
    pub(crate) is_busy: bool,
    /// Whether most processes have a `fence_memory` of zero.
    pub(crate) forgets_tokens: bool,
    /// Whether the clients use their sessions before these have connected.
    pub(crate) connects_lazily: bool,
    /// The longest lease, if the clients have a quarantine.
    pub(crate) quarantine: Option<Duration>,
    /// The option `wait_replicas` of a job queue.
    pub(crate) queue_replicas: Option<u32>,
    /// How many partitions it has, if any.
    pub(crate) partitions: Option<usize>,
    pub(crate) overload: Option<Overload>,
    pub(crate) network: Network,
    pub(crate) deployment: Arc<Deployment>,
    /// For the faults, the server that the next fault affects. Of independent servers, the checker reads this one.
    pub(crate) server: Server,
    /// All processes that were started, also those that have died.
    pub(crate) processes: Shared<Vec<Process>>,
    /// The owners of detached holds that no client has adopted yet.
    pub(crate) detached: Shared<Vec<leasehold_runtime::Owner>>,
    /// The length of a suspend that begins when the next client is in the last step of its work.
    pub(crate) next_suspend: Shared<Option<Duration>>,
    /// When the latest network partition begins and ends. A client that holds the lock at
    /// its start keeps its guard until its end.
    pub(crate) partition: Shared<Option<Range<Instant>>>,
    pub(crate) names: Shared<Names>,
    pub(crate) user_log: UserLog,
    pub(crate) log: Log,
    pub(crate) checker: Checker,
}

impl World {
    pub(crate) fn new(
        primitive: Primitive,
        topology: Topology,
        group: u32,
        seed: u64,
        level: LogLevel,
    ) -> Self {
        let log = Log::new(level);
        let network = Network::with_log(seed, &log);
        let deployment = Arc::new(topology.deploy(&network, group, seed));
        let world = Self {
            primitive,
            is_busy: false,
            forgets_tokens: seed.is_multiple_of(7),
            connects_lazily: seed.is_multiple_of(3),
            quarantine: None,
            queue_replicas: match seed % 8 {
                _ if !matches!(topology, Topology::Sentinel | Topology::Managed) => None,
                0 => Some(0),
                1 => Some(1),
                2 | 3 => Some(group - 1),
                _ => None,
            },
            partitions: (primitive == Primitive::JobQueue && seed % 29 < 10).then_some(3),
            overload: None,
            network,
            server: deployment.servers()[0].clone(),
            deployment,
            processes: Shared::default(),
            detached: Shared::default(),
            next_suspend: Shared::default(),
            partition: Shared::default(),
            names: Shared::default(),
            user_log: UserLog::new(&log),
            checker: Checker::new(&log),
            log,
        };
        if world.forgets_tokens {
            world.checker.expect_no_fence_memory();
        }
        world
    }

    /// From now on, the checker sees every change of the data. In an overloaded run, it also checks the calls.
    pub(crate) fn watch_servers(&self) {
        for server in self.deployment.servers() {
            let (world, changed) = (self.clone(), server.clone());
            server.after_each_change(move |time| world.check_change(&changed, time));
            let checker = self.checker.clone();
            if self.overload.is_some() {
                server.before_each_call(move |call| checker.call_runs(call));
                let checker = self.checker.clone();
                server.after_unknown_script(move |process| checker.call_has_not_run(process));
            } else {
                server.before_each_call(move |call| checker.note_connection(call));
            }
        }
    }

    /// Prepares one of the sessions that use the lock.
    pub(crate) fn session(&self, process: &Process, number: usize) -> SessionBuilder {
        match (self.quarantine, self.replicated()) {
            (None, _) => self.deployment.session(number),
            (Some(longest), None) => self.deployment.session(number).quarantine(1, longest),
            // Clients that ask different sentinels are at different primaries for a while.
            (Some(longest), Some(group)) => {
                let servers = u32::try_from(group.servers.len()).expect("a few servers");
                let own = self.processes.lock().iter().position(|it| it.name() == process.name());
                self.deployment.session(own.unwrap_or_default()).quarantine(servers, longest)
            }
        }
    }

    /// This lease, or the longest one that is allowed.
    pub(crate) fn allowed(&self, lease: Duration) -> Duration {
        self.quarantine.map_or(lease, |longest| lease.min(longest))
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        if let Deployment::Cluster(cluster) = &*self.deployment { Some(cluster) } else { None }
    }

    pub(crate) fn replicated(&self) -> Option<&Replicated> {
        if let Deployment::Replicated(group) = &*self.deployment { Some(group) } else { None }
    }

    /// The slots of the lock, of the members of a multi-lock, or of the partitions of a queue.
    pub(crate) fn slots(&self) -> Vec<u16> {
        if let Some(count) = self.partitions {
            let names = leasehold_lua::queue::partitions::names(LOCK, count);
            return names.iter().map(|name| slot_of(self.primitive.key(name).as_bytes())).collect();
        }
        shared_locks(self.primitive)
            .map(|name| slot_of(self.primitive.key(name).as_bytes()))
            .collect()
    }

    /// The servers that have the lock or a part of it.
    pub(crate) fn lock_servers(&self) -> Vec<Server> {
        match &*self.deployment {
            Deployment::Independent(servers) => servers.clone(),
            Deployment::Replicated(group) => vec![group.primary()],
            // The records of a job's ticks are in all slots.
            Deployment::Cluster(cluster) if self.primitive == Primitive::Job => {
                cluster.nodes.clone()
            }
            Deployment::Cluster(cluster) => {
                let owners = self.slots().into_iter().map(|slot| cluster.owner(slot).clone());
                owners.chain(cluster.target()).collect()
            }
        }
    }

    /// The servers that sessions use although they have no part of the lock: other shards, or sentinels.
    pub(crate) fn other_servers(&self) -> Vec<Server> {
        if let Some(group) = self.replicated() {
            return group.sentinels.clone();
        }
        let (mut servers, with_lock) = (self.deployment.servers(), self.lock_servers());
        servers.retain(|server| !with_lock.contains(server));
        servers
    }

    pub(crate) fn start_process(&self) -> Process {
        let mut processes = self.processes.lock();
        let process = Process::new(&format!("client {}", processes.len() + 1), &self.network);
        processes.push(process.clone());
        process
    }

    /// Suspends the machine of all clients. To their timers this takes no time, so all other clocks jump instead.
    pub(crate) fn suspend(&self, span: Duration) {
        log!(self, "FAULT: the machine of the clients is suspended for {span:?}");
        self.checker.suspend(span);
        simulation::suspend(span);
        let servers = self.deployment.servers();
        // Some servers share a clock.
        let times: Vec<_> = servers.iter().map(Server::time).collect();
        servers.iter().zip(times).for_each(|(server, time)| server.set_time(time + span));
    }

    /// Lets a fault change the data or the clock, and shows the checker the difference.
    pub(crate) fn upset(&self, change: impl FnOnce()) {
        let stored = || {
            let data = self.deciding_servers().iter().flat_map(Server::snapshot).collect();
            Stored::new(self.primitive, self.lock_state(), &data)
        };
        let before = stored();
        let queue_before = self.queue_data();
        let time_before = self.server.time();
        self.checker.upset_begins();
        change();
        self.checker.queue_upset(
            self.queue_data() != queue_before,
            time_before,
            self.server.time(),
        );
        let after = stored();
        self.read(|data, _| self.checker.upset_ends(&before, after, data));
    }

    pub(crate) fn lock_state(&self) -> LockState {
        self.read(|data, time| self.read_lock(data, time))
    }

    /// The label of the first waiter, its process, and the connections of that process.
    pub(crate) fn next_waiter(&self) -> Option<(String, String, Vec<ConnectionId>)> {
        let (label, _) = self.lock_state().waiters.into_iter().next()?;
        let process = process_of(&label)?.to_owned();
        let mut connections = self.server.connections();
        connections.retain(|id| self.server.process_of(*id).as_ref() == Some(&process));
        Some((label, process, connections))
    }

    /// Reads the data that decides who holds the lock, and the time of its servers.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&View<'_>, Duration) -> R) -> R {
        let time = self.server.time();
        View::read(&self.deciding_servers(), time, |data| read(data, time))
    }

    /// Shows the checker the holds at a former primary that still accepts writes.
    pub(crate) fn check_deposed(&self) {
        let Some(deposed) = self.replicated().and_then(Replicated::deposed) else { return };
        let time = deposed.time();
        let lock = View::read(&[deposed], time, |data| self.read_lock(data, time));
        self.checker.deposed_changed(&lock);
    }

    /// The keys of the job queue and of its locks.
    fn queue_data(&self) -> Snapshot {
        let servers = if self.primitive == Primitive::JobQueue {
            self.deciding_servers()
        } else {
            Vec::new()
        };
        let tag = format!("{{{LOCK}{}", if self.partitions.is_some() { '.' } else { '}' });
        servers
            .iter()
            .flat_map(Server::snapshot)
            .filter(|(key, _)| String::from_utf8_lossy(&key.0).contains(&tag))
            .collect()
    }

    fn read_lock(&self, data: &View<'_>, time: Duration) -> LockState {
        let mut lock = LockState::read(self.primitive, data, time);
        self.names.lock().complete(&mut lock);
        lock
    }

    fn check_change(&self, changed: &Server, time: Duration) {
        let (host, alone) = (changed.host(), std::slice::from_ref(changed));
        View::read(alone, time, |data| match self.quarantine {
            Some(_) => self.checker.check_marker(host, data, time),
            None => self.checker.check_grace(data, time),
        });
        let servers = self.deciding_servers();
        if !servers.contains(changed) {
            return self.check_deposed();
        }
        View::read(&servers, time, |data| {
            self.checker.server_changed(self.read_lock(data, time), data);
        });
    }

    fn deciding_servers(&self) -> Vec<Server> {
        match &*self.deployment {
            Deployment::Independent(_) => vec![self.server.clone()],
            Deployment::Cluster(cluster) => cluster.nodes.clone(),
            Deployment::Replicated(group) => vec![group.primary()],
        }
    }
}

/// The name of the process that has made the request with this label.
pub(crate) fn process_of(label: &str) -> Option<&str> {
    label.get(..label.find(" (").or(label.find(" #"))?)
}
