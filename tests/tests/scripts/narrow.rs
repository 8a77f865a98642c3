//! Times and sizes that don't fit a `%d` of 32 bits, which the server in memory has. The random sequences reach neither.

use leasehold_lua::queue::{Calls, Claimant, Outcome, numbers};
use leasehold_lua::{Mode, Share, mutex, semaphore};
use redis::{Value, cmd};

use crate::client::Client;
use crate::fleet::answer;
use crate::job_queue::lock_of;
use crate::server::{InMemory, Redis, reply};
use crate::story::{MUTEX, SEMAPHORE, START_US, keys, terms_above};

const LARGE: u64 = 5_000_000_000;

fn server() -> InMemory {
    let mut server = InMemory::start(&[]);
    server.set_time(START_US);
    server
}

#[test]
fn server_in_memory_is_narrow() {
    let script = "return string.format('%d %.0f %d', 1, 2 ^ 31, 2 ^ 31)";
    let formatted = server().ask(cmd("EVAL").arg(script).arg(0)).unwrap().reply;
    assert_eq!(formatted, Value::BulkString("1 2147483648 -2147483648".into()));
}

#[test]
fn refusals_report_a_hold_of_two_months() {
    let mutex = (&mutex::VERBS, MUTEX, None, Share::Exclusive);
    let permit = (&semaphore::VERBS, SEMAPHORE, Some(1), Share::Weight(1));
    for (verbs, lock, limit, share) in [mutex, permit] {
        let mut server = server();
        let mut acquire = |number, mode| {
            let client = Client { number, owner: number, lease_ms: LARGE, inbox: 0, share };
            let call = verbs.acquire(
                &keys(lock),
                limit,
                client.words().acquisition(),
                mode,
                terms_above(0),
            );
            answer(&server.call(&call).unwrap().reply)
        };
        let bounded = |most| Mode::Wait { max_waiters: Some(most) };
        acquire(1, Mode::Try);
        let mut refusals = vec![acquire(2, Mode::Try), acquire(3, bounded(0))];
        acquire(4, bounded(1));
        refusals.push(acquire(5, bounded(1)));
        assert!(refusals.iter().all(|it| it.contains(&LARGE.to_string())), "{refusals:?}");
    }
}

#[test]
fn queue_counts_a_backlog_of_five_gigabytes() {
    let mut server = server();
    let (calls, lock) = (Calls::new(b"", b"q"), &lock_of("a"));
    let entry =
        |state, head, tail, claim| format!("{state} {head} {tail} {LARGE} 0 {claim} 0 0 0\n");
    for (key, field, value) in [
        ("lh1:queue:{q}", "a", &*entry("ready", 5, 6, 0)),
        ("lh1:queue:{q}", "", &format!("1 {LARGE} 0 0 6")),
        ("lh1:queue:{q}:jobs", "5|a", "1 0 0 0 2 0\nidp"),
        ("lh1:fair:{q}=a", "token", "7"),
    ] {
        server.ask(cmd("HSET").arg((key, field, value))).unwrap();
    }
    let by = Claimant { key: "a", lock, token: 7, dead_bytes: 0 };
    // The new job is as large as the finished one.
    server.call(&calls.push(("call", ""), "a", Some(("id", 1000)), 100 * LARGE, b"p")).unwrap();
    server.call(&calls.claim(by, 5, 1000, false)).unwrap();
    server.call(&calls.finish(by, 5, "id", Outcome::Next)).unwrap();

    let status = reply(&server.call(&calls.status()).unwrap().reply).unwrap();
    assert_eq!(numbers(&status), Ok([1, LARGE]));
    let stored = server.ask(cmd("HGET").arg(("lh1:queue:{q}", "a"))).unwrap().reply;
    assert_eq!(stored, Value::BulkString(entry("claimed", 6, 7, 7).into()));
}
