//! Hooks with which the deterministic simulation replaces the network, the session's thread and the clock.
//!
//! A simulation runs many client processes as tasks on one thread. While a task is polled or dropped, a thread-local
//! names its [`Process`]. New tasks and connections belong to that process, so a test can freeze it as a whole.
//!
//! On a thread without a simulation, the hooks change no behaviour. Without the feature `simulation`,
//! `simulation_off.rs` replaces this file, so no other module depends on the feature.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, RedisResult};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::Instant;

thread_local! {
    static MARKS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
    static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static HAS_ADMISSION_CONTROL: Cell<bool> = const { Cell::new(true) };
    static PROCESS: RefCell<Option<Arc<dyn Process>>> = const { RefCell::new(None) };
}

/// A simulated process: the tasks that run in it, and everything that they spawn.
pub trait Process: Send + Sync {
    /// Opens a connection.
    ///
    /// # Errors
    /// If nobody listens there.
    fn connect(&self, host: &str, port: u16) -> std::io::Result<Box<dyn Stream>>;

    /// Looks up a host name. Returns how long that takes, and the answer. Without addresses,
    /// [`connect`](Self::connect) gets the name itself.
    fn resolve(&self, _host: &str) -> (Duration, io::Result<Vec<SocketAddr>>) {
        (Duration::ZERO, Ok(Vec::new()))
    }

    /// Whether the process is frozen, so that its tasks must not be polled. If so, `waker` is woken when it resumes.
    fn is_frozen(&self, waker: &Waker) -> bool;
}

/// A connection.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Starts a simulation on this thread. The simulated clock counts from this call.
pub fn start() {
    #[expect(clippy::disallowed_methods, reason = "the clock module asks for it")]
    START.set(Some(Instant::now()));
}

/// Whether a simulation runs on this thread.
pub(crate) fn is_running() -> bool {
    START.get().is_some()
}

/// The clients' clock: the time since the simulation on this thread started, with all suspends.
pub(crate) fn time() -> Option<Duration> {
    Some(START.get()?.elapsed() + SUSPENDED.get())
}

/// The machine of all clients was suspended for `span`: their clock jumps, and their timers do not.
pub fn suspend(span: Duration) {
    SUSPENDED.set(SUSPENDED.get() + span);
}

/// From now on, every acquire on this thread sends its own call at once. This makes the simulation a control run.
pub fn disable_admission_control() {
    HAS_ADMISSION_CONTROL.set(false);
}

/// Whether sessions may hold acquires back.
pub(crate) fn has_admission_control() -> bool {
    HAS_ADMISSION_CONTROL.get()
}

/// Counts a rare situation, so that a long run can report which situations it never covered.
pub fn mark(situation: &'static str) {
    MARKS.with_borrow_mut(|marks| *marks.entry(situation).or_default() += 1);
}

/// How often each situation has occurred on this thread.
pub fn take_marks() -> BTreeMap<&'static str, u64> {
    MARKS.take()
}

/// Runs a future in a process.
pub async fn run<F: Future>(process: Arc<dyn Process>, future: F) -> F::Output {
    let mut inside = ProcessFuture { process, future: Some(Box::pin(future)) };
    poll_fn(|context| match &mut inside.future {
        Some(future) if !inside.process.is_frozen(context.waker()) => {
            enter(&inside.process, || future.as_mut().poll(context))
        }
        Some(_) | None => Poll::Pending,
    })
    .await
}

/// Drops a future inside its process, because the future's destructor may spawn a task.
struct ProcessFuture<F> {
    process: Arc<dyn Process>,
    future: Option<Pin<Box<F>>>,
}

impl<F> Drop for ProcessFuture<F> {
    fn drop(&mut self) {
        enter(&self.process, || self.future = None);
    }
}

/// Runs `step` with `process` as the current process.
fn enter<T>(process: &Arc<dyn Process>, step: impl FnOnce() -> T) -> T {
    let outside = PROCESS.replace(Some(process.clone()));
    let result = step();
    PROCESS.set(outside);
    result
}

fn current() -> Option<Arc<dyn Process>> {
    PROCESS.with_borrow(Clone::clone)
}

/// Ties a future to the current process, even if a task of another process polls it.
pub(crate) fn here<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let process = current();
    async move {
        match process {
            Some(process) => run(process, future).await,
            None => future.await,
        }
    }
}

/// Runs a task in the process that is running now.
fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    #[expect(clippy::disallowed_methods, reason = "a simulation has one runtime")]
    drop(tokio::spawn(here(task)));
}

/// Looks up a name in the simulated network, and passes the answer to `finish`. Outside a simulated process, calls
/// `real_lookup` instead.
pub(crate) fn resolve<F: FnOnce(io::Result<Vec<SocketAddr>>) + Send + 'static>(
    host: &str,
    finish: F,
    real_lookup: impl FnOnce(&str, F) -> io::Result<()>,
) -> io::Result<()> {
    let Some(process) = current() else { return real_lookup(host, finish) };
    match process.resolve(host) {
        (Duration::ZERO, answer) => finish(answer),
        (delay, answer) => spawn(async move {
            tokio::time::sleep(delay).await;
            finish(answer);
        }),
    }
    Ok(())
}

/// Connects over the simulated network, which encrypts nothing. Outside a simulated process, or for a Unix socket, awaits
/// `real_connect` instead.
pub(crate) async fn connect(
    client: &Client,
    config: &AsyncConnectionConfig,
    addresses: &[SocketAddr],
    within: Duration,
    real_connect: impl Future<Output = RedisResult<MultiplexedConnection>>,
) -> RedisResult<MultiplexedConnection> {
    let info = client.get_connection_info();
    let (
        Some(process),
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. },
    ) = (current(), info.addr())
    else {
        return real_connect.await;
    };
    let ip = addresses.first().map(|address| address.ip().to_string());
    let stream = process.connect(ip.as_ref().unwrap_or(host), *port)?;
    let opening =
        MultiplexedConnection::new_with_config(info.redis_settings(), stream, config.clone());
    let opened = tokio::time::timeout(within, opening).await;
    let (connection, driver) = opened.map_err(std::io::Error::from)??;
    spawn(driver);
    Ok(connection)
}

/// A tokio `JoinSet` whose tasks run in the simulated process that spawns them.
#[derive(Debug)]
pub(crate) struct JoinSet<T>(tokio::task::JoinSet<T>);

impl<T: Send + 'static> JoinSet<T> {
    pub(crate) fn new() -> Self {
        Self(tokio::task::JoinSet::new())
    }

    pub(crate) fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.0.spawn(here(task))
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = tokio::task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
