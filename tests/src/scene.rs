//! Opens sessions and mutexes for tests, and inspects what they leave on the server.

use std::sync::{Arc, Mutex as Lock};
use std::time::Duration;

use leasehold_lua::{Keys, ObjectName};
use leasehold_mutex::{Event, LockOptions, Mutex, Session, SessionBuilder};
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;

use crate::{Server, eventually};

/// Much longer than any step takes, even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// A session with the default settings, but with longer timeouts, because the machine may be busy.
pub async fn session(url: &str) -> Session {
    let builder = Session::builder(url).expect("a URL").connect_timeout(TIMEOUT / 2);
    builder.response_timeout(TIMEOUT / 2).connect().await.expect("a session")
}

/// A mutex in this session.
pub fn mutex(session: &Session, name: &str, options: LockOptions) -> Mutex {
    Mutex::with_options(session, name, options).expect("legal options")
}

/// The keys of the mutex with this name, without a key prefix.
#[must_use]
pub fn keys(name: &str) -> Keys {
    Keys::new(ObjectName { prefix: b"", kind: "mutex", group: None, name: name.as_bytes() })
}

/// The hash of the script `lua/mutex/<verb>.lua`, as in `EVALSHA`.
#[must_use]
pub fn hash_of(verb: &str) -> String {
    let name = format!("mutex/{verb}");
    let scripts = leasehold_lua::mutex::SCRIPTS;
    let script = scripts.iter().find(|script| script.name() == name).expect("a script's verb");
    script.hash(|source| redis::Script::new(source).get_hash().to_owned()).to_owned()
}

/// The events that a session has reported.
#[derive(Clone, Debug, Default)]
pub struct EventLog(Arc<Lock<Vec<Event>>>);

impl EventLog {
    /// Records the events of the session that this builder opens.
    pub fn record(&self, builder: SessionBuilder) -> SessionBuilder {
        let events = Arc::clone(&self.0);
        builder.on_event(move |event| events.lock().expect("no panic inside").push(event.clone()))
    }

    /// All events so far.
    #[must_use]
    pub fn all(&self) -> Vec<Event> {
        self.0.lock().expect("no panic inside").clone()
    }

    /// How many events match.
    #[must_use]
    pub fn count(&self, matches: impl Fn(&Event) -> bool) -> usize {
        self.all().iter().filter(|event| matches(event)).count()
    }
}

/// A session with this response timeout, and its events.
pub async fn session_with_timeout(url: &str, response: Duration) -> (Session, EventLog) {
    let events = EventLog::default();
    let builder = Session::builder(url).expect("a URL").response_timeout(response);
    (events.record(builder).connect().await.expect("a session"), events)
}

/// The keys of holds and queues. Fencing tokens and marks of cancelled acquires may remain, but they must expire (I17).
pub async fn keys_left(server: &Server) -> Vec<String> {
    let mut connection = server.connection().await;
    let mut left = Vec::new();
    for key in server.keys().await {
        let ttl: i64 = connection.pttl(&key).await.expect("PTTL");
        assert_ne!(ttl, -1, "{} never expires", key.escape_ascii());
        let is_origin = key.ends_with(b":notes") && {
            let fields: Vec<Vec<u8>> = connection.hkeys(&key).await.expect("HKEYS");
            fields.iter().all(|field| field.starts_with(b"#"))
        };
        if !key.ends_with(b":token") && !key.ends_with(b":gone") && !is_origin {
            left.push(key.escape_ascii().to_string());
        }
    }
    left
}

/// One entry in the key of a held mutex. The times are by the server's clock.
#[derive(Clone, Debug)]
pub struct RawEntry {
    /// The ID of the acquisition.
    pub id: String,
    /// When its lease ends.
    pub deadline_ms: u64,
    /// When it was granted.
    pub since_ms: u64,
}

/// The entries of the mutex with this name.
pub async fn entries(connection: &mut MultiplexedConnection, name: &str) -> Vec<RawEntry> {
    let holds: Vec<(String, String)> =
        connection.hgetall(&*keys(name).holds).await.expect("HGETALL");
    let entry = |(id, value): (String, String)| {
        let mut parts = value.split('|').map_while(|part| part.parse().ok());
        let (deadline_ms, since_ms) = (parts.next()?, parts.next()?);
        Some(RawEntry { id, deadline_ms, since_ms })
    };
    // The other fields (owner, token) contain no `|`.
    holds.into_iter().filter(|(_, value)| value.contains('|')).filter_map(entry).collect()
}

/// Waits until the mutex called `name` has this many waiters.
pub async fn queued(server: &Server, name: &str, waiters: u64) {
    let mut connection = server.connection().await;
    let has_length = async || {
        let length: u64 = connection.zcard(&*keys(name).queue).await.expect("ZCARD");
        length == waiters
    };
    eventually(TIMEOUT, "they queue", has_length).await;
}

/// How many sessions are subscribed to their inboxes.
pub async fn inboxes(server: &Server) -> usize {
    let channels: Vec<String> = redis::cmd("PUBSUB")
        .arg("CHANNELS")
        .query_async(&mut server.connection().await)
        .await
        .expect("PUBSUB CHANNELS");
    channels.len()
}

/// Runs a command on the server, over a new connection.
pub async fn run_command(server: &Server, words: &[&str]) {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]);
    command.exec_async(&mut server.connection().await).await.expect("the command succeeds");
}

/// Whether the event reports a lost lock.
#[must_use]
pub fn is_loss(event: &Event) -> bool {
    matches!(event, Event::Lost { .. })
}
