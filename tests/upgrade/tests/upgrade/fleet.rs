//! A server with the clients of two versions.

use std::path::Path;
use std::time::Duration;

use leasehold::redis;
use leasehold_tests::{FaultProxy, Server, Worker, acl, eventually};

use crate::releases::Release;

/// The client, built against the working tree.
const CURRENT: &str = env!("CARGO_BIN_EXE_client");

/// Much longer than any step takes, even on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// No hold expires during a test, even if it moves the server's clock by minutes.
pub(crate) const LEASE: Duration = Duration::from_secs(3600);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Runs a test twice, each time on a new server. First the client A is of the last release and B of the working tree,
/// and then the other way round.
pub(crate) async fn both_ways(test: impl AsyncFn(&Fleet)) {
    let (old, new) = (&*Release::last().client, Path::new(CURRENT));
    // A difference between the keys of two versions shows in either direction, so each tests another form of name.
    for (a, b, name) in [(old, new, "order:{42}=%é"), (new, old, "shop:{1}/order:42")] {
        println!("A is {}, and B is {}", a.display(), b.display());
        let fleet = Fleet::start(a, b, name).await;
        test(&fleet).await;
        fleet.assert_nothing_refused().await;
    }
}

/// The servers of a test. Clients have only the rights that the release documents for the primitive that they use.
pub(crate) struct Fleet {
    pub(crate) server: Server,
    /// The other two servers of a quorum lock.
    others: [Server; 2],
    a: &'static Path,
    b: &'static Path,
    /// The beginning of all names of locks, perhaps with a group.
    name: &'static str,
}

impl Fleet {
    async fn start(a: &'static Path, b: &'static Path, name: &'static str) -> Self {
        let server = || Server::builder().clock_shim().start();
        let fleet = Self { server: server(), others: [server(), server()], a, b, name };
        fleet.create_users().await;
        fleet
    }

    /// Starts a process of A that uses locks of this kind. They are named after the kind.
    pub(crate) async fn a(&self, kind: &str) -> Client {
        Client::start(self.a, &self.urls(kind), &self.name(kind)).await
    }

    /// The same for B.
    pub(crate) async fn b(&self, kind: &str) -> Client {
        Client::start(self.b, &self.urls(kind), &self.name(kind)).await
    }

    /// The same for the working tree.
    pub(crate) async fn current(&self, kind: &str) -> Client {
        Client::start(Path::new(CURRENT), &self.urls(kind), &self.name(kind)).await
    }

    /// The same for the last release.
    pub(crate) async fn released(&self, kind: &str) -> Client {
        Client::start(&Release::last().client, &self.urls(kind), &self.name(kind)).await
    }

    /// Starts a process of B that is connected through a proxy.
    pub(crate) async fn b_through(&self, proxy: &FaultProxy, kind: &str) -> Client {
        let (server, proxy) = (self.server.addr().to_string(), proxy.addr().to_string());
        Client::start(self.b, &self.urls(kind).replace(&server, &proxy), &self.name(kind)).await
    }

    /// Waits until a client calls another script. If the only active client is a waiter, this is its next check, so it
    /// has read the reply to its first call.
    pub(crate) async fn waiter_has_checked(&self) {
        let scripts = async || self.server.command_calls().await.of(&["evalsha"]);
        let before = scripts().await;
        eventually(PATIENCE, "the waiter checks", async || scripts().await > before).await;
    }

    /// Moves the server's clock forward, once it has run the calls that have reached it. Otherwise the last call of a
    /// killed process could run hours later, and take a lock.
    pub(crate) async fn pass_minutes(&self, minutes: u64) {
        redis::cmd("PING").exec_async(&mut self.server.connection().await).await.expect("PING");
        self.server.clock().forward(Duration::from_secs(60 * minutes));
    }

    /// Moves the clocks of all servers back.
    pub(crate) fn set_clocks_back(&self, by: Duration) {
        self.servers().for_each(|server| server.clock().back(by));
    }

