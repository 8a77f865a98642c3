//! The fast path of a multi-lock whose members are free mutexes. Two servers get the same calls, and one lacks that path.
//! From time to time, both are replicas, are full, or forbid a command.

use fastrand::Rng;
use leasehold_lua::multi::{self, Element};
use leasehold_lua::{Call, Keys, Mode, ObjectName, Share, Terms, Verbs, fair, mutex, rwlock};
use redis::{Value, cmd};

use crate::client::{Client, INBOXES};
use crate::mistakes::share_of;
use crate::server::{Condition, InMemory, Outcome, Redis};
use crate::story::{START_US, same, terms_above};

const WITHOUT_FAST_PATH: (&str, &str) = ("= are_free_mutexes() and", "= false and");

const MISTAKES: &[(&str, &str)] = &[
    ("= holds, queue, count + 2", "= queue, queue, count + 2"),
    ("= holds, queue, count + 2", "= holds, holds, count + 2"),
    ("if redis.call('ZSCORE', gone, id) then return nil end", ""),
    ("kind ~= 'mutex' and kind ~= 'fair'", "false"),
    ("member.id, floor, fence_ms)", "member.id, 0, fence_ms)"),
    ("'token', member.minted)", "'token', now_text)"),
    ("redis.call('PEXPIREAT', member.holds, ends)", ""),
];

const LOCKS: [&Verbs; 6] =
    [&mutex::VERBS, &mutex::VERBS, &mutex::VERBS, &fair::VERBS, &fair::VERBS, &rwlock::VERBS];

#[test]
fn fast_path_matches_the_general_path_in_any_condition() {
    assert!(multi::SCRIPTS[0].source().contains(WITHOUT_FAST_PATH.0));
    let mut twins = [InMemory::start(&[]), InMemory::start(&[WITHOUT_FAST_PATH])];
    crate::play(3_000, |_, steps, _| play(&mut twins, steps));
}

#[test]
fn mistakes_in_the_fast_path_are_noticed() {
    let is_missed = |mistake: &(&str, &str)| {
        let mut twins = [InMemory::start(&[*mistake]), InMemory::start(&[WITHOUT_FAST_PATH])];
        let mut runs = (0..300).map(|run| Vec::from_iter(run * 100..(run + 1) * 100));
        let Some(steps) = runs.find(|steps| play(&mut twins, steps).is_err()) else { return true };
        twins[0] = InMemory::start(&[]);
        assert_eq!(play(&mut twins, &steps), Ok(()), "without the mistake");
        false
    };
    assert_eq!(Vec::from_iter(share_of(MISTAKES).filter(is_missed)), []);
}

fn keys(lock: usize) -> Keys {
    let name = lock.to_string();
    Keys::new(ObjectName {
        prefix: b"",
        kind: LOCKS[lock].kind,
        group: None,
        name: name.as_bytes(),
    })
}

fn play(twins: &mut [InMemory; 2], steps: &[u64]) -> Outcome {
    use Condition::{Full, Replica, Without};
    let mut now_us = START_US;
    for server in &mut *twins {
        server.ask(&cmd("FLUSHALL"))?;
        server.listen(INBOXES[0], true);
    }
    for step in steps {
        let random = &mut Rng::with_seed(*step);
        now_us = now_us
            .saturating_add_signed(1000 * [0, 1, 700, 3_000, 40_000, -200][random.usize(..6)]);
        let call = draw_call(random, now_us);
        let conditions = [Replica, Full, Without("SET"), Without("HSET"), Without("PEXPIREAT")];
        let condition = conditions.get(random.usize(..20)).copied();
        let lock = keys(random.usize(..LOCKS.len()));
        let foreign =
            [&lock.holds, &lock.queue, &lock.gone, &lock.token].get(random.usize(..80)).copied();
        let mut results = Vec::new();
        for server in &mut *twins {
            server.set_time_and_expire(now_us);
            if let Some(key) = foreign {
                server.ask(cmd("SET").arg((&**key, "foreign")))?;
            }
            let seen = server.call_while(condition, &call)?;
            results.push((answer(&seen.reply), seen.messages, seen.data));
            if let Some(key) = foreign {
                server.ask(cmd("DEL").arg(&**key))?;
            }
        }
        same(&results[0], &results[1]).map_err(|problem| format!("{condition:?}: {problem}"))?;
    }
    Ok(())
}

/// There are few ids and owners, so calls are repeated, re-enter, and arrive after their cancellation.
fn draw_call(random: &mut Rng, now_us: u64) -> Call {
    let floor = [0, 0, now_us + 5_000][random.usize(..3)];
    let terms = Terms { fence_ms: 3_600_000 * random.u64(..2), ..terms_above(floor) };
    let caller = random.u32(..6);
    let words = |lock: usize| {
        let number = 10 * caller + u32::try_from(lock).expect("few locks");
        let lease_ms = 500 + 300 * lock as u64;
        Client { number, owner: caller / 2, lease_ms, inbox: 0, share: Share::Exclusive }.words()
    };
    let lock = random.usize(..LOCKS.len());
    let (verbs, own, mode) = (LOCKS[lock], words(lock), Mode::Wait { max_waiters: None });
    match random.u8(..5) {
        0 => verbs.acquire(&keys(lock), None, own.acquisition(), mode, terms),
        1 => verbs.release(&keys(lock), &own.id, random.bool(), 2_000 * random.u64(..2), terms),
        _ => {
            let count = random.usize(1..=4);
            let chosen = random.choose_multiple(0..LOCKS.len(), count);
            let members =
                Vec::from_iter(chosen.into_iter().map(|it| (LOCKS[it], keys(it), words(it))));
            let elements = members.iter().map(|(verbs, keys, words)| Element {
                verbs,
                keys,
                acquisition: words.acquisition(),
                limit: None,
            });
            multi::acquire(&Vec::from_iter(elements), terms)
        }
    }
}

/// The errors of the two paths name different scripts and lines.
fn answer(value: &Value) -> String {
    let printed = format!("{value:?}");
    let causes = ["OOM", "read only", "WRONGTYPE", "permission", "can't run"];
    causes.into_iter().find(|it| printed.contains(it)).map_or(printed, str::to_owned)
}
