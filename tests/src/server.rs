//! A real Redis server for one test.

mod authority;
mod closed_port;
mod haproxy;
mod ports;
mod process;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncCommands, AsyncConnectionConfig, Client, IntoConnectionInfo, TlsCertificates};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::ServerClock;
pub use authority::Authority;
pub use closed_port::ClosedPort;
pub(crate) use haproxy::HaProxy;
pub use ports::free_port;
pub(crate) use process::is_kvrocks;
use process::{Launch, Process};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The name of the Unix socket in the server's folder.
const SOCKET: &str = "socket";

/// A Redis server on a free port of 127.0.0.1, in a temporary folder and without persistence. It ends when this is
/// dropped, and also when the test's process is killed.
///
/// The binary is `REDIS_SERVER_BIN`, or `redis-server` or `valkey-server` on PATH. `REDIS_URL` is ignored, because
/// tests delete all data and freeze the server. The binary may be Kvrocks, if the server needs no other settings.
#[derive(Debug)]
pub struct Server {
    launch: Launch,
    password: Option<String>,
    /// The certificates that a client needs, if the server uses TLS.
    certificates: Option<TlsCertificates>,
    clock: Option<ServerClock>,
    process: Mutex<Option<Process>>,
    // Fields are dropped in order: the folder must outlive the process.
    _folder: TempDir,
}

/// The settings of a [`Server`]; see [`Server::builder`].
#[derive(Debug, Default)]
pub struct ServerBuilder {
    arguments: Vec<OsString>,
    password: Option<String>,
    clock_shim: bool,
    debug_commands: bool,
    sentinel: Option<String>,
    tls: Option<(Authority, String)>,
}

impl Server {
    /// Starts a server with the default settings, and returns when it answers.
    #[must_use]
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Builds a server with other settings.
    #[must_use]
    pub fn builder() -> ServerBuilder {
        ServerBuilder::default()
    }

    /// The server's URL, with the password if there is one.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.addr())
    }

    /// The URL with another address, for a proxy.
    pub(crate) fn url_at(&self, addr: SocketAddr) -> String {
        let scheme = if self.certificates.is_some() { "rediss" } else { "redis" };
        match &self.password {
            Some(password) => format!("{scheme}://:{password}@{addr}/"),
            None => format!("{scheme}://{addr}/"),
        }
    }

    /// The URL of the Unix socket. The server must have been started with [`ServerBuilder::socket`].
    #[must_use]
    pub fn socket_url(&self) -> String {
        let socket = self.launch.folder.join(SOCKET);
        let password = self.password.as_ref().map(|word| format!("?pass={word}"));
        format!("redis+unix://{}{}", socket.display(), password.unwrap_or_default())
    }

    /// The server's address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.launch.port).into()
    }

    /// The server's process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.with_process(Process::id)
    }

    /// A client that uses RESP3, sends without delay, and has certificates if the server uses TLS.
    #[must_use]
    pub fn client(&self) -> Client {
        let url = self.url();
        match &self.certificates {
            Some(certificates) => {
                let client = Client::build_with_tls(url, certificates.clone());
                client_of(client.expect("certificates").get_connection_info().clone())
            }
            None => client_of(url),
        }
    }

    /// A new connection. It waits up to 10 s for a reply instead of 0.5 s, so that tests do not fail on a busy machine.
    pub async fn connection(&self) -> MultiplexedConnection {
        self.try_connection().await.expect("a server that answers")
    }

    /// The same for servers that may be down, or that close connections because their role changes.
    pub(crate) async fn try_connection(&self) -> redis::RedisResult<MultiplexedConnection> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT));
        self.client().get_multiplexed_async_connection_with_config(&config).await
    }

    /// The server's clock. The server must have been started with [`ServerBuilder::clock_shim`].
    #[must_use]
    pub fn clock(&self) -> &ServerClock {
        self.clock.as_ref().expect("a server started with clock_shim()")
    }

    /// Freezes the process (SIGSTOP). Connections stay open, but nothing is answered.
    pub fn freeze(&self) {
        self.with_process(|process| process.signal(Signal::STOP));
    }

    /// Resumes a frozen process. It then handles everything that has arrived in the meantime.
    pub fn thaw(&self) {
        self.with_process(|process| process.signal(Signal::CONT));
    }

    /// Kills the process (SIGKILL). Its data is lost. Does nothing if the process is already dead.
    pub fn kill(&self) {
        drop(self.process.lock().expect("no panic inside").take());
    }

    /// Whether the server was started and not killed since then.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.lock().expect("no panic inside").is_some()
    }

    /// Starts the server again on the same port, without data. Kills it first if it is running.
    pub fn restart(&self) {
        self.kill();
        let process = self.launch.start().unwrap_or_else(|failure| panic!("{failure}"));
        *self.process.lock().expect("no panic inside") = Some(process);
    }

    /// How often each command ran since the start or the last [`Server::reset_stats`]. Commands inside scripts count,
    /// and so do those of these methods.
    pub async fn command_calls(&self) -> CommandCalls {
        let info: String = redis::cmd("INFO")
            .arg("commandstats")
            .query_async(&mut self.connection().await)
            .await
            .expect("INFO commandstats");
        CommandCalls::parse(&info)
    }

    /// Resets all statistics.
    pub async fn reset_stats(&self) {
        self.run(redis::cmd("CONFIG").arg("RESETSTAT")).await;
    }

    /// All keys but the marker of the grace, sorted.
    pub async fn keys(&self) -> Vec<Vec<u8>> {
        let mut keys: Vec<Vec<u8>> = self.connection().await.keys("*").await.expect("KEYS");
        keys.retain(|key| !leasehold_simulation::is_marker(key));
        keys.sort();
        keys
    }

    /// The number of those keys.
    pub async fn dbsize(&self) -> u64 {
        self.keys().await.len() as u64
    }

    /// Deletes all keys.
    pub async fn flushall(&self) {
        self.run(&redis::cmd("FLUSHALL")).await;
    }

    async fn run(&self, command: &redis::Cmd) {
        let done = command.exec_async(&mut self.connection().await).await;
        done.unwrap_or_else(|error| panic!("{error}"));
    }

    fn with_process<T>(&self, task: impl FnOnce(&Process) -> T) -> T {
        task(self.process.lock().expect("no panic inside").as_ref().expect("a running server"))
    }
}

