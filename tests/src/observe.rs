//! Tools that observe a server during a test: its commands ([`Monitor`]), the lifetime of its keys ([`PttlSampler`])
//! and its connections ([`connections`], [`kill_connections`]). [`Watch`] measures time, and [`dropped_after`] cancels
//! futures.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex as Lock, OnceLock};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use leasehold_mutex::{Mutex, MutexGuard};

use crate::scene::{TIMEOUT, keys, queued};
use crate::{Server, eventually};

/// Records every command of a server without a password, including those inside scripts.
#[derive(Debug)]
pub struct Monitor {
    socket: TcpStream,
    lines: Arc<Lock<Vec<String>>>,
    reader: Option<JoinHandle<()>>,
}

impl Monitor {
    /// Starts recording.
    #[must_use]
    pub fn of(server: &Server) -> Self {
        let mut socket = TcpStream::connect(server.addr()).expect("a running server");
        socket.write_all(b"MONITOR\r\n").expect("an open connection");
        let mut input = BufReader::new(socket.try_clone().expect("a socket")).lines();
        assert_eq!(input.next().expect("an answer").expect("an answer"), "+OK");
        let lines = Arc::new(Lock::new(Vec::new()));
        let recorded = Arc::clone(&lines);
        let reader = std::thread::spawn(move || {
            for line in input.map_while(Result::ok) {
                recorded.lock().expect("no panic inside").push(line);
            }
        });
        Self { socket, lines, reader: Some(reader) }
    }

    /// All commands until now. To miss none, it sends a marker and waits until the marker is recorded.
    pub async fn commands(&self, server: &Server) -> Vec<String> {
        let mark = format!("mark-{}", leasehold::Owner::new().as_str());
        let mut connection = server.connection().await;
        redis::cmd("ECHO").arg(&mark).exec_async(&mut connection).await.expect("ECHO");
        let marked = async || self.lines().iter().any(|line| line.contains(&mark));
        eventually(TIMEOUT, "the monitor records the marker", marked).await;
        self.lines().into_iter().take_while(|line| !line.contains(&mark)).collect()
    }

    /// How many commands until now contain `part`, such as a script's hash.
    pub async fn count(&self, server: &Server, part: &str) -> usize {
        self.commands(server).await.iter().filter(|line| line.contains(part)).count()
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().expect("no panic inside").clone()
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        // An error means that the server has ended.
        self.socket.shutdown(Shutdown::Both).ok();
        if let Some(reader) = self.reader.take() {
            reader.join().ok();
        }
    }
}

/// Samples the remaining lifetime of keys. It has its own thread and connection, so it works while the test's runtime
/// is blocked.
#[derive(Debug)]
pub struct PttlSampler {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Sampled>,
}

/// The result of a [`PttlSampler`].
#[derive(Clone, Debug, Default)]
pub struct Sampled {
    /// How many samples it took.
    pub samples: u64,
    /// How often a key was missing.
    pub missing: u64,
    /// How often a key had no expiry.
    pub endless: u64,
}

impl PttlSampler {
    /// Samples the keys of mutexes with these names, with this pause between two samples.
    #[must_use]
    pub fn of_holds<'a>(
        server: &Server,
        names: impl IntoIterator<Item = &'a str>,
        pause: Duration,
    ) -> Self {
        let sampled_keys: Vec<_> =
            names.into_iter().map(|name| keys(name).holds.to_vec()).collect();
        let mut connection = server.client().get_connection().expect("a running server");
        connection.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut sampled = Sampled::default();
            while !stopped.load(Ordering::Relaxed) {
                sampled.sample(&mut connection, &sampled_keys);
                std::thread::sleep(pause);
            }
            sampled
        });
        Self { stop, thread }
    }

    /// Ends the sampler and returns its result.
    #[must_use]
    pub fn stop(self) -> Sampled {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no panic inside")
    }
}

impl Sampled {
    fn sample(&mut self, connection: &mut redis::Connection, keys: &[Vec<u8>]) {
        let mut pipeline = redis::pipe();
        for key in keys {
            pipeline.pttl(key);
        }
        let found: Vec<i64> = pipeline.query(connection).expect("PTTL");
        self.samples += 1;
        for left in found {
            match left {
                -1 => self.endless += 1,
                -2 => self.missing += 1,
                _ => {}
            }
        }
    }
}

