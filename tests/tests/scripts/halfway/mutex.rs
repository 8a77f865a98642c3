//! A short path of the mutex that fails halfway gives no false reply (I7), loses no waiter, announces no grant that it
//! has not stored, and leaves no key without an expiry (I17).

use std::collections::BTreeSet;

use leasehold_lua::group::Group;
use leasehold_lua::reply::{AcquireReply, ReleaseReply};
use leasehold_lua::{Call, Keys, Mode, ObjectName, Share, Terms, mutex};
use leasehold_testing::{Bytes, Snapshot, Value as Stored};
use redis::{Value, cmd};

use crate::client::{Client, INBOXES};
use crate::server::{InMemory, Redis, reply, reply_of};
use crate::story::{START_US, terms_above};

/// A client by its number. Its tens are the number of its lock.
fn client(number: u32) -> Client {
    Client { number, owner: number, lease_ms: 30_000, inbox: 1, share: Share::Exclusive }
}

fn keys(number: u32) -> Keys {
    let name = (number / 10).to_string();
    Keys::new(ObjectName { prefix: b"", kind: "mutex", group: None, name: name.as_bytes() })
}

struct Case {
    /// These clients have called `acquire` before, in this order.
    before: &'static [u32],
    /// These call now, as a group. Those that have called before release, and the others acquire.
    callers: &'static [u32],
    fence_ms: u64,
    /// The commands of the script if none is refused.
    commands: &'static str,
}

const fn case(before: &'static [u32], callers: &'static [u32], commands: &'static str) -> Case {
    Case { before, callers, fence_ms: 60_000, commands }
}

#[test]
fn acquire_of_a_free_mutex_survives_each_refusal() {
    case(&[], &[1], "TIME EXISTS SET HSET PEXPIREAT").refuse_each();
    case(&[], &[1, 11], "TIME EXISTS SET HSET PEXPIREAT SET HSET PEXPIREAT").refuse_each();
    Case { fence_ms: 0, ..case(&[], &[1], "TIME EXISTS HSET PEXPIREAT") }.refuse_each();
}

#[test]
fn first_waiter_survives_each_refusal() {
    let commands = "TIME EXISTS HGET PTTL ZRANGE HMGET PUBSUB ZSCORE ZADD HSET PEXPIREAT PEXPIREAT";
    case(&[1], &[2], commands).refuse_each();
}

#[test]
fn later_waiters_survive_each_refusal() {
    let commands = "TIME EXISTS HGET PTTL ZRANGE HMGET PUBSUB ZSCORE ZADD HSET PEXPIREAT PEXPIREAT \
                    ZSCORE ZADD HSET";
    case(&[1], &[2, 3], commands).refuse_each();
    let commands = "TIME EXISTS HGET PTTL ZRANGE HMGET PUBSUB ZSCORE ZADD HSET PTTL PEXPIREAT PTTL \
                    PEXPIREAT ZRANK";
    case(&[1, 2], &[3], commands).refuse_each();
}

#[test]
fn release_without_waiters_survives_each_refusal() {
    case(&[1], &[1], "EXISTS HLEN HEXISTS DEL").refuse_each();
    case(&[1, 11], &[1, 11], "EXISTS HLEN HEXISTS HLEN HEXISTS DEL").refuse_each();
    Case { fence_ms: 0, ..case(&[1], &[1], "EXISTS TIME HLEN HMGET DEL") }.refuse_each();
}

#[test]
fn hand_over_to_the_only_waiter_survives_each_refusal() {
    let commands = "EXISTS TIME ZRANGE HLEN HGET HMGET PUBSUB DEL SET HSET PEXPIREAT DEL PUBLISH";
    case(&[1, 2], &[1], commands).refuse_each();
}

#[test]
fn hand_over_among_several_waiters_survives_each_refusal() {
    let commands =
        "EXISTS TIME ZRANGE HLEN HGET HMGET PUBSUB DEL SET HSET PEXPIREAT ZREM HDEL PUBLISH";
    case(&[1, 2, 3], &[1], commands).refuse_each();
}

impl Case {
    /// Refuses each command alone, and then all that have the same name, as a missing right does.
    fn refuse_each(&self) {
        let mut server = InMemory::start(&[]);
        server.listen(INBOXES[1], true);
        let names: BTreeSet<_> = self.commands.split(' ').map(str::to_owned).collect();
        let numbers = (1..=self.commands.split(' ').count()).map(|number| number.to_string());
        for refused in numbers.chain(names) {
            println!("{:?} after {:?}, refusing {refused}", self.callers, self.before);
            let (_, refusals) = self.run(&mut server, &refused);
            assert!(refusals > 0, "nothing was refused");
        }
        assert_eq!(self.run(&mut server, "nothing"), (self.commands.to_owned(), 0));
    }

