//! Simulated processes.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use leasehold_runtime::simulation;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::network::Network;
use crate::shared::Shared;

/// A simulated process. It can be frozen or killed with all its tasks, and its connections can be broken.
///
/// Each process needs its own session.
#[derive(Clone)]
pub struct Process(Arc<Inner>);

struct Inner {
    name: String,
    network: Network,
    freezer: Shared<Freezer>,
    death: Notify,
}

/// The user's runtime in a process. It can be blocked while the session's thread goes on.
struct Runtime(Arc<Inner>);

#[derive(Debug, Default)]
struct Freezer {
    /// Whether the user's runtime is blocked.
    is_blocked: bool,
    frozen_since: Option<Instant>,
    /// The tasks that continue after a thaw.
    waiting: Vec<Waker>,
    /// The sum of all earlier freezes.
    total: Duration,
    /// Whether the process was killed, so that it never continues.
    is_dead: bool,
}

impl Process {
    /// Creates a process that uses this network.
    #[must_use]
    pub fn new(name: &str, network: &Network) -> Self {
        let (name, network) = (name.to_owned(), network.clone());
        Self(Arc::new(Inner { name, network, freezer: Shared::default(), death: Notify::new() }))
    }

    /// The name of the process.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Runs a future in this process.
    pub async fn run<F: Future>(&self, future: F) -> F::Output {
        simulation::run(Arc::new(Runtime(self.0.clone())), future).await
    }

    /// The hooks through which tasks use this process. A test can wrap them to learn when the process runs.
    #[must_use]
    pub fn hooks(&self) -> Arc<dyn simulation::Process> {
        self.0.clone()
    }

    /// Runs a future in this process, but in another thread than the user's runtime. A session has to be opened like
    /// this, so that its worker goes on while the runtime is [blocked](Self::block_runtime).
    pub async fn run_in_thread<F: Future>(&self, future: F) -> F::Output {
        simulation::run(self.0.clone(), future).await
    }

    /// Stops the tasks of the user's runtime for a while, as blocking code does.
    pub fn block_runtime(&self, span: Duration) {
        self.0.freezer.lock().is_blocked = true;
        let process = self.0.clone();
        drop(tokio::spawn(async move {
            sleep(span).await;
            let mut freezer = process.freezer.lock();
            freezer.is_blocked = false;
            freezer.waiting.drain(..).for_each(Waker::wake);
        }));
    }

    /// Stops all tasks. The clock and the servers continue.
    pub fn freeze(&self) {
        self.0.freezer.lock().frozen_since.get_or_insert_with(Instant::now);
    }

    /// Continues all tasks after a freeze.
    pub fn thaw(&self) {
        let mut freezer = self.0.freezer.lock();
        if freezer.is_dead {
            return;
        }
        if let Some(since) = freezer.frozen_since.take() {
            freezer.total += since.elapsed();
        }
        freezer.waiting.drain(..).for_each(Waker::wake);
    }

    /// Stops all tasks forever. The connections stay open, as if the machine had lost power.
    pub fn kill(&self) {
        self.freeze();
        self.0.freezer.lock().is_dead = true;
        self.0.death.notify_one();
    }

    /// Waits until the process is killed. Only one task may wait.
    pub(crate) async fn has_died(&self) {
        self.0.death.notified().await;
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.0.freezer.lock().is_dead
    }

    /// Whether the process is frozen.
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.0.freezer.lock().frozen_since.is_some()
    }

    /// The total time that the process was frozen, up to the last thaw.
    #[must_use]
    pub fn time_frozen(&self) -> Duration {
        self.0.freezer.lock().total
    }
}

impl simulation::Process for Inner {
    fn connect(&self, host: &str, _port: u16) -> io::Result<Box<dyn simulation::Stream>> {
        Ok(Box::new(self.network.connect(&self.name, host)?))
    }

    fn resolve(&self, host: &str) -> (Duration, io::Result<Vec<SocketAddr>>) {
        self.network.resolve(host)
    }

    fn is_frozen(&self, waker: &Waker) -> bool {
        let mut freezer = self.freezer.lock();
        if freezer.frozen_since.is_some() {
            freezer.waiting.push(waker.clone());
        }
        freezer.frozen_since.is_some()
    }
}

impl simulation::Process for Runtime {
    fn connect(&self, host: &str, port: u16) -> io::Result<Box<dyn simulation::Stream>> {
        self.0.connect(host, port)
    }

    fn resolve(&self, host: &str) -> (Duration, io::Result<Vec<SocketAddr>>) {
        self.0.resolve(host)
    }

    fn is_frozen(&self, waker: &Waker) -> bool {
        let mut freezer = self.0.freezer.lock();
        let is_stopped = freezer.is_blocked || freezer.frozen_since.is_some();
        if is_stopped {
            freezer.waiting.push(waker.clone());
        }
        is_stopped
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Process").field(&self.0.name).finish()
    }
}
