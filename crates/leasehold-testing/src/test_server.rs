//! The server behind a TCP port: connections, its clock, and faults.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use crate::{ConnectionId, Server};

/// A Redis server inside your test. It starts in less than a millisecond and stops when it is dropped.
///
/// Your program connects to its [`url`](Self::url) as to any other server. Give each test a server of its own, so that
/// tests can run side by side.
///
/// The methods wait for no client, so async code can call them too. They need no runtime.
///
/// # Guarantees
/// Locks behave as on a real server: the scripts of leasehold get the same replies, send the same messages and leave
/// the same data.
///
/// # Not guaranteed
/// Anything that leasehold does not use. The [crate documentation](crate) lists what is missing.
///
/// # Examples
/// ```
/// use std::time::Duration;
///
/// use leasehold::{Mutex, ReleaseError, Session};
/// use leasehold_testing::TestServer;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let server = TestServer::start();
/// let session = Session::connect(server.url()).await?;
/// let guard = Mutex::new(&session, "order:42")?.acquire().await?;
///
/// server.advance(Duration::from_secs(30)); // as long as a lease
/// assert!(matches!(guard.release().await, Err(ReleaseError::Lost(_))));
/// # Ok(())
/// # }
/// ```
pub struct TestServer {
    shared: Arc<Shared>,
    address: SocketAddr,
    url: String,
    accepting: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when the server goes on after a pause, or stops.
    resumed: Condvar,
}

#[derive(Default)]
struct State {
    redis: Server,
    streams: BTreeMap<ConnectionId, TcpStream>,
    /// By how much its clock is ahead of this machine's.
    ahead: Duration,
    restarts: u64,
    is_paused: bool,
    is_stopped: bool,
}

impl TestServer {
    /// Starts an empty server on a free port of the loopback interface.
    ///
    /// # Panics
    /// If the system has no port or no thread for it.
    #[must_use]
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("the address of a listener");
        let shared = Arc::new(Shared::default());
        let accepting = thread::spawn({
            let shared = shared.clone();
            move || shared.accept(&listener)
        });
        Self { shared, address, url: format!("redis://{address}/"), accepting: Some(accepting) }
    }

    /// The address for `Session::connect`.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Moves the server's clock forward. Leases that end by then are over when this returns.
    ///
    /// Within milliseconds, the next waiter gets the lock, and the guard learns that it was lost: `while_held` cancels
    /// the work. If the lease has not ended, the guard renews it at once.
    ///
    /// This breaks the connections over which sessions receive messages, because they then ask for their holds and
    /// waiters at once. After more than 10 seconds, several waiters may be served in another order: the server presumes
    /// silent ones dead.
    pub fn advance(&self, by: Duration) {
        let mut state = self.shared.lock();
        state.ahead += by;
        state.disconnect_subscribers();
    }

    /// Deletes all data, as `FLUSHALL` does. Every lock is lost, and sessions find out as after [`advance`](Self::advance).
    pub fn lose_data(&self) {
        let mut state = self.shared.lock();
        state.redis.clear();
        state.redis.forget_scripts();
        state.disconnect_subscribers();
    }

    /// Restarts at once, without any data. As on a real server, holders keep their locks, and nothing is granted during a
    /// grace of 3 s. Once a session has returned, [`advance`](Self::advance) can skip the rest of that time.
    pub fn restart(&self) {
        let mut state = self.shared.lock();
        state.show_time();
        state.restarts += 1;
        let State { redis, restarts, .. } = &mut *state;
        redis.set_run_id(*restarts);
        redis.clear();
        redis.forget_scripts();
        state.disconnect_all();
    }

    /// Breaks all connections. Clients can connect again at once.
    pub fn disconnect_all(&self) {
        self.shared.lock().disconnect_all();
    }

    /// Stops answering until [`resume`](Self::resume), like a server that is frozen or cut off. Connections stay open.
    pub fn pause(&self) {
        self.shared.lock().is_paused = true;
    }

    /// Ends a [`pause`](Self::pause). The server runs the commands that have arrived meanwhile.
    pub fn resume(&self) {
        self.shared.lock().is_paused = false;
        self.shared.resumed.notify_all();
    }

    /// Gives access to the server in memory, which can show its data and refuse commands. Meanwhile it answers nobody,
    /// so `access` must not call this `TestServer`.
    ///
    /// ```
    /// use leasehold_testing::TestServer;
    ///
    /// let server = TestServer::start();
    /// server.redis(|redis| redis.answer_scripts(Some("-OOM command not allowed")));
    /// assert!(server.redis(|redis| redis.snapshot()).is_empty());
    /// ```
    pub fn redis<R>(&self, access: impl FnOnce(&mut Server) -> R) -> R {
        let mut state = self.shared.lock();
        state.show_time();
        access(&mut state.redis)
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.is_stopped = true;
        state.disconnect_all();
        drop(state);
        self.shared.resumed.notify_all();
        // One more connection ends the wait for the next one.
        if TcpStream::connect(self.address).is_ok()
            && let Some(accepting) = self.accepting.take()
        {
            drop(accepting.join());
        }
    }
}

impl fmt::Debug for TestServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestServer").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns once the server is not paused.
    fn lock_resumed(&self) -> MutexGuard<'_, State> {
        let is_paused = |state: &mut State| state.is_paused && !state.is_stopped;
        self.resumed.wait_while(self.lock(), is_paused).unwrap_or_else(PoisonError::into_inner)
    }

    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for stream in listener.incoming() {
            let mut state = self.lock();
            if state.is_stopped {
                return;
            }
            let both_ends = stream.and_then(|stream| {
                stream.set_nodelay(true)?;
                Ok((stream.try_clone()?, stream))
            });
            let Ok((reader, writer)) = both_ends else { continue };
            let id = state.redis.connect();
            state.streams.insert(id, writer);
            let shared = self.clone();
            thread::spawn(move || shared.serve(id, reader));
        }
    }

    fn serve(&self, id: ConnectionId, mut stream: TcpStream) {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = stream.read(&mut buffer) {
            let mut state = self.lock_resumed();
            state.redis.receive(id, &buffer[..length]);
            while state.run_next(id) {}
        }
        self.lock().disconnect(id);
    }
}

impl State {
    fn show_time(&mut self) {
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.redis.set_time(time + self.ahead);
    }

    /// Returns `false` if no command of this connection has arrived completely.
    fn run_next(&mut self, id: ConnectionId) -> bool {
        self.show_time();
        let has_run = self.redis.run_next(id);
        while let Some(output) = self.redis.next_output() {
            if let Some(mut stream) = self.streams.get(&output.connection) {
                // If the client has gone, its own thread finds out.
                drop(stream.write_all(&output.bytes));
            }
        }
        has_run
    }

    /// Sessions then ask at once what has become of their waiters, because they may have missed messages.
    fn disconnect_subscribers(&mut self) {
        self.disconnect_if(Server::is_subscribed);
    }

    fn disconnect_all(&mut self) {
        self.disconnect_if(|_, _| true);
    }

    fn disconnect_if(&mut self, is_meant: impl Fn(&Server, ConnectionId) -> bool) {
        let ids: Vec<_> = self.streams.keys().copied().collect();
        for id in ids {
            if is_meant(&self.redis, id) {
                self.disconnect(id);
            }
        }
    }

    fn disconnect(&mut self, id: ConnectionId) {
        self.redis.disconnect(id);
        if let Some(stream) = self.streams.remove(&id) {
            // Its thread reads from another handle of the same socket.
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}
