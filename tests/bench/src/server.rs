//! Redis servers, what they report about their work, and a slower way to reach them.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use redis::{Client, InfoDict, cmd};
use serde::{Deserialize, Serialize};

/// A server on a free port of 127.0.0.1. It ends with this process, even if that is killed: then the pipe to the shell
/// closes.
pub struct Server {
    shell: Child,
    port: u16,
}

/// If the server has ended by itself, its log says why.
const RUN: &str = r#"
    folder=$(mktemp -d) && cd "$folder" || exit
    "$@" >log & read -r _
    kill -KILL $! || cat log >&2
    wait
    rm -r "$folder""#;

/// Add a program and its arguments. It ends when the shell's value is dropped.
fn in_own_folder() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", RUN, "sh"]).stdin(Stdio::piped());
    shell
}

fn binary() -> String {
    std::env::var("REDIS_SERVER_BIN").unwrap_or_else(|_| "redis-server".into())
}

/// For example "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64 build=c89c70d1d28059e4".
pub fn version() -> std::io::Result<String> {
    let output = Command::new(binary()).arg("--version").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// For example "Redis server v=7.0.15 on 2 cores (AMD EPYC 7B13)".
pub fn machine() -> std::io::Result<String> {
    let (version, cores) = (version()?, thread::available_parallelism()?);
    let version: Vec<_> = version.split_whitespace().take(3).collect();
    let processor = processor().unwrap_or_else(|| std::env::consts::ARCH.into());
    Ok(format!("{} on {cores} cores ({})", version.join(" "), processor.trim()))
}

/// The same, with ", load average 0.31 before the start".
pub fn busy_machine() -> std::io::Result<String> {
    let machine = machine()?;
    // Only Linux has this file.
    Ok(match std::fs::read_to_string("/proc/loadavg") {
        Ok(load) => format!("{machine}, load average {} before the start", &load[..4]),
        Err(_) => machine,
    })
}

/// The name of the processor, on Linux or macOS.
fn processor() -> Option<String> {
    if let Ok(info) = std::fs::read_to_string("/proc/cpuinfo") {
        let line = info.lines().find(|line| line.starts_with("model name"))?;
        return Some(line.split_once(':')?.1.into());
    }
    let output = Command::new("sysctl").args(["-n", "machdep.cpu.brand_string"]).output().ok()?;
    String::from_utf8(output.stdout).ok().filter(|name| !name.is_empty())
}

/// Job queues need the append-only file. Peers get the same server.
pub const PERSISTENT: &[&str] = &["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];

impl Server {
    pub async fn start(options: &[&str]) -> Self {
        Self::start_under(&[], options).await
    }

    /// Lets another program start the server, such as valgrind.
    pub async fn start_under(program: &[String], options: &[&str]) -> Self {
        let binary = binary();
        // A cluster also uses the port that is 10,000 higher.
        let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
        // Runs that start at the same time have similar process ids, and must not pick the same ports.
        let first = 10_000 + (std::process::id() % 1000 * 10) as u16;
        let port = (first..).find(is_free).expect("a free port");
        let shell = in_own_folder()
            .args(program)
            .args([&binary, "--port", &port.to_string(), "--bind", "127.0.0.1"])
            .args(["--save", "", "--appendonly", "no", "--maxclients", "5000"])
            .args(options)
            .spawn()
            .expect("a shell");
        let server = Self { shell, port };
        for _ in 0..3000 {
            if TcpStream::connect(("127.0.0.1", port)).is_ok() {
                return server;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{binary} does not listen on port {port}");
    }

    /// Starts a master and its replicas, and waits until they follow it. A `lag` is added to their round trips.
    pub async fn replicated(replicas: usize, lag: Option<Duration>, options: &[&str]) -> Vec<Self> {
        let mut servers =
            vec![Self::start(&[&["--repl-diskless-sync-delay", "0"], options].concat()).await];
        let url = lag.map_or(servers[0].url(), |lag| servers[0].behind(lag));
        let port = url.rsplit(':').next().expect("a port");
        for _ in 0..replicas {
            servers
                .push(Self::start(&[&["--replicaof", "127.0.0.1", port], options].concat()).await);
        }
        let (mut master, mut confirmed) = (connect(&servers[0].url()).await, 0);
        while confirmed < replicas {
            let mut probe = redis::pipe();
            probe.set("probe", 1).ignore().cmd("WAIT").arg(replicas).arg(100);
            (confirmed,) = probe.query_async(&mut master).await.expect("a reply");
        }
        servers
    }

    /// Starts the masters of a cluster.
    pub async fn cluster(masters: u32) -> Vec<Self> {
        let mut servers = Vec::new();
        for _ in 0..masters {
            servers.push(Self::start(&[&["--cluster-enabled", "yes"], PERSISTENT].concat()).await);
        }
        for (number, server) in (0..).zip(&servers) {
            let slots = 16384 * number / masters..16384 * (number + 1) / masters;
            let mut connection = connect(&server.url()).await;
            let mut add = cmd("CLUSTER");
            add.arg("ADDSLOTS").arg(slots.collect::<Vec<_>>());
            add.exec_async(&mut connection).await.expect("free slots");
            let mut meet = cmd("CLUSTER");
            meet.arg("MEET").arg("127.0.0.1").arg(servers[0].port);
            meet.exec_async(&mut connection).await.expect("a reply");
        }
        for server in &servers {
            let mut connection = connect(&server.url()).await;
            let mut info = String::new();
            while !info.contains("cluster_state:ok") || !info.contains("cluster_slots_ok:16384") {
                tokio::time::sleep(Duration::from_millis(20)).await;
                let ask = cmd("CLUSTER").arg("INFO").query_async(&mut connection).await;
                info = ask.expect("a reply");
            }
        }
        servers
    }

    /// Deletes all data.
    pub async fn clear(&self) {
        let mut connection = connect(&self.url()).await;
        cmd("FLUSHALL").exec_async(&mut connection).await.expect("a reply");
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// An address that leads to this server, but takes this much longer for every round trip.
    pub fn behind(&self, round_trip: Duration) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (address, port) = (listener.local_addr().expect("an address"), self.port);
        // One thread writes for all connections. It is seldom idle under load, so few chunks have to wake it.
        let (sender, chunks) = channel();
        thread::spawn(move || deliver(chunks, round_trip / 2));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                let (client, server) = (Arc::new(client), Arc::new(server));
                for (from, to) in [(client.clone(), server.clone()), (server, client)] {
                    let sender = sender.clone();
                    thread::spawn(move || forward(&from, &to, &sender));
                }
            }
        });
        format!("redis://{address}")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        self.shell.wait().ok();
    }
}

/// What one read has returned. No data means that the connection has ended.
struct Chunk {
    read: Instant,
    data: Vec<u8>,
    to: Arc<TcpStream>,
}

fn forward(mut from: &TcpStream, to: &Arc<TcpStream>, chunks: &Sender<Chunk>) {
    to.set_nodelay(true).expect("a socket");
    let mut buffer = [0; 64 * 1024];
    loop {
        let length = from.read(&mut buffer).unwrap_or(0);
        let chunk = Chunk { read: Instant::now(), data: buffer[..length].to_vec(), to: to.clone() };
        if chunks.send(chunk).is_err() || length == 0 {
            return;
        }
    }
}

/// Writes each chunk this long after it was read.
fn deliver(chunks: Receiver<Chunk>, delay: Duration) {
    for Chunk { read, data, to } in chunks {
        thread::sleep(delay.saturating_sub(read.elapsed()));
        if data.is_empty() || (&*to).write_all(&data).is_err() {
            to.shutdown(Shutdown::Both).ok();
        }
    }
}

/// The work of the servers, all together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Usage {
    /// How many commands of the measured clients they have run.
    pub commands: f64,
    /// How long the scripts ran, in µs.
    pub script_us: f64,
    /// The CPU time of a server: the average, if there are several.
    pub cpu: Duration,
    /// In bytes, without the buffers of connections.
    pub memory: f64,
    /// How many keys they have at the end.
    pub keys: f64,
}

