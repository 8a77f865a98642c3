//! Multi-locks (several locks as one) and quorum locks (one lock on several servers).

mod foreign_data;
mod member_options;
mod multi_lock;
mod quarantine;
mod quorum_addresses;
mod quorum_assumptions;
mod quorum_checks;
mod quorum_lock;
mod unpolled;

use std::cell::RefCell;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use leasehold_multi_lock::{QuorumLock, QuorumOptions};
use leasehold_mutex::{Mutex, Session};
use leasehold_simulation::{Network, Process, Server, simulate};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::sleep;

/// Independent Redis servers, and the sessions that use them.
struct Servers {
    network: Network,
    all: Vec<Server>,
    sessions: RefCell<Vec<Session>>,
}

/// A process with a session for each server.
///
/// By default, the calls in a test run in the test's own process. Use [`run`](Self::run) to run them in this one, if it
/// is frozen or disconnected during the test.
struct Client {
    process: Process,
    sessions: Vec<Session>,
}

/// Runs a scenario with `count` servers. After the scenario and all its outages, no lock may be held or waited for.
fn with_servers(count: usize, scenario: impl AsyncFnOnce(&Servers) + Send + 'static) {
    run_with_servers(count, Box::new(|servers| Box::pin(async move { scenario(servers).await })));
}

/// A scenario without its type, so that the simulation around it is compiled only once.
type Scenario = Box<dyn FnOnce(&Servers) -> LocalBoxFuture<'_, ()> + Send>;

fn run_with_servers(count: usize, scenario: Scenario) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let all = (0..count).map(|number| network.add_server(&host(number), 1)).collect();
        let servers = Servers { network, all, sessions: RefCell::default() };
        let run = async {
            scenario(&servers).await;
            servers.all.iter().for_each(Server::assert_faults_fired);
            servers.network.slow_down(0, Duration::ZERO);
            servers.all.iter().for_each(Server::heal);
            servers.assert_clean().await;
        };
        Process::new("test", &servers.network).run(run).await;
    });
}

fn host(number: usize) -> String {
    format!("server-{number}")
}

impl Servers {
    async fn client(&self, name: &str) -> Client {
        let process = Process::new(name, &self.network);
        let mut sessions = Vec::new();
        for number in 0..self.all.len() {
            let builder = Session::builder(format!("redis://{}/", host(number))).unwrap();
            sessions.push(process.run(builder.named(host(number)).connect()).await.unwrap());
        }
        self.sessions.borrow_mut().extend(sessions.clone());
        Client { process, sessions }
    }

    async fn clients<const N: usize>(&self, names: [&str; N]) -> [Client; N] {
        let mut clients = Vec::new();
        for name in names {
            clients.push(self.client(name).await);
        }
        clients.try_into().unwrap_or_else(|_| unreachable!("one for each name"))
    }

    /// How many commands all servers have run.
    fn commands(&self) -> u64 {
        self.all.iter().map(Server::commands).sum()
    }

    /// The keys of holds and queues. The limits of semaphores, fencing tokens, marks of cancelled calls and the marker of
    /// a quarantine may remain until they expire.
    fn keys(&self) -> Vec<String> {
        let keys = self.all.iter().flat_map(|server| server.snapshot().into_keys());
        let mut keys: Vec<_> = keys.map(|key| key.0.escape_ascii().to_string()).collect();
        let may_remain =
            ["lh1:semaphore:{s}", "lh1:semaphore:{s}:notes", ":token", ":gone", ":quarantine"];
        keys.retain(|key| !may_remain.iter().any(|end| key.ends_with(end)));
        keys
    }

    /// Checks that no lock is held or waited for. Dropped calls are cleaned up in the background, long before any lease
    /// ends.
    async fn assert_clean(&self) {
        sleep(SECOND).await;
        assert_eq!(self.keys(), [""; 0]);
        assert!(self.sessions.borrow().iter().all(|session| session.statistics().tracked == 0));
    }

    /// Waits until a script has created or deleted this key. This slows the network down, so that the reply of the
    /// script has not arrived yet.
    async fn has_run(&self, server: usize, key: &str, creates: bool) -> &Server {
        let server = &self.all[server];
        self.network.slow_down(1000, 100 * MS);
        while server.snapshot().keys().any(|known| known.0 == key.as_bytes()) != creates {
            sleep(MS).await;
        }
        server
    }
}

impl Client {
    async fn run<F: Future>(&self, future: F) -> F::Output {
        self.process.run(future).await
    }

    /// A mutex on the first server.
    fn mutex(&self, name: &str) -> Mutex {
        Mutex::new(&self.sessions[0], name).unwrap()
    }

    fn mutexes<const N: usize>(&self, names: [&str; N]) -> [Mutex; N] {
        names.map(|name| self.mutex(name))
    }

    /// A lock on all servers.
    fn quorum_lock(&self, options: QuorumOptions) -> QuorumLock {
        QuorumLock::with_options(&self.sessions, "lock", options).unwrap()
    }
}

/// Polls a future a few times and then drops it. Returns `None` unless it was ready before.
///
/// With an odd `moment`, the future is dropped immediately after a poll. With an even one, it is dropped when it has
/// been woken, instead of being polled again.
async fn dropped_at<F: Future>(mut moment: u32, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        if moment == 0 {
            return Poll::Ready(None);
        }
        match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if moment == 1 => Poll::Ready(None),
            Poll::Pending => {
                moment -= 2;
                Poll::Pending
            }
        }
    })
    .await
}
