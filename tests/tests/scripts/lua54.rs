//! The scripts under Lua 5.4, which Dragonfly runs. Unlike Redis's Lua 5.1, it tells integers from floats, and every
//! division gives a float. One program cannot link both versions, so `lua54.lua` runs in a process of its own.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Child, Command, Stdio};

use leasehold_lua::mutex::VERBS;
use leasehold_lua::reply::{RenewReply, Why};
use leasehold_lua::wire::acquisition_id;
use leasehold_lua::{Acquisition, Mode, Script, Share, Terms, scripts};
use leasehold_tests::is_quick;
use redis::{Arg, Cmd, Parser, Value, cmd};

use crate::server::{InMemory, Redis, Seen, evaluate, reply, sha1};
use crate::story::{MUTEX, START_US, Story, keys, terms_above};
use crate::{grace, marker, play, records};

/// The server in memory, with another interpreter for its scripts.
struct Lua54 {
    server: InMemory,
    interpreter: Child,
    parser: Parser,
    called: BTreeSet<&'static str>,
}

impl Lua54 {
    fn start() -> Self {
        let mut command = Command::new("lua5.4");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts/lua54.lua"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let interpreter = command.spawn().expect("lua5.4, which scripts/test --all installs");
        Self {
            server: InMemory::start(&[]),
            interpreter,
            parser: Parser::new(),
            called: BTreeSet::new(),
        }
    }

    /// Sends something to the interpreter, and returns its answer.
    fn exchange(&mut self, bytes: &[u8]) -> Value {
        self.interpreter.stdin.as_mut().expect("a pipe").write_all(bytes).expect("an open pipe");
        self.parser.parse_value(self.interpreter.stdout.as_mut().expect("a pipe")).expect("RESP")
    }

    fn run(&mut self, script: &'static Script, words: &[&[u8]]) -> Result<Seen, String> {
        self.called.insert(script.name());
        let mut messages = Vec::new();
        let mut answer = self.exchange(&cmd(script.source()).arg(words).get_packed_command());
        while let Value::Push { kind, data } = answer {
            // A script makes the call, so that the reply has the form that scripts see.
            let mut command = cmd("EVAL");
            command.arg("return redis.pcall(unpack(ARGV))").arg(0).arg(kind.to_string());
            for word in data {
                command.arg(redis::from_redis_value::<Vec<u8>>(word).expect("a string"));
            }
            let seen = self.server.ask(&command)?;
            messages.extend(seen.messages);
            answer = self.exchange(&encoded(&seen.reply));
        }
        assert!(!has_float(&answer), "{} returns {answer:?}", script.name());
        Ok(Seen { reply: answer, messages, ..self.server.ask(&cmd("PING"))? })
    }
}

impl Redis for Lua54 {
    fn set_time(&mut self, now_us: u64) {
        self.server.set_time(now_us);
    }

    fn ask(&mut self, command: &Cmd) -> Result<Seen, String> {
        let words = command.args_iter();
        let words: Vec<_> =
            words.map(|it| if let Arg::Simple(word) = it { word } else { &[] }).collect();
        let is_called = |script: &&'static Script| words.get(1) == Some(&sha1(script).as_bytes());
        match scripts().into_iter().find(is_called) {
            Some(script) => self.run(script, &words[2..]),
            None => self.server.ask(command),
        }
    }

    fn listen(&mut self, channel: &str, is_on: bool) {
        self.server.listen(channel, is_on);
    }
}

impl Drop for Lua54 {
    /// The interpreter ends with its input, which `wait` closes.
    fn drop(&mut self) {
        self.interpreter.wait().ok();
    }
}

fn has_float(value: &Value) -> bool {
    matches!(value, Value::Double(_))
        || value.as_sequence().is_some_and(|it| it.iter().any(has_float))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum of redis-rs is non-exhaustive")]
fn encoded(value: &Value) -> Vec<u8> {
    let line = |text: String| (text + "\r\n").into_bytes();
    match value {
        Value::Nil => line("_".into()),
        Value::Okay => line("+OK".into()),
        Value::Int(number) => line(format!(":{number}")),
        Value::ServerError(error) => {
            line(format!("-{} {}", error.code(), error.details().unwrap_or_default()))
        }
        Value::BulkString(bytes) => {
            [&line(format!("${}", bytes.len())), &bytes[..], b"\r\n"].concat()
        }
        Value::Array(items) => {
            let head = line(format!("*{}", items.len()));
            head.into_iter().chain(items.iter().flat_map(encoded)).collect()
        }
        other => panic!("no command of a script returns {other:?}"),
    }
}

#[test]
#[ignore = "needs lua5.4"]
fn scripts_keep_the_rules_and_return_integers() {
    let mut server = Lua54::start();
    play(200, |seed, steps, log| Story::new(&mut server, seed).play(steps, log));
    play(10, |_, steps, _| records::play(&mut server, steps));
    play(20, |_, steps, _| crate::job_queue::play(&mut server, steps));
    crate::job_queue::play_repair(&mut server);
    marker::play_refusals(&mut server);
    grace::play(&mut server);
    if !is_quick() {
        assert_eq!(server.called, scripts().into_iter().map(Script::name).collect());
    }
}

#[test]
#[ignore = "needs lua5.4"]
fn grace_grows_and_ends() {
    grace::play_growth(&mut Lua54::start());
}

/// The sequences seldom get here: a token's lifetime is a quotient if the clock is behind that token, and the mark of a
/// forced release is a score.
#[test]
#[ignore = "needs lua5.4"]
fn early_token_and_forced_release_work() {
    let mut server = Lua54::start();
    server.set_time(START_US);
    let mut call = |call| reply(&server.ask(&evaluate(&call)).unwrap().reply).unwrap();
    let keys = keys(MUTEX);
    let id = acquisition_id("1", 5000, Share::Exclusive, b"inbox");
    let acquisition = Acquisition { id: &id, owner: "owner", note: b"", lease_ms: 5000 };
    let terms = Terms { fence_ms: 0, ..terms_above(START_US + 1500) };
    call(VERBS.acquire(&keys, None, acquisition, Mode::Try, terms));
    call(VERBS.force_release(&keys, "operator", &[&id], terms));
    let (_, answers) = RenewReply::decode(&call(VERBS.renew(&keys, &id, 5000))).unwrap();
    assert!(matches!(answers[..], [RenewReply::NotHeld { why: Why::Forced }]), "{answers:?}");
}
