//! A server with the data of a dump, and a session of the working tree.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use bstr::ByteVec;
use futures_util::StreamExt;
use leasehold::redis::{self, Client, aio::PubSub};
use leasehold::{Session, SessionBuilder};
use leasehold_testing::TestServer;
use leasehold_tests::units::{HOUR, MINUTE};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use crate::dump::{Dump, Key, PREFIX};

/// Much longer than any step takes, even on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct Restored {
    pub(crate) session: Session,
    pub(crate) server: TestServer,
    inboxes: Vec<String>,
}

/// Stands in for the processes of the release, which makes their waiters present. It ends when the clock is advanced.
pub(crate) struct Listener(PubSub);

impl Restored {
    /// The server's clock runs on from the time of the dump.
    pub(crate) async fn from(dump: &Dump) -> Self {
        Self::at(dump, dump.time()).await
    }

    /// The server's clock is ten minutes behind, so only stored data can make a token grow.
    pub(crate) async fn with_slow_clock(dump: &Dump) -> Self {
        Self::at(dump, dump.time() - 10 * MINUTE).await
    }

    async fn at(dump: &Dump, time: Duration) -> Self {
        let server = TestServer::start();
        server.advance(time - UNIX_EPOCH.elapsed().expect("a clock"));
        let mut commands = redis::pipe();
        for (name, key) in &dump.keys {
            add_commands(&mut commands, &Vec::unescape_bytes(name), key);
        }
        commands.exec(&mut client(&server)).expect("a valid dump");
        let session = builder(&server).connect().await.expect("a session");
        Self { session, server, inboxes: dump.inboxes() }
    }

    pub(crate) fn builder(&self) -> SessionBuilder {
        builder(&self.server)
    }

    pub(crate) async fn listen(&self) -> Listener {
        let mut listener = client(&self.server).get_async_pubsub().await.expect("a connection");
        for inbox in &self.inboxes {
            listener.subscribe(inbox).await.expect("a subscription");
        }
        Listener(listener)
    }

    /// Runs a command whose first argument is a key, for what no method of the API shows.
    pub(crate) fn query<T: redis::FromRedisValue>(
        &self,
        command: &str,
        key: &str,
        rest: &[&str],
    ) -> T {
        let mut query = redis::cmd(command);
        query
            .arg(format!("{PREFIX}{key}"))
            .arg(rest)
            .query(&mut client(&self.server))
            .expect(command)
    }

    pub(crate) fn hash(&self, key: &str) -> BTreeMap<String, String> {
        self.query("HGETALL", key, &[])
    }

    pub(crate) fn members(&self, key: &str) -> Vec<String> {
        self.query("ZRANGE", key, &["0", "-1"])
    }
}

/// A session that outlived its server would keep reconnecting, perhaps to the next server with that port.
impl Drop for Restored {
    fn drop(&mut self) {
        let shutdown = self.session.shutdown(PATIENCE);
        let ended = block_in_place(|| Handle::current().block_on(shutdown));
        assert!(ended.is_ok() || std::thread::panicking(), "{ended:?}");
    }
}

impl Listener {
    /// The words of the next message. The first is the uuid that it is meant for.
    pub(crate) async fn message(&mut self) -> Vec<String> {
        let message = tokio::time::timeout(PATIENCE, self.0.on_message().next()).await;
        let text: String =
            message.expect("a message").expect("a connection").get_payload().expect("text");
        text.split(' ').map(String::from).collect()
    }
}

/// Rounds up, because time passes while a dump is written and tested.
pub(crate) fn minutes(duration: Duration) -> u128 {
    duration.as_millis().div_ceil(MINUTE.as_millis())
}

/// Grants last for an hour, because no process of the release claims them.
fn builder(server: &TestServer) -> SessionBuilder {
    let builder = Session::builder(server.url()).expect("a URL").prefix("app:");
    builder
        .connect_timeout(PATIENCE)
        .response_timeout(PATIENCE)
        .grant_lease(HOUR)
        .waiter_deadline(HOUR)
}

fn client(server: &TestServer) -> Client {
    Client::open(server.url()).expect("a URL")
}

fn add_commands(commands: &mut redis::Pipeline, name: &[u8], key: &Key) {
    let bytes = |value: &serde_json::Value| Vec::unescape_bytes(value.as_str().expect("text"));
    let pairs = key.value.as_object().into_iter().flatten();
    let pairs = pairs.map(|(field, value)| (Vec::unescape_bytes(field), bytes(value)));
    match &*key.kind {
        "string" => commands.cmd("SET").arg(name).arg(bytes(&key.value)),
        "hash" => commands.cmd("HSET").arg(name).arg(Vec::from_iter(pairs)),
        "zset" => commands.cmd("ZADD").arg(name).arg(Vec::from_iter(pairs.map(|it| (it.1, it.0)))),
        kind => panic!("unknown type {kind}"),
    };
    if let Some(expires_ms) = key.expires_ms {
        commands.cmd("PEXPIREAT").arg(name).arg(expires_ms);
    }
}