/// A client for this address that uses RESP3 and sends without delay.
pub(crate) fn client_of(address: impl IntoConnectionInfo) -> Client {
    let info = address.into_connection_info().expect("a Redis URL");
    let resp3 = info.redis_settings().clone().set_protocol(redis::ProtocolVersion::RESP3);
    let nodelay = TcpSettings::default().set_nodelay(true);
    Client::open(info.set_redis_settings(resp3).set_tcp_settings(nodelay)).expect("a Redis URL")
}

impl ServerBuilder {
    /// Adds an option with its value, such as `("--maxmemory", "4mb")`.
    #[must_use]
    pub fn arg(mut self, option: &str, value: &str) -> Self {
        self.arguments.extend([option.into(), value.into()]);
        self
    }

    /// Requires this password. [`Server::url`] contains it.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.arg("--requirepass", password)
    }

    /// Also listens on a Unix socket; see [`Server::socket_url`].
    #[must_use]
    pub fn socket(self) -> Self {
        self.arg("--unixsocket", SOCKET)
    }

    /// Accepts only TLS, with a certificate from this authority for 127.0.0.1. Client certificates are optional, unless
    /// the option `--tls-auth-clients yes` was added before.
    #[must_use]
    pub fn tls(self, authority: &Authority) -> Self {
        self.tls_as(authority, "127.0.0.1")
    }

    /// The same with a certificate for another host name.
    #[must_use]
    pub fn tls_as(mut self, authority: &Authority, name: &str) -> Self {
        self.tls = Some((authority.clone(), name.to_owned()));
        let clients = !self.arguments.iter().any(|argument| argument == "--tls-auth-clients");
        if clients { self.arg("--tls-auth-clients", "optional") } else { self }
    }

    /// Makes this a replica of the server on this port of 127.0.0.1.
    #[must_use]
    pub fn replica_of(mut self, port: &str) -> Self {
        self.arguments.extend(["--replicaof", "127.0.0.1", port].map(OsString::from));
        self
    }

    /// Makes this a sentinel with this configuration.
    #[must_use]
    pub fn sentinel(mut self, configuration: String) -> Self {
        self.sentinel = Some(configuration);
        self
    }

    /// Lets the test control the server's clock; see [`Server::clock`]. This works only on Linux, and needs `cc`.
    #[must_use]
    pub fn clock_shim(mut self) -> Self {
        self.clock_shim = true;
        self
    }

    /// Allows clients to use `DEBUG`.
    #[must_use]
    pub fn debug_commands(mut self) -> Self {
        self.debug_commands = true;
        self
    }

    /// Starts the server, and returns when it answers.
    #[must_use]
    pub fn start(mut self) -> Server {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let write_files =
            |(authority, name): &(Authority, String)| authority.write_files(name, folder.path());
        let files = self.tls.as_ref().map(write_files).unwrap_or_default();
        let binary = server_binary();
        // Redis 6 does not have this option, and always allows DEBUG.
        if self.debug_commands && major_version(&binary) >= 7 {
            self = self.arg("--enable-debug-command", "yes");
        }
        let clock = self.clock_shim.then(|| ServerClock::build_in(folder.path(), &binary));
        let mut launch = Launch {
            binary,
            port: 0,
            folder: folder.path().to_owned(),
            first: self
                .sentinel
                .map(|lines| sentinel_arguments(folder.path(), &lines))
                .unwrap_or_default(),
            tls: self.tls.is_some(),
            arguments: options(files).chain(self.arguments).collect(),
            environment: clock.as_ref().map(ServerClock::environment).unwrap_or_default(),
        };
        let process = launch.start_on_a_free_port();
        let process = Mutex::new(Some(process));
        let certificates = self.tls.map(|(authority, _)| authority.certificates());
        Server { launch, password: self.password, certificates, clock, process, _folder: folder }
    }
}

