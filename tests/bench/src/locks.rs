//! The locks that are compared, each written as its users would write it.
//!
//! Every connection that can be configured here sends without delay (TCP_NODELAY). Every lease lasts 30 seconds.

mod others;
mod replicated;

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{FutureExt, LocalBoxFuture};
use leasehold::mutex::PassingMutex;
use leasehold::{Event, FairLock, LockOptions, RwLock, Semaphore, Session, SessionBuilder};
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Client, IntoConnectionInfo, PushInfo, PushKind, Script};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::load::{LOST, Load, Lock, Sample, Work};
use crate::service::limit;

/// `SET NX PX` and compare-and-delete, or where a lock is handed over, `PUBLISH`.
pub const BARE: &str = "bare commands";

pub const MUTEX: &str = "Mutex";
/// A mutex that passes from task to task within a process.
pub const PASSING: &str = "Mutex, passing";
/// A mutex whose tokens Redis does not remember.
pub const FORGETFUL: &str = "Mutex, fence_memory zero";
/// A mutex on a server without `SUBSCRIBE`.
pub const UNSUBSCRIBED: &str = "leasehold without messages";
/// A mutex that waits for a replica.
pub const REPLICAS: &str = "wait_replicas(1)";
/// A mutex of a session with that option.
pub const QUARANTINE: &str = "quarantine";
pub const FAIR_LOCK: &str = "FairLock";
pub const READ: &str = "RwLock, reading";
pub const WRITE: &str = "RwLock";
pub const PERMIT: &str = "Semaphore";
/// A semaphore with [`POOL_LIMIT`] permits.
pub const POOL: &str = "Semaphore (32)";
pub const POOL_LIMIT: u32 = 32;
/// A semaphore with a permit for everybody, so nobody waits.
pub const PERMITS: &str = "Semaphore (1,000,000)";
/// The same, but every hundredth acquire is cancelled before its reply.
pub const CANCELLING: &str = "Semaphore, cancelling";
/// A semaphore with 256 permits, whose guards are dropped instead of released.
pub const DROPPING: &str = "Semaphore, dropping";
/// The service of `service/http.rs`.
pub const WITH_LAYER: &str = "with the layer";
pub const WITHOUT_LAYER: &str = "without the layer";
/// The primitives of leasehold, so that only one task has the lock at a time.
pub const OURS: &[&str] = &[MUTEX, FAIR_LOCK, WRITE, PERMIT];
pub const OTHER_PRIMITIVES: &[&str] = OURS.split_at(1).1;

pub const RSLOCK: &str = "rslock";
/// With pauses of up to 10 ms between attempts, instead of 200 ms.
pub const EAGER_RSLOCK: &str = "rslock, 10 ms";
pub const REDLOCK: &str = "redlock";
pub const REDIS_LOCK: &str = "redis-lock";
pub const DISTRIBUTED_LOCK: &str = "distributed-lock-redis";
/// The crates that Rust users would pick instead.
pub const OTHERS: &[&str] = &[RSLOCK, REDLOCK, REDIS_LOCK, DISTRIBUTED_LOCK];
/// The same without rslock. No ratio refers to them, so they need fewer rounds.
pub const RARELY_TIMED: &[&str] = OTHERS.split_at(1).1;
/// A library whose waiters don't poll either. See `python.rs`.
pub const PYTHON: &str = "python-redis-lock";

/// Puts this load on the lock with this name.
pub fn run<'a>(lock: &'a str, load: &'a Load) -> LocalBoxFuture<'a, Sample> {
    if let Some(scenario) = load.scenario {
        return crate::coordination::run(scenario, lock, load);
    }
    match lock {
        BARE if matches!(load.work, Work::InTurn(_)) => load.run::<Publish>(),
        BARE => load.run::<Bare>(),
        MUTEX | UNSUBSCRIBED => load.run::<OurMutex>(),
        FORGETFUL => load.run::<OurForgetfulMutex>(),
        PASSING => load.run::<OurPassingMutex>(),
        REPLICAS => load.run::<replicated::Replicated<false, 1>>(),
        QUARANTINE => load.run::<replicated::Replicated<true, 0>>(),
        FAIR_LOCK => load.run::<OurFairLock>(),
        READ => load.run::<OurReadLock>(),
        WRITE => load.run::<OurWriteLock>(),
        PERMIT => load.run::<OurPermit>(),
        POOL => load.run::<OurPool>(),
        PERMITS => load.run::<OurPermits>(),
        CANCELLING => load.run::<OurCancelledPermits>(),
        DROPPING => load.run::<OurDroppedPermits>(),
        WITH_LAYER | WITHOUT_LAYER => Box::pin(crate::service::http::run(load, lock == WITH_LAYER)),
        RSLOCK => load.run::<Rslock<false>>(),
        EAGER_RSLOCK => load.run::<Rslock<true>>(),
        REDLOCK => load.run::<others::Redlock>(),
        REDIS_LOCK => load.run::<others::RedisLock>(),
        DISTRIBUTED_LOCK => load.run::<others::DistributedLockRedis>(),
        _ if limit::LIMITERS.contains(&lock) => Box::pin(limit::run(lock, load)),
        _ => panic!("there is no lock {lock}"),
    }
}