/// Reads the [`Usage`] in phases.
pub struct Meter {
    connections: Vec<MultiplexedConnection>,
    commands: &'static [&'static str],
    /// What `cpu` and `memory` were when this phase began.
    before: Usage,
}

impl Meter {
    /// The first phase begins.
    pub async fn connect(servers: &[String], commands: &'static [&'static str]) -> Self {
        let mut connections = Vec::new();
        for server in servers {
            connections.push(connect(server).await);
        }
        let mut meter = Self { connections, commands, before: Usage::default() };
        meter.end_phase().await;
        meter
    }

    /// Returns the work in this phase, and begins the next one.
    pub async fn end_phase(&mut self) -> Usage {
        let now = self.read().await;
        for connection in &mut self.connections {
            let reset = cmd("CONFIG").arg("RESETSTAT").exec_async(connection).await;
            reset.expect("a reply");
        }
        let before = std::mem::replace(&mut self.before, now.clone());
        Usage { cpu: now.cpu - before.cpu, memory: now.memory - before.memory, ..now }
    }

    /// How many commands the servers have run in this phase.
    pub async fn commands(&self) -> f64 {
        self.read().await.commands
    }

    async fn read(&self) -> Usage {
        let mut usage = Usage::default();
        for connection in &self.connections {
            let info = cmd("INFO").arg("everything").query_async(&mut connection.clone()).await;
            let info: InfoDict = info.expect("a reply");
            let number = |name: &str| info.get::<f64>(name).unwrap_or_default();
            let cpu = Duration::from_secs_f64(number("used_cpu_user") + number("used_cpu_sys"));
            usage.cpu += cpu / self.connections.len() as u32;
            usage.memory += number("used_memory") - number("mem_clients_normal");
            usage.keys += field(&info, "db0", "keys").unwrap_or_default();
            for command in self.commands {
                usage.commands +=
                    field(&info, &format!("cmdstat_{command}"), "calls").unwrap_or_default();
            }
            usage.script_us += field(&info, "cmdstat_evalsha", "usec").unwrap_or_default();
        }
        usage
    }
}

/// Reads a value from a line such as `cmdstat_get:calls=21,usec=175,usec_per_call=8.33`.
fn field(info: &InfoDict, line: &str, name: &str) -> Option<f64> {
    let line: String = info.get(line)?;
    let mut fields = line.split(',').filter_map(|field| field.split_once('='));
    fields.find(|(key, _)| *key == name)?.1.parse().ok()
}

pub async fn connect(url: &str) -> MultiplexedConnection {
    let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
    let client = Client::open(url).expect("a URL");
    client.get_multiplexed_async_connection_with_config(&config).await.expect("a server")
}