/// Starts a server that lacks these commands.
#[must_use]
pub fn server_without(commands: &[&str]) -> Server {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    for command in commands {
        writeln!(file, "rename-command {command} \"\"").expect("a file of the test");
    }
    Server::builder().arg("--include", &file.path().to_string_lossy()).start()
}

/// Closes all connections of a type, `normal` or `pubsub`, and returns their number. The connection that sends this
/// command stays open, but other connections of the test's helpers are closed too.
pub async fn kill_connections(server: &Server, kind: &str) -> u64 {
    let mut kill = redis::cmd("CLIENT");
    kill.arg(&["KILL", "TYPE", kind, "SKIPME", "yes"]);
    kill.query_async(&mut server.connection().await).await.expect("CLIENT KILL")
}

/// How many connections the server has, without the one for this question.
pub async fn connections(server: &Server) -> usize {
    let list: String = redis::cmd("CLIENT")
        .arg("LIST")
        .query_async(&mut server.connection().await)
        .await
        .expect("CLIENT LIST");
    list.lines().count() - 1
}

/// Spawns a task that acquires the mutex called `name`, and waits until it is in the queue as the last of `count`
/// waiters. The task returns the guard and the time.
pub async fn waiter(
    server: &Server,
    lock: &Mutex,
    name: &str,
    count: u64,
) -> tokio::task::JoinHandle<(MutexGuard, Instant)> {
    let lock = lock.clone();
    let acquired = tokio::spawn(async move {
        let guard = lock.acquire().await.expect("it is granted");
        (guard, Instant::now())
    });
    queued(server, name, count).await;
    acquired
}

/// A clock that stops while the whole machine is stopped. Virtual machines can be paused for seconds, and tests that
/// measure with this clock do not fail then. It is exact to about 5 ms.
///
/// Use it only for upper limits. For lower limits, use [`Instant`].
#[must_use]
pub fn awake() -> Duration {
    const TICK: Duration = Duration::from_millis(5);
    static AWAKE_US: OnceLock<Arc<AtomicU64>> = OnceLock::new();
    let awake = AWAKE_US.get_or_init(|| {
        let awake = Arc::new(AtomicU64::new(0));
        let ticked = Arc::clone(&awake);
        std::thread::spawn(move || {
            let mut last = Instant::now();
            loop {
                std::thread::sleep(TICK);
                // A busy scheduler delays ticks by up to this factor. A longer delay means that the machine was
                // stopped.
                let passed = last.elapsed().min(TICK * 4);
                last = Instant::now();
                let passed = u64::try_from(passed.as_micros()).expect("at most 20 ms");
                ticked.fetch_add(passed, Ordering::Relaxed);
            }
        });
        awake
    });
    Duration::from_micros(awake.load(Ordering::Relaxed))
}

/// A stopwatch.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    wall: Instant,
    awake: Duration,
}

impl Watch {
    /// Starts it.
    #[must_use]
    pub fn start() -> Self {
        Self { wall: Instant::now(), awake: awake() }
    }

    /// The elapsed time, for lower limits.
    #[must_use]
    pub fn elapsed(self) -> Duration {
        self.wall.elapsed()
    }

    /// The elapsed time without pauses of the machine, for upper limits. See [`awake`].
    #[must_use]
    pub fn awake(self) -> Duration {
        awake() - self.awake
    }
}

/// The number of polls for a step of a loop, for [`dropped_after`].
///
/// A loop over [`MOMENTS`] steps drops a future at its beginning, in its middle and at its end, however many polls the
/// future takes on this machine. The number grows by one at first, then doubles, and is unlimited in the last step.
/// After that, it begins again.
#[must_use]
pub fn moment(step: u32) -> u32 {
    let step = step % MOMENTS;
    match step {
        0..FINE => step,
        FINE..LAST => FINE << (step - FINE),
        _ => u32::MAX,
    }
}

/// How many steps [`moment`] has.
pub const MOMENTS: u32 = LAST + 1;
const FINE: u32 = 24;
const LAST: u32 = 36;

/// Polls a future up to `polls` times, with other tasks in between, and then drops it. Returns `None` if it was not
/// ready. This hits a certain step of a call much more precisely than a timer.
pub async fn dropped_after<F: Future>(polls: u32, future: F) -> Option<F::Output> {
    let mut future = Box::pin(future);
    for _ in 0..polls {
        let ready = std::future::poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => Poll::Ready(None),
        });
        match ready.await {
            Some(output) => return Some(output),
            None => tokio::task::yield_now().await,
        }
    }
    None
}
