//! The environment of a scenario: a simulated server or a real one, and its clients.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use leasehold_runtime::{ConnectError, Event, LockOptions, Session, SessionBuilder};
use leasehold_simulation::{Network, Process, Server as SimulatedServer, simulate};
use leasehold_testing::{Bytes, Value};
use tokio::time::{Instant, sleep, timeout};

use super::{Kind, Lock};
use crate::proxy::Profile;
use crate::server::{HaProxy, is_kvrocks};
use crate::{FaultProxy, Server, scene};

/// The name of the lock, if a scenario uses only one.
const NAME: &str = "lock";

/// A server, and clients that all use the same kind of lock.
#[derive(Debug)]
pub struct Rig {
    kind: Kind,
    /// Clients pass their permits on for this turn, if there is one.
    turn: Option<Duration>,
    /// Clients reach a real server through this proxy, if there is one.
    service: Option<(Profile, FaultProxy)>,
    /// Or through this one, under `scripts/servers haproxy`.
    haproxy: Option<HaProxy>,
    server: AnyServer,
    pub(super) clients: Mutex<Vec<Client>>,
}

#[derive(Debug)]
enum AnyServer {
    Simulated(Network, SimulatedServer),
    Real(Box<Server>),
}

/// A client process with its session.
#[derive(Clone)]
pub struct Client(pub(super) Arc<Inner>);

pub(super) struct Inner {
    kind: Kind,
    pub(super) turn: Option<Duration>,
    session: Session,
    events: Arc<Mutex<Vec<Event>>>,
    process: Option<Process>,
}

/// A scenario without its type. Otherwise the code that starts threads and runtimes would be compiled for each test.
type Scenario = Arc<dyn Fn(&Rig) -> LocalBoxFuture<'_, ()> + Send + Sync>;

fn boxed(scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) -> Scenario {
    Arc::new(move |rig| Box::pin(async move { scenario(rig).await }))
}

/// Runs a scenario for each of these kinds, in simulated time. The seed is always the same.
///
/// # Panics
/// If the scenario fails, injects a fault that never fires, or leaves keys or subscriptions on the server.
pub fn simulated(kinds: &[Kind], scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) {
    run_simulated(kinds, None, &boxed(scenario));
}

/// The same for semaphores with `passing`.
///
/// # Panics
/// As [`simulated`].
pub fn simulated_passing(
    turn: Duration,
    scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static,
) {
    run_simulated(&[Kind::OnePermit, Kind::AllPermits], Some(turn), &boxed(scenario));
}

fn run_simulated(kinds: &[Kind], turn: Option<Duration>, scenario: &Scenario) {
    for kind in kinds {
        println!("{kind:?}");
        let (kind, scenario) = (*kind, Arc::clone(scenario));
        simulate(1, move || async move {
            let network = Network::new(1);
            let server = network.add_server("server", 1);
            let rig = Rig { turn, ..Rig::new(kind, AnyServer::Simulated(network, server)) };
            timeout(LONGEST, rig.run(&scenario)).await.expect("it ends within weeks");
        });
    }
}

/// Runs a scenario for all of these kinds at the same time, each on its own Redis server.
///
/// # Panics
/// If the scenario fails, or leaves keys or subscriptions on the server.
pub fn on_redis(kinds: &[Kind], scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) {
    run_on_redis(kinds, &boxed(scenario));
}

fn run_on_redis(kinds: &[Kind], scenario: &Scenario) {
    at_once(kinds, |kind| {
        let server = Server::start();
        let haproxy = HaProxy::if_wanted(&server);
        let rig = Rig { haproxy, ..Rig::new(kind, AnyServer::Real(Box::new(server))) };
        block_on(rig.run(scenario));
    });
}

/// The same, but a proxy in front of each server imitates a service.
///
/// # Panics
/// As [`on_redis`].
pub fn on_service(
    profile: Profile,
    kinds: &[Kind],
    scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static,
) {
    run_on_service(profile, kinds, &boxed(scenario));
}

fn run_on_service(profile: Profile, kinds: &[Kind], scenario: &Scenario) {
    // There are hundreds of these runs, and starting a server takes more processor time than most scenarios do.
    static IDLE: Mutex<Vec<Server>> = Mutex::new(Vec::new());
    at_once(kinds, |kind| {
        let idle = IDLE.lock().expect("no panic inside").pop();
        let server = idle.unwrap_or_else(Server::start);
        let service = Some((profile, FaultProxy::imitating(&server, profile)));
        let rig = Rig { service, ..Rig::new(kind, AnyServer::Real(Box::new(server))) };
        block_on(async {
            rig.lose_data().await;
            rig.run(scenario).await;
        });
        drop(rig.service);
        if let AnyServer::Real(server) = rig.server {
            IDLE.lock().expect("no panic inside").push(*server);
        }
    });
}

fn block_on(future: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future);
}

