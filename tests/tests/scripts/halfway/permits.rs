//! A hand-over of permits that fails halfway gives no false reply and loses no waiter (I7).

use leasehold_lua::group::Group;
use leasehold_lua::reply::ReleaseReply;
use leasehold_lua::{Call, Keys, Mode, Share, semaphore};
use leasehold_tests::Server;
use redis::{Connection, ConnectionLike, Value, cmd};

use crate::client::{Client, INBOXES};
use crate::server::{evaluate, reply, reply_of};
use crate::story::{SEMAPHORE, keys, terms_above};

/// The first three hold, and the others wait.
fn client(number: u32) -> Client {
    Client { number, owner: number, lease_ms: 600_000, inbox: 0, share: Share::Weight(1) }
}

fn release(keys: &Keys, number: u32) -> Call {
    semaphore::VERBS.release(keys, &client(number).id(), false, 0, terms_above(0))
}

fn run(connection: &mut Connection, call: &Call) -> Value {
    cmd("SCRIPT").arg("LOAD").arg(call.script.source()).exec(connection).expect("a script");
    connection.req_command(&evaluate(call)).expect("a reply")
}

/// Returns a connection, and one that listens for the waiters.
fn fill(server: &Server, keys: &Keys) -> [Connection; 2] {
    let [mut connection, mut inbox] =
        [(); 2].map(|()| server.client().get_connection().expect("a connection"));
    let mut subscription = inbox.as_pubsub();
    subscription.subscribe(INBOXES[0]).expect("a subscription");
    std::mem::forget(subscription); // Dropping it would unsubscribe.
    cmd("FLUSHALL").exec(&mut connection).expect("FLUSHALL");
    for number in 0..6 {
        let (words, mode) = (client(number).words(), Mode::Wait { max_waiters: None });
        let terms = leasehold_lua::Terms { wait_ms: 600_000, ..terms_above(0) };
        let acquire = semaphore::VERBS.acquire(keys, Some(3), words.acquisition(), mode, terms);
        reply(&run(&mut connection, &acquire)).expect("no error");
    }
    [connection, inbox]
}

fn is_in(connection: &mut Connection, key: &[u8], number: u32) -> bool {
    let score = cmd("ZSCORE").arg(key).arg(client(number).id()).query::<Option<f64>>(connection);
    score.expect("a zset").is_some()
}

#[test]
fn missing_right_gives_no_false_reply_and_loses_no_waiter() {
    let (server, keys) = (Server::start(), keys(SEMAPHORE));
    let calls = [0, 1, 2].map(|number| release(&keys, number));
    let mut group = Group::new(&calls[0], ());
    calls[1..].iter().for_each(|call| group.add(call, ()));
    for right in ["zrem", "zadd", "hdel", "hset", "del", "pttl", "publish"] {
        let [mut connection, _inbox] = fill(&server, &keys);
        let allow = |sign: &str, connection: &mut Connection| {
            let rule = format!("{sign}{right}");
            cmd("ACL").arg(&["SETUSER", "default", &rule]).exec(connection).unwrap();
        };
        allow("-", &mut connection);
        let replies = run(&mut connection, &group.call());
        allow("+", &mut connection);
        let refusals: Value = cmd("ACL").arg(&["LOG", "1"]).query(&mut connection).unwrap();
        assert!(format!("{refusals:?}").contains(&format!("\"{right}\"")), "{right}: {refusals:?}");
        for place in 0..3 {
            if let Ok(reply) = reply(reply_of(&replies, place, 3).unwrap()) {
                let reply = ReleaseReply::decode(&reply).unwrap();
                assert!(matches!(reply, ReleaseReply::Released { .. }), "{right}: {reply:?}");
            }
        }
        for waiter in 3..6 {
            let [holds, waits] =
                [&keys.holds, &keys.queue].map(|key| is_in(&mut connection, key, waiter));
            assert_eq!(holds, ["del", "pttl", "publish"].contains(&right), "{right}");
            assert_ne!(holds, waits, "{right}");
        }
    }
}

#[test]
fn waiter_leaves_although_the_notes_have_a_wrong_type() {
    let (server, keys) = (Server::start(), keys(SEMAPHORE));
    let [mut connection, _inbox] = fill(&server, &keys);
    cmd("SET").arg(&*keys.notes).arg("foreign").exec(&mut connection).unwrap();
    run(&mut connection, &release(&keys, 4));
    assert!(!is_in(&mut connection, &keys.queue, 4));
}
