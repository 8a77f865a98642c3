//! The examples and the advice in the documentation of the primitives: run twice, by a crowd and through an outage.
//!
//! Each module checks that its functions are the published text. Only the work that they call is its own.

mod first_programs;
mod latch;
mod leader;
mod multi_lock;
mod mutex;
mod queue;
mod quorum_lock;
mod rwlock;
mod semaphore;

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture, join_all};
use leasehold::Session;
use leasehold_simulation::{Network, Process, Replicated, Server, simulate};
use leasehold_tests::markdown::assert_published;
use tokio::time::sleep;

const CROWD: usize = 100;
const OUTAGE: Duration = Duration::from_secs(10);
const WRONG_PASSWORD: &str = "-WRONGPASS invalid username-password pair";

/// Three servers, and four sessions on the first one.
struct Fleet {
    process: Process,
    servers: [Server; 3],
    sessions: Vec<Session>,
}

fn with_fleet(scenario: impl AsyncFnOnce(&Fleet) + Send + 'static) {
    run_with_fleet(Box::new(|fleet| Box::pin(async move { scenario(fleet).await })));
}

/// A scenario without its type, so that the simulation around it is compiled only once.
type Scenario = Box<dyn FnOnce(&Fleet) -> LocalBoxFuture<'_, ()> + Send>;

fn run_with_fleet(scenario: Scenario) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let servers = ["lock-1", "lock-2", "lock-3"].map(|host| network.add_server(host, 1));
        let process = Process::new("fleet", &network);
        let mut sessions = Vec::new();
        for _ in 0..4 {
            sessions.push(process.run(Session::connect("redis://lock-1/")).await.unwrap());
        }
        let fleet = Fleet { process, servers, sessions };
        fleet.process.run(scenario(&fleet)).await;
        fleet.servers.iter().for_each(Server::assert_faults_fired);
    });
}

/// Runs a scenario with a master, a replica and three sentinels.
fn with_replica(scenario: impl AsyncFnOnce(&Replicated, &Session) + Send + 'static) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let group = Replicated::start(&network, 1, 2, 3);
        let run = async { scenario(&group, &group.session(0).connect().await.unwrap()).await };
        Process::new("test", &network).run(Box::pin(run)).await;
    });
}

/// The master is down for ten seconds, and then becomes the replica.
async fn fail_over(group: &Replicated) {
    group.primary().restart(OUTAGE);
    sleep(OUTAGE).await;
    group.switch_over();
}

impl Fleet {
    fn session(&self, caller: usize) -> &Session {
        &self.sessions[caller % self.sessions.len()]
    }

    /// Restarts all servers with their data, and returns when they are back.
    async fn outage_after(&self, delay: Duration) {
        sleep(delay).await;
        self.servers.iter().for_each(|it| it.restart(OUTAGE));
        sleep(OUTAGE).await;
    }

    /// Starts callers at this interval, each in its own task, and counts those that are served.
    async fn arrivals(
        &self,
        callers: usize,
        interval: Duration,
        call: &dyn Fn(usize) -> BoxFuture<'static, bool>,
    ) -> usize {
        let mut tasks = Vec::new();
        for caller in 0..callers {
            let process = self.process.clone();
            let calling = call(caller);
            tasks.push(tokio::spawn(async move { process.run(calling).await }.boxed()));
            sleep(interval).await;
        }
        join_all(tasks).await.into_iter().map(|it| usize::from(it.unwrap())).sum()
    }
}

/// Runs this many callers at once.
async fn at_once(callers: usize, call: impl AsyncFn(usize)) {
    let calls: Vec<_> = (0..callers).map(|caller| call(caller).boxed_local()).collect();
    join_all(calls).await;
}

// Each simulation has its own thread.
thread_local! {
    static RUNNING: Cell<usize> = const { Cell::new(0) };
    static MOST_RUNNING: Cell<usize> = const { Cell::new(0) };
    static FINISHED: Cell<usize> = const { Cell::new(0) };
}

/// Stands for the work of an example.
async fn work(time: Duration) {
    RUNNING.set(RUNNING.get() + 1);
    MOST_RUNNING.set(MOST_RUNNING.get().max(RUNNING.get()));
    sleep(time).await;
    RUNNING.set(RUNNING.get() - 1);
    FINISHED.set(FINISHED.get() + 1);
}
