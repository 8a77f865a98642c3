//! Real servers: one is compared with the server in memory, and one refuses some calls.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use leasehold_lua::{Script, scripts};
use leasehold_testing::{Bytes, Item, Snapshot, Value as Data};
use leasehold_tests::{ClosedPort, Server};
use redis::{Arg, Cmd, FromRedisValue, Parser, ServerError, Value, cmd};

use crate::server::{InMemory, Redis, Seen, is_push, sha1};

const DUMP: &str = include_str!("dump.lua");

/// A real server whose clock is controlled by the test.
struct Real {
    server: Server,
    stream: TcpStream,
    /// Also stores data that was read after a value.
    parser: Parser,
    now_us: u64,
}

impl Real {
    fn start() -> Self {
        // Redis keeps the order of fields only in small hashes. With these settings, all hashes count as small.
        let server = Server::builder()
            .arg("--hash-max-ziplist-entries", "1000000")
            .arg("--hash-max-ziplist-value", "1000000")
            .clock_shim()
            .debug_commands()
            .start();
        let stream = TcpStream::connect(server.addr()).expect("a server that listens");
        stream.set_nodelay(true).expect("a socket");
        let mut real = Self { server, stream, parser: Parser::new(), now_us: 0 };
        // Without active expiry, keys expire only when they are accessed. Otherwise it would be random which keys still
        // exist after the clock was set back.
        real.run(cmd("DEBUG").arg("SET-ACTIVE-EXPIRE").arg(0));
        real.run(cmd("HELLO").arg(3));
        real
    }

    fn run(&mut self, command: &Cmd) {
        self.stream.write_all(&command.get_packed_command()).expect("an open connection");
        self.read();
    }

    fn read(&mut self) -> Value {
        self.parser.parse_value(&mut self.stream).expect("RESP")
    }

    /// Reads the next reply. Messages that arrive before it are added to `messages`.
    fn reply(&mut self, messages: &mut Vec<Value>) -> Value {
        loop {
            match self.read() {
                message if is_push(&message) => messages.push(message),
                reply => return reply,
            }
        }
    }
}

/// Whether a test can stop the server's clock. Valkey 9.1 adds up to a millisecond from the monotonic clock to it.
pub(crate) fn clock_stands_still() -> bool {
    let (mut real, stopped) = (Real::start(), Duration::from_secs(2_000_000_000));
    real.server.clock().stop_at(stopped);
    let mut ahead = || {
        real.stream.write_all(&cmd("TIME").get_packed_command()).expect("an open connection");
        let (seconds, micros) = parse(&real.read());
        (Duration::from_secs(seconds) + Duration::from_micros(micros)).abs_diff(stopped)
    };
    let most = (0..200).map(|_| ahead()).max().unwrap_or_default();
    assert!(most < Duration::from_secs(10), "the clock shim has no effect");
    most.is_zero()
}

impl Redis for Real {
    fn set_time(&mut self, now_us: u64) {
        self.server.clock().stop_at(Duration::from_micros(now_us));
        self.now_us = now_us;
    }

    /// Sends the command together with the dump script, which saves a round trip.
    fn ask(&mut self, command: &Cmd) -> Result<Seen, String> {
        let dump = cmd("EVAL").arg(DUMP).arg(0).get_packed_command();
        let both = [command.get_packed_command(), dump].concat();
        self.stream.write_all(&both).expect("an open connection");
        let mut messages = Vec::new();
        let reply = self.reply(&mut messages);
        let data = self.reply(&mut messages);
        Ok(Seen { reply, messages, data: snapshot(&data, self.now_us / 1_000) })
    }

    fn listen(&mut self, channel: &str, is_on: bool) {
        self.run(cmd(if is_on { "SUBSCRIBE" } else { "UNSUBSCRIBE" }).arg(channel));
    }
}

fn snapshot(dump: &Value, now_ms: u64) -> Snapshot {
    type Row = (Vec<u8>, String, i64, Value);
    let item = |(key, kind, left_ms, content): Row| {
        let expires_ms = (left_ms >= 0).then_some(now_ms.cast_signed() + left_ms);
        (Bytes(key), Item { value: data(&kind, &content), expires_ms })
    };
    parse::<Vec<Row>>(dump).into_iter().map(item).collect()
}

fn data(kind: &str, content: &Value) -> Data {
    match kind {
        "string" => Data::String(Bytes(parse(content))),
        "hash" => {
            let pairs = parse::<Vec<(Vec<u8>, Vec<u8>)>>(content).into_iter();
            Data::Hash(pairs.map(|(field, value)| (Bytes(field), Bytes(value))).collect())
        }
        "zset" => {
            let pairs = parse::<Vec<(Vec<u8>, f64)>>(content).into_iter();
            Data::SortedSet(pairs.map(|(member, score)| (Bytes(member), score)).collect())
        }
        _ => panic!("no script uses this type: {kind}"),
    }
}