pub const LEASE: Duration = Duration::from_secs(30);
const LEASE_MS: usize = 30_000;
/// No measurement takes that long.
const HOUR: Duration = Duration::from_secs(3600);

pub fn client(url: &str) -> Client {
    let info = url.into_connection_info().expect("a Redis URL");
    Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true))).expect("a URL")
}

// ---- bare commands ----

/// `SET NX PX`, and a script that deletes the key if it still has the same value. It cannot wait.
pub struct Bare {
    connection: MultiplexedConnection,
    delete: Arc<Script>,
    name: String,
}

impl Lock for Bare {
    type Client = (MultiplexedConnection, Arc<Script>);

    async fn connect(url: &str) -> Self::Client {
        let connection = client(url).get_multiplexed_async_connection().await.expect("a server");
        let delete = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
        (connection, Arc::new(Script::new(delete)))
    }

    fn new((connection, delete): &Self::Client, name: &str) -> Self {
        Self { connection: connection.clone(), delete: delete.clone(), name: name.to_owned() }
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut connection = self.connection.clone();
        let mut set = redis::cmd("SET");
        set.arg(&self.name).arg("me").arg("NX").arg("PX").arg(LEASE_MS);
        let set: bool = set.query_async(&mut connection).await.expect("a reply");
        assert!(set, "{} is not free", self.name);
        work.await;
        let mut delete = self.delete.key(&self.name);
        let deleted: bool = delete.arg("me").invoke_async(&mut connection).await.expect("a reply");
        assert!(deleted, "{} has expired", self.name);
    }
}

/// No lock, but the fastest way to wake another client: one `PUBLISH`. Every two clients pass a message to and fro.
pub struct Publish {
    connection: MultiplexedConnection,
    inbox: Arc<tokio::sync::Mutex<UnboundedReceiver<PushInfo>>>,
    other: String,
}

impl Lock for Publish {
    type Client = Self;

    async fn connect(url: &str) -> Self {
        static CLIENTS: AtomicUsize = AtomicUsize::new(0);
        let id = CLIENTS.fetch_add(1, Ordering::Relaxed);
        let (sender, inbox) = unbounded_channel();
        let config = AsyncConnectionConfig::new().set_push_sender(sender.clone());
        let client = client(&format!("{url}?protocol=resp3"));
        let connection = client.get_multiplexed_async_connection_with_config(&config).await;
        let mut connection = connection.expect("a server");
        connection.subscribe(format!("client {id}")).await.expect("a subscription");
        if id.is_multiple_of(2) {
            // The first client of each pair begins.
            sender.send(PushInfo { kind: PushKind::Message, data: Vec::new() }).expect("a channel");
        }
        let inbox = Arc::new(tokio::sync::Mutex::new(inbox));
        Self { connection, inbox, other: format!("client {}", id ^ 1) }
    }

    fn new(client: &Self, _name: &str) -> Self {
        let (connection, inbox) = (client.connection.clone(), client.inbox.clone());
        Self { connection, inbox, other: client.other.clone() }
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut inbox = self.inbox.lock().await;
        while inbox.recv().await.expect("a connection").kind != PushKind::Message {}
        work.await;
        let mut publish = redis::cmd("PUBLISH");
        publish.arg(&self.other).arg("your turn");
        publish.exec_async(&mut self.connection.clone()).await.expect("a reply");
    }
}

// ---- leasehold ----

async fn session(url: &str, settings: fn(SessionBuilder) -> SessionBuilder) -> Session {
    let lost = |event: &Event| {
        if matches!(event, Event::Lost { .. }) {
            LOST.fetch_add(1, Ordering::Relaxed);
        }
    };
    let builder = match url.contains(',') {
        true => Session::cluster_builder(url.split(',')),
        false => Session::builder(url),
    };
    let session = settings(builder.expect("a URL")).on_event(lost).connect().await;
    session.unwrap_or_else(|error| panic!("{error}"))
}