/// Whether the servers are Valkey 9 or later.
pub(crate) fn is_valkey_9() -> bool {
    let binary = server_binary();
    version_line(&binary).starts_with("Valkey") && major_version(&binary) >= 9
}

fn version_line(server: &Path) -> String {
    let output = Command::new(server).arg("--version").output().expect("a server");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Reads the major version from a line such as `Redis server v=7.0.15 sha=…`.
fn major_version(server: &Path) -> u32 {
    let line = version_line(server);
    let version = line.split_once("v=").and_then(|(_, version)| version.split('.').next());
    version.and_then(|major| major.parse().ok()).expect("a version")
}

fn options(files: Vec<(&'static str, PathBuf)>) -> impl Iterator<Item = OsString> {
    files.into_iter().flat_map(|(option, file)| [option.into(), file.into()])
}

/// Writes a sentinel's configuration into a file, because a sentinel has to be able to change it.
fn sentinel_arguments(folder: &Path, configuration: &str) -> Vec<OsString> {
    let file = folder.join("sentinel.conf");
    std::fs::write(&file, configuration).expect("a folder of the test");
    vec![file.into(), "--sentinel".into()]
}

fn server_binary() -> PathBuf {
    if let Some(binary) = std::env::var_os("REDIS_SERVER_BIN") {
        return binary.into();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path)
        .flat_map(|folder| ["redis-server", "valkey-server"].map(|name| folder.join(name)));
    files.find(|file| file.is_file()).unwrap_or_else(|| {
        panic!(
            "no Redis server found: run scripts/test, which installs one, or install it yourself \
             (apt-get install redis-server, dnf install valkey, brew install redis)"
        )
    })
}

/// How often each command ran.
#[derive(Clone, Debug)]
pub struct CommandCalls(Vec<(String, u64)>);

impl CommandCalls {
    /// The total number of calls of these commands. Names are in lower case, and a subcommand is written as
    /// `script|load`.
    #[must_use]
    pub fn of(&self, names: &[&str]) -> u64 {
        let wanted = self.0.iter().filter(|(name, _)| names.contains(&name.as_str()));
        wanted.map(|(_, calls)| calls).sum()
    }

    /// Parses lines such as `cmdstat_get:calls=12,usec=…`.
    fn parse(info: &str) -> Self {
        let counts = info.lines().filter_map(|line| {
            let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            Some((name.to_owned(), rest.split(',').next()?.parse().ok()?))
        });
        Self(counts.collect())
    }
}
