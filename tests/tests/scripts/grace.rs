//! The scripts of the grace. The suite `simulated` tests them together with the client.

use leasehold_lua::grace::{self, Claim, Greeted, Greeting, Wish};
use leasehold_lua::multi::Element;
use leasehold_lua::{Acquisition, Call, Keys, ObjectName, Reply, mutex, rwlock, semaphore};
use redis::cmd;

use crate::server::{InMemory, Redis, evaluate, reply};
use crate::story::{START_US, terms_above};

const KEY: &[u8] = b"lh1:grace:{0}";
const START_MS: u64 = START_US / 1000;

fn run(server: &mut impl Redis, call: &Call) -> Result<Reply, String> {
    server.ask(cmd("SCRIPT").arg("LOAD").arg(call.script.source())).expect("a reply");
    reply(&server.ask(&evaluate(call)).expect("a reply").reply)
}

/// Each server is another incarnation, so two can agree only on the refusal of a greeting.
pub(crate) fn play(server: &mut impl Redis) {
    server.set_time(START_US);
    server.ask(&cmd("FLUSHALL")).expect("a reply");
    server.ask(cmd("SET").arg(KEY).arg("foreign")).expect("a reply");
    run(server, &Greeting::default().call(KEY)).expect_err("the marker is no hash");
    for (verbs, share, limit) in
        [(&mutex::VERBS, "w", None), (&rwlock::VERBS, "w", None), (&semaphore::VERBS, "1", Some(1))]
    {
        let keys = Keys::new(ObjectName { prefix: b"", kind: verbs.kind, group: None, name: b"a" });
        let mut is_put_back = |token: u64, ends_ms| {
            let (id, owner) = (format!("{token}|30000|{share}|inbox"), token.to_string());
            let acquisition =
                Acquisition { id: id.as_bytes(), owner: &owner, note: b"", lease_ms: 9000 };
            let element = Element { verbs, keys: &keys, acquisition, limit };
            let claim = Claim { element, token, weight: 1, since_ms: token, is_adopted: false };
            let answer = run(server, &grace::reclaim([claim], ends_ms, terms_above(0)));
            grace::read_reclaimed(&answer.expect("no error")).expect("a result").0 > 0
        };
        assert!(!is_put_back(2, 0) && !is_put_back(2, START_MS), "the grace has ended");
        assert!(is_put_back(2, START_MS + 1) && !is_put_back(2, START_MS + 1), "only once");
        assert!(is_put_back(3, START_MS + 1), "an earlier holder is not in the way");
        // Nothing shows which permits have ended.
        assert_eq!(is_put_back(1, START_MS + 1), limit.is_some(), "a later holder is");
    }
}

#[test]
fn reclaim_yields_only_to_later_holders() {
    play(&mut InMemory::start(&[]));
}

#[test]
fn grace_grows_to_nine_seconds_and_never_begins_again() {
    play_growth(&mut InMemory::start(&[]));
}

pub(crate) fn play_growth(server: &mut impl Redis) {
    server.ask(&cmd("FLUSHALL")).expect("a reply");
    let mut greeting = Greeting { anchor: 1, wish: Wish::More, ..Greeting::default() };
    for (after_ms, left_ms) in [(0, 3000), (2500, 1000)]
        .into_iter()
        .chain((4..=9).map(|step| (step * 850, 1000)))
        .chain([(8500, 500), (9000, 0), (8000, 0)])
    {
        server.set_time(START_US + after_ms * 1000);
        let answer = run(server, &greeting.call(KEY)).expect("no error");
        let greeted = Greeted::decode(&answer).expect("a reply").expect("INFO is allowed");
        assert_eq!(greeted.left_ms, left_ms, "after {after_ms} ms");
        (greeting.seen, greeting.seen_epoch) = (greeted.id, greeted.epoch);
    }
}