fn parse<T: FromRedisValue>(value: &Value) -> T {
    redis::from_redis_value_ref(value).unwrap_or_else(|error| panic!("{error}: {value:?}"))
}

/// The server in memory and a real one. Both get the same commands.
pub(crate) struct Both {
    in_memory: InMemory,
    real: Real,
}

impl Both {
    pub(crate) fn start() -> Self {
        Self { in_memory: InMemory::start(&[]), real: Real::start() }
    }
}

impl Redis for Both {
    fn set_time(&mut self, now_us: u64) {
        self.in_memory.set_time(now_us);
        self.real.set_time(now_us);
    }

    /// Panics if the servers differ. It does not return an error, because sequences with damaged keys ignore errors.
    fn ask(&mut self, command: &Cmd) -> Result<Seen, String> {
        let (in_memory, real) = (self.in_memory.ask(command)?, self.real.ask(command)?);
        let same = is_same_error(&in_memory.reply, &real.reply)
            || sorted(&in_memory.reply) == sorted(&real.reply);
        let messages = |seen: &Seen| {
            let mut messages: Vec<_> = seen.messages.iter().map(|one| format!("{one:?}")).collect();
            messages.sort();
            messages
        };
        assert!(
            same && messages(&in_memory) == messages(&real) && in_memory.data == real.data,
            "{command:?}\nin memory: {in_memory:#?}\nreal: {real:#?}"
        );
        Ok(in_memory)
    }

    fn listen(&mut self, channel: &str, is_on: bool) {
        self.in_memory.listen(channel, is_on);
        self.real.listen(channel, is_on);
    }
}

/// Sorts the listed holds of a mutex. Their order depends on Lua's `pairs`, which has no fixed order.
fn sorted(reply: &Value) -> Vec<String> {
    let Value::Array(items) = reply else { return vec![format!("{reply:?}")] };
    let mut items: Vec<String> = items.iter().map(|item| format!("{item:?}")).collect();
    items.get_mut(5..).unwrap_or_default().sort();
    items
}

/// Compares two errors. Redis adds the script and the line of the error, and the format depends on its version.
fn is_same_error(in_memory: &Value, real: &Value) -> bool {
    let (Value::ServerError(in_memory), Value::ServerError(real)) = (in_memory, real) else {
        return false;
    };
    let text =
        |error: &ServerError| format!("{} {}", error.code(), error.details().unwrap_or_default());
    let in_memory = text(in_memory);
    let in_memory = in_memory.split(" script: ").next().unwrap_or_default();
    text(real).contains(in_memory.strip_prefix("ERR ").unwrap_or(in_memory))
}

/// A real server that is out of memory or a replica from time to time. A refused call must not change any data.
pub(crate) struct Refusing {
    real: Real,
    /// The master that it follows as a replica.
    master: ClosedPort,
    random: fastrand::Rng,
    /// The scripts that a replica has answered.
    pub(crate) answered: BTreeSet<&'static str>,
}

impl Refusing {
    pub(crate) fn start() -> Self {
        let (master, random) = (ClosedPort::reserve(), fastrand::Rng::with_seed(1));
        Self { real: Real::start(), master, random, answered: BTreeSet::new() }
    }
}

impl Redis for Refusing {
    fn set_time(&mut self, now_us: u64) {
        self.real.set_time(now_us);
    }

    fn ask(&mut self, command: &Cmd) -> Result<Seen, String> {
        let command_of = |words: &str| Cmd::new().arg(words.split(' ').collect::<Vec<_>>()).take();
        let follow = format!("REPLICAOF 127.0.0.1 {}", self.master.addr().port());
        let (refuse, recover) = match self.random.u8(0..6) {
            0 => ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
            1 => (follow.as_str(), "REPLICAOF NO ONE"),
            _ => return self.real.ask(command),
        };
        let before = self.real.ask(&command_of(refuse))?.data;
        let seen = self.real.ask(command)?;
        self.real.ask(&command_of(recover))?;
        let reply = format!("{:?}", seen.reply);
        let is_refused = reply.contains("OOM") || reply.contains("READONLY");
        assert!(!is_refused || seen.data == before, "{command:?}\n{before:#?}\n{seen:#?}");
        if refuse.starts_with("REPLICAOF")
            && !is_refused
            && !matches!(seen.reply, Value::ServerError(_))
        {
            let digest = command.args_iter().nth(1);
            let was_called =
                |script: &&'static Script| digest == Some(Arg::Simple(sha1(script).as_bytes()));
            self.answered.extend(scripts().into_iter().find(was_called).map(Script::name));
        }
        Ok(seen)
    }

    fn listen(&mut self, channel: &str, is_on: bool) {
        self.real.listen(channel, is_on);
    }
}