    fn call(&self, number: u32, releases: bool) -> Call {
        let (keys, words) = (keys(number), client(number).words());
        let terms = Terms { fence_ms: self.fence_ms, ..terms_above(0) };
        if releases {
            return mutex::VERBS.release(&keys, &words.id, false, 0, terms);
        }
        let mode = Mode::Wait { max_waiters: None };
        mutex::VERBS.acquire(&keys, None, words.acquisition(), mode, terms)
    }

    /// Runs the calls and checks what they leave. Returns the commands of the script, and how many were refused.
    fn run(&self, server: &mut InMemory, refused: &str) -> (String, u32) {
        server.ask(&cmd("FLUSHALL")).expect("a reply");
        server.set_time(START_US);
        for number in self.before {
            reply(&server.call(&self.call(*number, false)).expect("a reply").reply)
                .expect("no error");
        }
        server.set_time(START_US + 5_000);
        let calls: Vec<_> =
            self.callers.iter().map(|it| self.call(*it, self.before.contains(it))).collect();
        let mut group = Group::new(&calls[0], ());
        calls[1..].iter().for_each(|call| group.add(call, ()));
        let call = group.call();
        let script = include_str!("refuse.lua").replace("REFUSED", refused);
        let mut eval = cmd("EVAL");
        eval.arg(script.replace("--#script", call.script.source())).arg(call.keys.len());
        for word in call.keys.iter().chain(call.args.iter()) {
            eval.arg(word);
        }
        let seen = server.ask(&eval).expect("a reply");
        let Value::Array(parts) = &seen.reply else { panic!("{:?}", seen.reply) };

        let data = &seen.data;
        assert!(data.values().all(|item| item.expires_ms.is_some()), "{data:#?}");
        for (place, number) in self.callers.iter().enumerate() {
            let reply = reply_of(&parts[2], place, calls.len()).expect("a reply");
            self.check_reply(*number, reply, state(data, *number));
        }
        for waiter in self.before.iter().filter(|it| !self.callers.contains(it)) {
            assert_ne!(state(data, *waiter), State::Unknown, "{waiter} is lost: {data:#?}");
        }
        for message in &seen.messages {
            let is_true = format!("{message:?}").contains(&client(2).uuid());
            assert!(is_true && state(data, 2) == State::Holds, "{message:?}: {data:#?}");
        }
        redis::from_redis_value(Value::Array(parts[..2].to_vec())).expect("a reply")
    }

    fn check_reply(&self, number: u32, value: &Value, state: State) {
        let is_true = match reply(value) {
            // After an error that names the script, the client cleans up. Any other one says that nothing has run.
            Err(error) if error.contains("script: ") => true,
            Err(_) => (state == State::Holds) == self.before.contains(&number),
            Ok(reply) if self.before.contains(&number) => {
                let reply = ReleaseReply::decode(&reply).expect("a reply");
                matches!((reply, state), (ReleaseReply::Released { .. }, State::Unknown))
            }
            Ok(reply) => matches!(
                (AcquireReply::decode(&reply).expect("a reply").0, state),
                (AcquireReply::Taken { .. }, State::Holds)
                    | (AcquireReply::Queued { .. }, State::Waits)
            ),
        };
        assert!(is_true, "{number} is {state:?}, but got {value:?}");
    }
}

/// What Redis has stored about a client.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Holds,
    Waits,
    Unknown,
}

/// Fails if the client is in the queue although it holds the lock or has no deadline.
fn state(data: &Snapshot, number: u32) -> State {
    let (keys, id) = (keys(number), Bytes(client(number).id()));
    let is_in = |key: &[u8]| match data.get(&Bytes::from(key)).map(|item| &item.value) {
        Some(Stored::Hash(fields)) => fields.contains_key(&id),
        Some(Stored::SortedSet(members)) => members.contains_key(&id),
        Some(Stored::String(_)) | None => false,
    };
    match (is_in(&keys.holds), is_in(&keys.queue)) {
        (true, false) => State::Holds,
        (false, true) if is_in(&keys.timeouts) => State::Waits,
        (false, false) => State::Unknown,
        _ => panic!("{number} is only half in the queue: {data:#?}"),
    }
}
