//! Fencing tokens with a `fence_memory` of zero, beside sessions that have another one (I5).

use fastrand::Rng;
use leasehold_lua::group::Group;
use leasehold_lua::reply::AcquireReply;
use leasehold_lua::{Keys, Mode, ObjectName, Share, Terms, mutex, rwlock};
use redis::cmd;

use crate::client::Client;
use crate::server::{InMemory, Outcome, Redis, reply, reply_of};
use crate::story::{START_US, same, terms_above};

/// The clock may stand still between two grants, and sessions know nothing of each other's tokens.
#[test]
fn tokens_grow_without_a_memory() {
    let mut server = InMemory::start(&[]);
    crate::play(2_000, |seed, steps, _| play(&mut server, seed, steps));
}

pub(crate) fn play(server: &mut InMemory, seed: u64, steps: &[u64]) -> Outcome {
    let (verbs, shares) = match seed % 3 {
        0 => (&rwlock::VERBS, [Share::Exclusive, Share::Read, Share::Read]),
        _ => (&mutex::VERBS, [Share::Exclusive, Share::Exclusive, Share::Passing]),
    };
    let keys = [b"a", b"b"]
        .map(|name| Keys::new(ObjectName { prefix: b"", kind: verbs.kind, group: None, name }));
    let (mut now_us, mut last, mut kept_until_us) = (START_US, [0; 2], 0);
    server.ask(&cmd("FLUSHALL"))?;
    for (number, step) in (100..).zip(steps) {
        let mut random = Rng::with_seed(*step);
        now_us += [0, 0, 1, 63, 64, 65, 500, 11_000, 30_000][random.usize(0..9)];
        server.set_time(now_us);
        let fence_ms = if random.u8(0..8) == 0 { 20 } else { 0 };
        let floor = if random.u8(0..30) == 0 { now_us + 25_000 } else { 0 };
        let terms = Terms { fence_ms, ..terms_above(floor) };
        // A token that is ahead of the clock needs its key for longer than 20 ms.
        let terms = if floor > 0 || last.iter().any(|it| *it > now_us) {
            Terms { fence_ms: 0, ..terms }
        } else {
            terms
        };
        let share = shares[random.usize(0..3)];
        let client =
            Client { number, owner: number, lease_ms: 30_000, inbox: random.usize(0..3), share };
        let locks = [&[0][..], &[1], &[0, 1]][random.usize(0..3)];
        let calls = keys
            .each_ref()
            .map(|keys| verbs.acquire(keys, None, client.words().acquisition(), Mode::Try, terms));
        let mut group = Group::new(&calls[locks[0]], ());
        locks[1..].iter().for_each(|lock| group.add(&calls[*lock], ()));
        let found = server.call(&group.call())?.reply;
        now_us += [0, 0, 1, 30][random.usize(0..4)];
        server.set_time(now_us);
        for (place, lock) in locks.iter().enumerate() {
            let own = reply_of(&found, place, locks.len())?;
            let Ok((AcquireReply::Taken { token, .. }, _)) = AcquireReply::decode(&reply(own)?)
            else {
                return Err(format!("a free lock is not acquired: {own:?}"));
            };
            check(share, token, &mut last[*lock], floor)?;
            kept_until_us = kept_until_us.max(token.max(now_us) + 21_000);
            server.call(&verbs.release(&keys[*lock], &client.id(), false, 0, terms))?;
        }
    }
    server.set_time(kept_until_us.max(now_us));
    same(&server.ask(&cmd("PING"))?.data.len(), &0)
}

/// `last` is the token of the last writer.
fn check(share: Share, token: u64, last: &mut u64, floor: u64) -> Outcome {
    let is_right = match share {
        Share::Read => token == *last || token == 0,
        Share::Passing => token - 63 > floor.max(*last),
        Share::Exclusive | Share::Weight(_) => token > floor.max(*last),
    };
    if !is_right {
        return Err(format!("{share:?} gets {token} after {last}, with the floor {floor}"));
    }
    *last = token.max(*last);
    Ok(())
}