    /// Moves the server's clock forward until the next day begins in `left`. Returns when that is, in milliseconds.
    pub(crate) async fn approach_midnight(&self, left: Duration) -> u128 {
        let time = redis::cmd("TIME").query_async(&mut self.server.connection().await).await;
        let (seconds, micros): (u64, u64) = time.expect("TIME");
        let now = Duration::from_secs(seconds) + Duration::from_micros(micros);
        let days = (now + left).as_secs() / DAY.as_secs() + 1;
        let midnight = Duration::from_secs(days * DAY.as_secs());
        self.server.clock().forward(midnight - left - now);
        midnight.as_millis()
    }

    /// Saves a snapshot, and starts the server again from it.
    pub(crate) async fn restart_from_snapshot(&self) {
        self.assert_nothing_refused().await;
        redis::cmd("SAVE").exec_async(&mut self.server.connection().await).await.expect("SAVE");
        self.server.restart();
        self.create_users().await;
    }

    /// The last line of the rule is only for read-write locks, semaphores and multi-locks.
    async fn create_users(&self) {
        let rule = &Release::last().rule;
        for server in self.servers() {
            acl::user_with(server, "full", &rule.join(" ")).await;
            acl::user_with(server, "basic", &rule[..rule.len() - 1].join(" ")).await;
        }
    }

    async fn assert_nothing_refused(&self) {
        for (server, user) in self.servers().flat_map(|it| [(it, "full"), (it, "basic")]) {
            let mut refused = acl::refused(server, user).await;
            // A session tries to read the server's facts, and works without them.
            refused.retain(|it| it != "toplevel info");
            assert_eq!(refused, [""; 0], "refused to {user}");
        }
    }

    pub(crate) fn name(&self, kind: &str) -> String {
        format!("{} {kind}", self.name)
    }

    fn urls(&self, kind: &str) -> String {
        let kind = kind.trim_start_matches("forgetful-");
        let is_basic = !["read", "write", "permit", "permits", "multi"].contains(&kind);
        let servers = self.servers().take(if kind == "quorum" { 3 } else { 1 });
        let urls = servers.map(|server| acl::url(server, if is_basic { "basic" } else { "full" }));
        urls.collect::<Vec<_>>().join(",")
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        [&self.server].into_iter().chain(&self.others)
    }
}

/// A process that runs `src/bin/client`, which describes the commands.
pub(crate) struct Client(Worker);

/// The answer of a client that has got a lock.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) token: u64,
    pub(crate) owner: String,
}

impl Client {
    pub(crate) async fn start(program: &Path, url: &str, name: &str) -> Self {
        Self(Worker::start(program, url, name, LEASE).await)
    }

    /// Sends a command without waiting for its answer.
    pub(crate) fn send(&mut self, command: &str) {
        println!("{}: {command}", self.pid());
        self.0.send(command);
    }

    pub(crate) async fn answer(&mut self) -> String {
        self.0.receive().await
    }

    pub(crate) async fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.answer().await
    }

    /// Sends a command that has to succeed.
    pub(crate) async fn run(&mut self, command: &str) {
        assert_eq!(self.ask(command).await, "ok", "{command}");
    }

    /// Sends a command that has to get a lock.
    pub(crate) async fn hold(&mut self, command: &str) -> Held {
        self.send(command);
        self.granted().await
    }

    /// Waits until the last command has got its lock.
    pub(crate) async fn granted(&mut self) -> Held {
        let answer = self.answer().await;
        let ["held", token, owner] = answer.split(' ').collect::<Vec<_>>()[..] else {
            panic!("no lock: {answer}")
        };
        Held { token: token.parse().expect("a token"), owner: owner.into() }
    }

    /// Waits until this client sees exactly these others in the queue, in this order.
    pub(crate) async fn sees_waiting(&mut self, kind: &str, waiters: &[&Self]) {
        let pids = waiters.iter().map(|waiter| waiter.pid()).collect::<Vec<_>>().join(" ");
        let queued = async || self.0.ask(&format!("waiters {kind}")).await == pids;
        eventually(PATIENCE, &format!("{pids} wait for {kind}"), queued).await;
    }

    pub(crate) fn pid(&self) -> String {
        self.0.pid().to_string()
    }
}

/// The kind that cannot be held together with this one.
pub(crate) fn rival(kind: &str) -> &str {
    if kind == "read" { "write" } else { kind }
}