macro_rules! leasehold {
    ($($name:ident($lock:ty), $new:expr, $request:expr;)*) => {$(
        pub struct $name($lock);

        impl Lock for $name {
            type Client = Session;

            const COMMANDS: &[&str] = &["evalsha"];

            async fn connect(url: &str) -> Session {
                session(url, |defaults| defaults).await
            }

            fn new(session: &Session, name: &str) -> Self {
                let options = LockOptions::default().wait_forever().hold_at_most(HOUR);
                Self($new(session, name, options).expect("a valid lock"))
            }

            async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
                let guard = $request(&self.0).acquire().await.expect("a lock");
                work.await;
                guard.release().await.expect("it is still held");
            }
        }
    )*};
}

leasehold! {
    OurMutex(leasehold::Mutex), leasehold::Mutex::with_options, |lock| lock;
    OurFairLock(FairLock), FairLock::with_options, |lock| lock;
    OurReadLock(RwLock), RwLock::with_options, RwLock::read;
    OurWriteLock(RwLock), RwLock::with_options, RwLock::write;
    OurPermit(Semaphore), |session, name, options| Semaphore::with_options(session, name, 1, options), |lock| lock;
    OurPool(Semaphore), |session, name, options| Semaphore::with_options(session, name, POOL_LIMIT, options), |lock| lock;
    OurPermits(Semaphore), |session, name, options| Semaphore::with_options(session, name, 1_000_000, options), |lock| lock;
}

pub struct OurCancelledPermits(OurPermits);

impl Lock for OurCancelledPermits {
    type Client = Session;

    async fn connect(url: &str) -> Session {
        OurPermits::connect(url).await
    }

    fn new(session: &Session, name: &str) -> Self {
        Self(OurPermits::new(session, name))
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        static HOLDS: AtomicUsize = AtomicUsize::new(0);
        let Self(permits) = self;
        if HOLDS.fetch_add(1, Ordering::Relaxed).is_multiple_of(99) {
            drop(permits.0.acquire().now_or_never());
        }
        permits.hold(work).await;
    }
}

pub struct OurDroppedPermits(Semaphore);

impl Lock for OurDroppedPermits {
    type Client = Session;

    async fn connect(url: &str) -> Session {
        OurPermits::connect(url).await
    }

    fn new(session: &Session, name: &str) -> Self {
        // With a limit that is never reached, the releases could fall behind unnoticed.
        Self(Semaphore::new(session, name, 256).expect("a valid lock"))
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let _guard = self.0.acquire().await.expect("a lock");
        work.await;
    }
}

pub struct OurForgetfulMutex(OurMutex);

impl Lock for OurForgetfulMutex {
    type Client = Session;

    const COMMANDS: &[&str] = OurMutex::COMMANDS;

    async fn connect(url: &str) -> Session {
        session(url, |builder| builder.fence_memory(Duration::ZERO)).await
    }

    fn new(session: &Session, name: &str) -> Self {
        Self(OurMutex::new(session, name))
    }

    fn hold(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send {
        self.0.hold(work)
    }
}

/// All tasks of a process that want the same lock share it.
pub struct OurPassingMutex(PassingMutex);

impl Lock for OurPassingMutex {
    type Client = (Session, Mutex<HashMap<String, PassingMutex>>);

    const COMMANDS: &[&str] = OurMutex::COMMANDS;

    async fn connect(url: &str) -> Self::Client {
        (OurMutex::connect(url).await, Mutex::default())
    }

    fn new((session, locks): &Self::Client, name: &str) -> Self {
        let create = || OurMutex::new(session, name).0.passing();
        Self(locks.lock().expect("no panic").entry(name.to_owned()).or_insert_with(create).clone())
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let guard = self.0.acquire().await.expect("a lock");
        work.await;
        guard.release().await.expect("it is still held");
    }
}

// ---- rslock ----

pub struct Rslock<const IS_EAGER: bool>(rslock::LockManager, String);

impl<const IS_EAGER: bool> Lock for Rslock<IS_EAGER> {
    type Client = rslock::LockManager;

    async fn connect(url: &str) -> Self::Client {
        let mut manager = rslock::LockManager::from_clients(vec![client(url)]);
        if IS_EAGER {
            manager.set_retry(3, Duration::from_millis(10)); // The count is its default.
        }
        manager
    }

    fn new(manager: &Self::Client, name: &str) -> Self {
        Self(manager.clone(), name.to_owned())
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let guard = self.0.acquire(&*self.1, LEASE).await.expect("a lock");
        work.await;
        guard.release().await;
    }
}
