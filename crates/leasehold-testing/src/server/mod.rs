//! Connections: bytes in, bytes out.

mod commands;
mod peers;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::ConnectionId;
use crate::data::Data;
use crate::database::{Database, SharedDatabase};
use crate::reply::{Protocol, Reply};
use crate::request::{self, Stop};
use crate::script::Engine;
use crate::snapshot::{self, Bytes, Snapshot};

/// A Redis server in memory, without I/O, threads or a clock of its own.
///
/// The caller carries the bytes of its connections and sets its time. The same calls always have the same result, so a
/// test that is driven by a seed can be repeated exactly.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use leasehold_testing::Server;
///
/// let mut server = Server::new();
/// let client = server.connect();
/// let mut ask = |server: &mut Server, command: &[u8]| {
///     server.receive(client, command);
///     server.run_next(client);
///     server.next_output().expect("a reply").bytes
/// };
///
/// let set = b"*5\r\n$3\r\nSET\r\n$4\r\nlock\r\n$2\r\nme\r\n$2\r\nPX\r\n$3\r\n100\r\n";
/// assert_eq!(ask(&mut server, set), b"+OK\r\n");
///
/// server.set_time(server.time() + Duration::from_millis(101));
/// let get = b"*2\r\n$3\r\nGET\r\n$4\r\nlock\r\n";
/// assert_eq!(ask(&mut server, get), b"$-1\r\n");
/// ```
#[derive(Debug)]
pub struct Server {
    database: SharedDatabase,
    scripts: Engine,
    connections: BTreeMap<ConnectionId, Connection>,
    last_connection: u64,
    outputs: VecDeque<Output>,
    /// The reply to every script, which then does not run.
    script_reply: Option<Vec<u8>>,
}

/// Bytes that a [`Server`] sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The connection that they are for.
    pub connection: ConnectionId,
    /// One reply or one message, complete.
    pub bytes: Vec<u8>,
}

#[derive(Debug, Default)]
struct Connection {
    received: Vec<u8>,
    protocol: Protocol,
}

impl Default for Server {
    fn default() -> Self {
        Self::new()
    }
}

impl Server {
    /// An empty server, whose time is the Unix epoch.
    #[must_use]
    pub fn new() -> Self {
        Self::with(Database::default())
    }

