//! The examples and the advice in the documentation of the primitives: run twice, by a crowd and through an outage.
//!
//! Each module checks that its functions are the published text. Only the work that they call is its own.

mod latch;
mod multi_lock;
mod mutex;
mod quorum_lock;
mod rwlock;
mod semaphore;

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture, join_all};
use leasehold::Session;
use leasehold_simulation::{Network, Process, Server, simulate};
use tokio::time::sleep;

const CROWD: usize = 100;
const OUTAGE: Duration = Duration::from_secs(10);

/// Checks that `source` contains the example with this text in a file below `crates`. Ignores the example's imports,
/// its hidden lines and its layout.
fn assert_published(path: &str, text: &str, source: &str) {
    let file = std::fs::read_to_string(format!("{}/../crates/{path}", env!("CARGO_MANIFEST_DIR")))
        .unwrap();
    let block = file.split("```").skip(1).step_by(2).find(|it| it.contains(text)).unwrap();
    let without_layout = |code: &str| -> String {
        let lines = code.lines().map(|it| it.trim_start_matches([' ', '/']));
        let shown = lines.filter(|it| !it.starts_with("# ") && !it.starts_with("use "));
        shown.flat_map(|it| it.split([' ', ','])).collect()
    };
    let (_language, code) = block.split_once('\n').unwrap();
    assert!(without_layout(source).contains(&without_layout(code)), "{path}: {code}");
}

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
