//! The server of `leasehold-testing`. It runs the scripts in memory, with a clock that the test controls.

use std::time::Duration;

use leasehold_lua::{Call, Reply, Script};
use leasehold_testing::{ConnectionId, Server, Snapshot};
use redis::{Cmd, Value, cmd};

use crate::story::Story;

/// The error describes the difference from the model.
pub(crate) type Outcome = Result<(), String>;

/// Everything that a command has produced or changed.
#[derive(Debug, PartialEq)]
pub(crate) struct Seen {
    pub(crate) reply: Value,
    pub(crate) messages: Vec<Value>,
    pub(crate) data: Snapshot,
}

pub(crate) trait Redis {
    /// Sets the clock. It does not run by itself.
    fn set_time(&mut self, now_us: u64);

    fn ask(&mut self, command: &Cmd) -> Result<Seen, String>;

    /// Subscribes to a channel, or unsubscribes.
    fn listen(&mut self, channel: &str, is_on: bool);
}

pub(crate) fn sha1(script: &'static Script) -> &'static str {
    script.hash(|source| redis::Script::new(source).get_hash().to_owned())
}

/// The command with which a client sends this call.
pub(crate) fn evaluate(call: &Call) -> Cmd {
    let mut command = cmd("EVALSHA");
    command.arg(sha1(call.script)).arg(call.keys.len());
    for word in call.keys.iter().chain(call.args.iter()) {
        command.arg(word);
    }
    command
}

/// Converts the reply of a script. An error of the server becomes an error here.
#[expect(clippy::wildcard_enum_match_arm, reason = "the enum of redis-rs is non-exhaustive")]
pub(crate) fn reply(value: &Value) -> Result<Reply, String> {
    Ok(match value {
        Value::Nil => Reply::Nil,
        Value::Int(number) => Reply::Int(*number),
        Value::BulkString(bytes) => Reply::Bytes(bytes.clone()),
        Value::Array(values) => Reply::List(values.iter().map(reply).collect::<Result<_, _>>()?),
        other => return Err(format!("{other:?}")),
    })
}

/// The reply to one of the calls of a group.
pub(crate) fn reply_of(all: &Value, place: usize, calls: usize) -> Result<&Value, &'static str> {
    if let (Value::Array(each), 2..) = (all, calls) {
        each.get(place).ok_or("too few")
    } else {
        Ok(all)
    }
}

pub(crate) fn is_push(value: &Value) -> bool {
    matches!(value, Value::Push { .. })
}

/// A server with the usual limits on the work of each script call, and one with limits so small that the tests reach
/// them.
pub(crate) struct Servers([InMemory; 2]);

const SMALL_BOUNDS: &[(&str, &str)] = &[
    ("MOST_DEAD, MOST_GRANTS = 32, 128", "MOST_DEAD, MOST_GRANTS = 2, 2"),
    ("local MOST_EXPIRED = 256", "local MOST_EXPIRED = 2"),
    ("local MOST_ENTRIES = 64", "local MOST_ENTRIES = 3"),
    ("local MOST_PROCESSES = 32", "local MOST_PROCESSES = 2"),
    ("local LAST_NOTIFIED = '99'", "local LAST_NOTIFIED = '1'"),
    ("local MOST_SWEPT = '8'", "local MOST_SWEPT = '2'"),
];

#[test]
fn small_bounds_replace_texts_of_the_scripts() {
    for (text, _) in SMALL_BOUNDS {
        assert!(leasehold_lua::scripts().iter().any(|it| it.source().contains(text)), "{text}");
    }
}

impl Servers {
    /// Starts both servers, with these changes in the scripts.
    pub(crate) fn start(changes: &[(&str, &str)]) -> Self {
        Self([InMemory::start(changes), InMemory::start(&[changes, SMALL_BOUNDS].concat())])
    }

    pub(crate) fn story(&mut self, seed: u64, has_small_bounds: bool) -> Story<'_> {
        let story = Story::new(&mut self.0[usize::from(has_small_bounds)], seed);
        if has_small_bounds { story.in_small_steps() } else { story }
    }
}

/// The server in memory. Replies and messages use the same connection, which RESP3 allows.
///
/// Its `%d` has 32 bits, as on Windows and on 32-bit servers. So `agreement` also shows that both widths store the same bytes.
pub(crate) struct InMemory {
    server: Server,
    connection: ConnectionId,
}

impl InMemory {
    pub(crate) fn start(changes: &[(&str, &str)]) -> Self {
        let mut server = Server::new();
        let connection = server.connect();
        for (from, to) in changes {
            server.replace_in_scripts(from, to);
        }
        let mut started = Self { server, connection };
        started.run(cmd("HELLO").arg(3));
        started.run(cmd("EVAL").arg(include_str!("narrow.lua")).arg(0));
        started
    }

    fn run(&mut self, command: &Cmd) -> Vec<Value> {
        self.server.receive(self.connection, &command.get_packed_command());
        assert!(self.server.run_next(self.connection), "the command is complete");
        let outputs = std::iter::from_fn(|| self.server.next_output());
        outputs.map(|output| redis::parse_redis_value(&output.bytes).expect("RESP")).collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Replica,
    Full,
    /// The user may not run this command.
    Without(&'static str),
}

impl InMemory {
    /// Expired keys that no script has touched would come back if the clock is set back later. Two servers whose scripts
    /// read different keys would then differ, although they have written the same.
    pub(crate) fn set_time_and_expire(&mut self, now_us: u64) {
        self.set_time(now_us);
        self.server.remove_expired();
    }

    pub(crate) fn count_members(&mut self, zset: &[u8]) -> usize {
        redis::from_redis_value(self.run(cmd("ZCARD").arg(zset)).remove(0)).expect("a count")
    }

    pub(crate) fn call_while(
        &mut self,
        condition: Option<Condition>,
        call: &Call,
    ) -> Result<Seen, String> {
        self.set(condition);
        let seen = self.call(call);
        self.set(None);
        seen
    }

    fn set(&mut self, condition: Option<Condition>) {
        self.server.set_read_only(condition == Some(Condition::Replica));
        self.server.set_full(condition == Some(Condition::Full));
        self.server.forbid(if let Some(Condition::Without(it)) = condition {
            Some(it)
        } else {
            None
        });
    }

    /// Runs a script, and loads it first if necessary.
    pub(crate) fn call(&mut self, call: &Call) -> Result<Seen, String> {
        let seen = self.ask(&evaluate(call))?;
        if !matches!(&seen.reply, Value::ServerError(error) if error.code() == "NOSCRIPT") {
            return Ok(seen);
        }
        self.run(cmd("SCRIPT").arg("LOAD").arg(call.script.source()));
        self.ask(&evaluate(call))
    }
}

impl Redis for InMemory {
    fn set_time(&mut self, now_us: u64) {
        self.server.set_time(Duration::from_micros(now_us));
    }

    fn ask(&mut self, command: &Cmd) -> Result<Seen, String> {
        let (messages, mut replies): (Vec<_>, Vec<_>) =
            self.run(command).into_iter().partition(is_push);
        let reply = replies.pop().ok_or("no reply")?;
        Ok(Seen { reply, messages, data: self.server.snapshot() })
    }

    fn listen(&mut self, channel: &str, is_on: bool) {
        self.run(cmd(if is_on { "SUBSCRIBE" } else { "UNSUBSCRIBE" }).arg(channel));
    }
}