/// Runs each kind on a thread with its name.
fn at_once(kinds: &[Kind], run: impl Fn(Kind) + Copy + Send) {
    std::thread::scope(|scope| {
        let named = |kind: &Kind| std::thread::Builder::new().name(format!("{kind:?}"));
        let threads = kinds.iter().map(|kind| named(kind).spawn_scoped(scope, move || run(*kind)));
        let threads: Vec<_> = threads.collect();
        for thread in threads {
            let ended = thread.expect("a thread").join();
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}

impl Rig {
    fn new(kind: Kind, server: AnyServer) -> Self {
        Self { kind, turn: None, service: None, haproxy: None, server, clients: Mutex::default() }
    }

    async fn run(&self, scenario: &Scenario) {
        scenario(self).await;
        if let AnyServer::Simulated(_, server) = &self.server {
            server.assert_faults_fired();
        }
        self.finish().await;
    }

    /// The kind of lock that the clients use.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// A lock with the default options, in a new client.
    pub async fn lock(&self) -> Lock {
        self.client().await.lock()
    }

    /// A lock with other options, in a new client.
    pub async fn lock_with(&self, options: LockOptions) -> Lock {
        self.client().await.lock_with(NAME, options)
    }

    /// A client with the default settings.
    pub async fn client(&self) -> Client {
        self.client_with(|builder| builder).await
    }

    /// A client with other settings.
    pub async fn client_with(&self, set: impl FnOnce(SessionBuilder) -> SessionBuilder) -> Client {
        self.open(async |builder| set(builder).connect().await).await
    }

    /// A client that connects in the background.
    pub async fn lazy_client(&self, set: impl FnOnce(SessionBuilder) -> SessionBuilder) -> Client {
        self.open(async |builder| set(builder).connect_lazy()).await
    }

    async fn open(
        &self,
        connect: impl AsyncFnOnce(SessionBuilder) -> Result<Session, ConnectError>,
    ) -> Client {
        let number = self.clients.lock().expect("no panic inside").len() + 1;
        let (url, process) = match &self.server {
            AnyServer::Simulated(network, _) => {
                let process = Process::new(&format!("client {number}"), network);
                ("redis://server/".to_owned(), Some(process))
            }
            AnyServer::Real(server) => (server.url(), None),
        };
        let events = Arc::new(Mutex::new(Vec::new()));
        let reported = events.clone();
        let record = move |event: &Event| reported.lock().expect("no panic").push(event.clone());
        let builder = match &self.service {
            Some((profile, proxy)) if profile.is_cluster() => {
                Session::cluster_builder([proxy.url()])
            }
            Some((_, proxy)) => Session::builder(proxy.url()),
            None => Session::builder(self.haproxy.as_ref().map_or(&*url, HaProxy::url)),
        };
        let builder = builder.expect("an address").on_event(record);
        let builder = builder.connect_timeout(TIMEOUT / 2);
        let connecting = Box::pin(connect(builder));
        let session = match &process {
            Some(process) => process.run_in_thread(connecting).await,
            None => connecting.await,
        };
        let session = session.expect("a session");
        let client =
            Client(Arc::new(Inner { kind: self.kind, turn: self.turn, session, events, process }));
        self.clients.lock().expect("no panic inside").push(client.clone());
        client
    }

    /// How late an event may be because the machine is busy. Simulated time is exact, so it needs almost no tolerance.
    #[must_use]
    pub fn slack(&self) -> Duration {
        match self.server {
            AnyServer::Simulated(..) => Duration::from_millis(10),
            AnyServer::Real(_) => Duration::from_secs(3),
        }
    }

    /// Whether the server sends messages to waiters. Kvrocks sends them in a form that RESP3 does not have.
    #[must_use]
    pub fn has_messages(&self) -> bool {
        match (&self.service, &self.server) {
            (Some((profile, _)), _) => profile.has_messages(),
            (None, AnyServer::Simulated(..)) => true,
            (None, AnyServer::Real(_)) => !is_kvrocks(),
        }
    }

    /// The process id that the clients report.
    #[must_use]
    pub fn pid(&self) -> u32 {
        match self.server {
            AnyServer::Simulated(..) => 1,
            AnyServer::Real(_) => std::process::id(),
        }
    }

    /// Deletes all data on the server.
    pub async fn lose_data(&self) {
        match &self.server {
            AnyServer::Simulated(_, server) => server.clear(),
            AnyServer::Real(server) => scene::run_command(server, &["FLUSHALL"]).await,
        }
    }

    /// Stops the server. It loses its data.
    pub fn stop(&self) {
        match &self.server {
            AnyServer::Simulated(_, server) => {
                server.restart(Duration::from_secs(3600));
                server.clear();
            }
            AnyServer::Real(server) => server.kill(),
        }
    }

    /// Starts the server again.
    pub fn start_again(&self) {
        match &self.server {
            AnyServer::Simulated(_, server) => server.heal(),
            AnyServer::Real(server) => server.restart(),
        }
    }

    /// The simulated network and server, for faults that only a simulation can produce.
    ///
    /// # Panics
    /// If the server is real.
    #[must_use]
    pub fn simulation(&self) -> (&Network, &SimulatedServer) {
        match &self.server {
            AnyServer::Simulated(network, server) => (network, server),
            AnyServer::Real(_) => panic!("this scenario only runs in simulated time"),
        }
    }

    /// How many clients listen for messages.
    pub async fn inboxes(&self) -> usize {
        match &self.server {
            AnyServer::Simulated(_, server) => {
                let connections = server.connections();
                connections.into_iter().filter(|id| server.is_subscribed(*id)).count()
            }
            AnyServer::Real(server) => scene::inboxes(server).await,
        }
    }

    /// Shuts down all clients and checks that they leave no holds, queues or subscriptions (I17, I20).
    async fn finish(&self) {
        let clients = std::mem::take(&mut *self.clients.lock().expect("no panic inside"));
        for client in clients {
            client.run(client.session().shutdown(TIMEOUT)).await.expect("a clean shutdown");
        }
        eventually("no subscription is left", async || self.inboxes().await == 0).await;
        eventually("no hold and no queue is left", async || self.leftovers().await.is_empty())
            .await;
    }

    /// The keys of holds and queues. Fencing tokens, marks of acquires and sessions, limits and their origins, and the
    /// records of jobs may remain until they expire.
    async fn leftovers(&self) -> Vec<String> {
        let keys = match &self.server {
            AnyServer::Simulated(_, server) => {
                let (snapshot, now_ms) = (server.snapshot(), server.time().as_secs_f64() * 1000.0);
                let has_live_hold = |key: &[u8]| {
                    let holds = snapshot.get(&Bytes(key.to_vec())).map(|item| &item.value);
                    matches!(holds, Some(Value::SortedSet(it)) if it.values().any(|end| *end > now_ms))
                };
                let keys = snapshot.iter().filter_map(|(Bytes(key), item)| {
                    assert!(item.expires_ms.is_some(), "{} never expires", key.escape_ascii());
                    // The notes of a semaphore last as long as its limit. Those of ended holds wait for its next use.
                    let is_limit = match (key.strip_suffix(b":notes"), &item.value) {
                        (Some(holds), Value::Hash(fields)) => {
                            fields.contains_key(&Bytes(b"#".to_vec())) && !has_live_hold(holds)
                        }
                        _ => false,
                    };
                    (!is_limit).then(|| key.escape_ascii().to_string())
                });
                keys.collect()
            }
            AnyServer::Real(server) => scene::keys_left(server).await,
        };
        let is_permits = matches!(self.kind, Kind::OnePermit | Kind::AllPermits);
        let may_remain = |key: &String| {
            key.contains(":mark:")
                || key.starts_with("lh1:job:")
                || key.ends_with(":token")
                || key.ends_with(":gone")
                || (is_permits && key.ends_with('}'))
        };
        keys.into_iter().filter(|key| !may_remain(key)).collect()
    }
}

impl Client {
    /// The client's session.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.0.session
    }

    /// The kind of its locks.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// How many of the reported events match.
    #[must_use]
    pub fn reported(&self, matches: impl Fn(&Event) -> bool) -> usize {
        self.0.events.lock().expect("no panic").iter().filter(|event| matches(event)).count()
    }

    /// The lock with the default options.
    #[must_use]
    pub fn lock(&self) -> Lock {
        self.lock_with(NAME, LockOptions::default())
    }

    /// The same lock in a form that excludes it: for a reader, that is the writer.
    #[must_use]
    pub fn rival(&self) -> Lock {
        let kind = if self.0.kind == Kind::Read { Kind::Write } else { self.0.kind };
        Lock::new(self, kind, NAME, LockOptions::default())
    }

    /// A lock with a name and options.
    #[must_use]
    pub fn lock_with(&self, name: &str, options: LockOptions) -> Lock {
        Lock::new(self, self.0.kind, name, options)
    }

    /// Runs a future in this process.
    pub async fn run<F: Future>(&self, future: F) -> F::Output {
        match &self.0.process {
            Some(process) => process.run(future).await,
            None => future.await,
        }
    }

    /// The simulated process.
    ///
    /// # Panics
    /// If the client is real.
    #[must_use]
    pub fn process(&self) -> &Process {
        self.0.process.as_ref().expect("this scenario only runs in simulated time")
    }

    /// Waits until the client neither waits for locks, nor holds or releases any.
    pub async fn is_idle(&self) {
        let idle = async || {
            let now = self.session().statistics();
            (now.tracked, now.held) == (0, 0)
        };
        eventually("the client is idle", idle).await;
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("process", &self.0.process).finish_non_exhaustive()
    }
}

/// The limit of a scenario, in simulated time. Without it, a scenario could run forever.
const LONGEST: Duration = Duration::from_secs(40 * 24 * 3600);

/// Much longer than any single step takes.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until `condition` holds. If that takes longer than ten seconds, the test fails with `description`.
pub async fn eventually(description: &str, condition: impl AsyncFn() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {description}");
        sleep(Duration::from_millis(5)).await;
    }
}