    /// An empty server that draws from `seed` what Redis leaves open: the order of a hash's fields and the choice of
    /// random members.
    #[must_use]
    pub fn with_seed(seed: u64) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        Self::with(Database { random, shuffles_hashes: true, ..Database::default() })
    }

    fn with(database: Database) -> Self {
        let database = SharedDatabase::new(database);
        Self {
            scripts: Engine::new(database.clone()).expect("an interpreter"),
            database,
            connections: BTreeMap::new(),
            last_connection: 0,
            outputs: VecDeque::new(),
            script_reply: None,
        }
    }

    /// The time on the server's clock, counted from the Unix epoch.
    #[must_use]
    pub fn time(&self) -> Duration {
        Duration::from_micros(self.database.lock().store.now_us().unsigned_abs())
    }

    /// Sets the server's clock, forward or back. It stands still until the next call, also while a script runs.
    ///
    /// # Panics
    ///
    /// If the time is more than 292 000 years after the Unix epoch.
    pub fn set_time(&mut self, time: Duration) {
        let now_us = i64::try_from(time.as_micros()).expect("a time within 292 000 years");
        self.database.lock().store.set_now_us(now_us);
    }

    /// Opens a connection.
    pub fn connect(&mut self) -> ConnectionId {
        self.last_connection += 1;
        let connection = ConnectionId(self.last_connection);
        self.connections.insert(connection, Connection::default());
        connection
    }

    /// Closes a connection and ends its subscriptions. What the server has not sent yet is discarded, and so are
    /// commands that have not run.
    pub fn disconnect(&mut self, connection: ConnectionId) {
        self.connections.remove(&connection);
        self.outputs.retain(|output| output.connection != connection);
        let channels = &mut self.database.lock().channels;
        for channel in channels.of(connection) {
            channels.unsubscribe(connection, &channel);
        }
    }

    /// Whether a connection is subscribed to any channel.
    #[must_use]
    pub fn is_subscribed(&self, connection: ConnectionId) -> bool {
        !self.database.lock().channels.of(connection).is_empty()
    }

    /// Accepts bytes from a client. They may contain several commands, or a part of one; [`Server::run_next`] runs
    /// them. Bytes for a closed connection are discarded.
    pub fn receive(&mut self, connection: ConnectionId, bytes: &[u8]) {
        if let Some(open) = self.connections.get_mut(&connection) {
            open.received.extend_from_slice(bytes);
        }
    }

    /// Runs the next command of a connection. Returns `false` if none has arrived completely.
    pub fn run_next(&mut self, connection: ConnectionId) -> bool {
        self.take_command(connection, |server, words| server.run(connection, words))
    }

    fn take_command(
        &mut self,
        connection: ConnectionId,
        run: impl FnOnce(&mut Self, &[&[u8]]),
    ) -> bool {
        let Some(open) = self.connections.get_mut(&connection) else { return false };
        let mut received = std::mem::take(&mut open.received);
        let used = match request::read(&received) {
            Ok((words, used)) => {
                run(self, &words);
                used
            }
            Err(Stop::Incomplete) => 0,
            Err(Stop::Invalid) => {
                self.send(connection, &Reply::Error("ERR Protocol error".into()));
                received.len()
            }
        };
        received.drain(..used);
        if let Some(open) = self.connections.get_mut(&connection) {
            open.received = received;
        }
        used > 0
    }

    /// The next output of the server, in the order in which it was written.
    pub fn next_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// All data, without what has expired.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        snapshot::of(&self.database.lock().store)
    }

    /// As [`snapshot`](Self::snapshot), to be read in place.
    #[must_use]
    pub fn data(&mut self) -> Data<'_> {
        Data::new(self.database.lock())
    }

    /// Whether the data has changed since the last call: by a command, or because a key has expired.
    pub fn has_changed(&mut self) -> bool {
        self.database.lock().store.take_change()
    }

    /// Deletes all data. Connections, subscriptions and scripts stay.
    pub fn clear(&mut self) {
        self.database.lock().store.clear();
    }

    /// Deletes a key. Returns whether it existed.
    pub fn remove(&mut self, key: &Bytes) -> bool {
        self.database.lock().store.remove(&key.0)
    }

    /// Lets `INFO` count one more evicted key.
    #[doc(hidden)]
    pub fn count_eviction(&mut self) {
        self.database.lock().history.evictions += 1;
    }

    /// Adds to the calls and microseconds that `INFO` shows for scripts, and to the microseconds of their commands.
    #[doc(hidden)]
    pub fn show_script_usage(&mut self, calls: u64, us: u64, command_us: u64) {
        let usage = &mut self.database.lock().script_usage;
        *usage = (usage.0 + calls, usage.1 + us, usage.2 + command_us);
    }

    /// Lets `INFO` show a policy that evicts, and this many bytes in use out of this limit.
    #[doc(hidden)]
    pub fn show_memory(&mut self, used: u64, limit: u64) {
        self.database.lock().memory = Some((used, limit));
    }

    /// Forgets all scripts, as `SCRIPT FLUSH` and a restart do.
    pub fn forget_scripts(&mut self) {
        self.scripts.forget_all();
    }

    /// Replaces a text in every script that is loaded from now on. Clients still find the script under the digest of
    /// the text that they sent. A test that does this on purpose shows that it notices mistakes in scripts.
    pub fn replace_in_scripts(&mut self, from: &str, to: &str) {
        self.scripts.replace(from, to);
    }

    /// Answers every script with this line instead of running it, until it is called with `None`. A test that answers
    /// `-LOADING later` shows how a client waits for a server that starts.
    pub fn answer_scripts(&mut self, line: Option<&str>) {
        self.script_reply = line.map(|line| format!("{line}\r\n").into_bytes());
    }

    /// Refuses a command to clients and scripts, as an ACL without the right to it does. `None` allows all commands
    /// again.
    pub fn forbid(&mut self, command: Option<&str>) {
        self.database.lock().forbidden = command.map(str::to_lowercase);
    }

    /// Deletes what has expired, as a real server does from time to time. Without this, keys that no command has
    /// touched since they expired come back when the clock is set back.
    pub fn remove_expired(&mut self) {
        self.database.lock().store.remove_expired();
    }

    /// Sends messages before the reply to the command that has published them.
    fn run(&mut self, connection: ConnectionId, words: &[&[u8]]) {
        self.database.lock().has_written = false;
        let reply = self.execute(connection, words);
        self.send_messages();
        if let Some(reply) = reply {
            self.send(connection, &reply);
        }
    }

    fn send_messages(&mut self) {
        let published = self.database.lock().channels.take_published();
        for message in published {
            let parts = [b"message".to_vec(), message.channel, message.payload];
            self.send(message.to, &Reply::Push(parts.map(Reply::Bulk).into()));
        }
    }

    fn send(&mut self, connection: ConnectionId, reply: &Reply) {
        let Some(open) = self.connections.get(&connection) else { return };
        let mut bytes = Vec::new();
        reply.write_to(&mut bytes, open.protocol);
        self.outputs.push_back(Output { connection, bytes });
    }
}
