//! The fast paths of a semaphore that a fleet shares: refusals, joins under another limit, and a lowest limit. Two servers get
//! the same calls, and one lacks those paths. From time to time, both are replicas, are full, or forbid `PUBSUB`.

use fastrand::Rng;
use leasehold_lua::group::Group;
use leasehold_lua::reply::AcquireReply;
use leasehold_lua::{Call, Mode, Share, semaphore};
use redis::{Value, cmd};

use crate::client::{Client, INBOXES};
use crate::mistakes::share_of;
use crate::server::{Condition, InMemory, Outcome, Redis, reply};
use crate::story::{SEMAPHORE, START_US, keys, same, terms_above};

/// With this, one of the three processes is unlisted.
const SMALL_LIST: (&str, &str) = ("MOST_PROCESSES = 32", "MOST_PROCESSES = 2");

const WITHOUT_FAST_PATHS: &[(&str, &str)] = &[
    SMALL_LIST,
    ("local may_refuse = ", "local may_refuse = false and "),
    ("if not stored_limit or", "if true or"),
    ("local is_surely_present = ", "local is_surely_present = false and "),
    // `groups` covers joins under the same limit. On a full server, their refusal is `Saturated`, unlike the general path's.
    ("if left_ms <= 0 then return end", "if left_ms <= 0 or in_force ~= limit then return end"),
];

const MISTAKES: &[(&str, &str)] = &[
    // semaphore/acquire.lua
    ("if scores[1] or scores[2] then", "if scores[2] then"),
    ("if scores[1] or scores[2] then", "if scores[1] then"),
    ("if busy_ms <= 0 then return nil end", ""),
    ("    redis.call('ZREM', queue, '')\n", ""),
    (" and weight + 0 <= in_force", ""),
    ("mode == 'try' and BUSY_TEXT or QUEUE_FULL_TEXT", "BUSY_TEXT"),
    ("with_limit(refusal, in_force)", "refusal"),
    ("with_limit(now_text, in_force)", "now_text"),
    (" and is_counted(holds, notes, limit, id)", ""),
    // lib/counted.lua
    ("until_review_ms <= 0 or ", ""),
    (" or until_review_ms > REVIEW_MS", ""),
    ("~= stored_limit + 0 then", "< 0 then"),
    ("fields[at - 1] == own_number and ", ""),
    ("if is_current then return", "if true then return"),
    ("if is_listed then return false end", ""),
    (" and fields[at + 1] + 0 > stale_ms", ""),
    ("if fields[at] + 0 > number then return false end", ""),
    ("if seen + 0 <= stale_ms then return false end", ""),
    ("return #fields >= 4 * MOST_PROCESSES", "return true"),
    // lib/join.lua
    ("if lock.reply_end ~= now_text then return end", ""),
    // lib/sample.lua
    (" and counts[2 * i] ~= 0", ""),
    ("is_subscribed and deadline + 0 > now_ms", "is_subscribed"),
];

#[test]
fn fast_paths_match_the_general_path_in_any_condition() {
    for (text, _) in WITHOUT_FAST_PATHS {
        assert!(leasehold_lua::scripts().iter().any(|it| it.source().contains(text)), "{text}");
    }
    let mut twins = [&[SMALL_LIST], WITHOUT_FAST_PATHS].map(InMemory::start);
    crate::play(3_000, |seed, steps, _| play(&mut twins, seed, steps));
}

#[test]
fn mistakes_in_the_fast_paths_are_noticed() {
    let is_missed = |mistake: &(&str, &str)| {
        let mut twins = [&[SMALL_LIST, *mistake], WITHOUT_FAST_PATHS].map(InMemory::start);
        let steps = |run: u64| Vec::from_iter(run * 100..(run + 1) * 100);
        let Some(run) = (0..1000).find(|run| play(&mut twins, *run, &steps(*run)).is_err()) else {
            return true;
        };
        twins[0] = InMemory::start(&[SMALL_LIST]);
        assert_eq!(play(&mut twins, run, &steps(run)), Ok(()), "without the mistake");
        false
    };
    assert_eq!(Vec::from_iter(share_of(MISTAKES).filter(is_missed)), []);
}

fn play(twins: &mut [InMemory; 2], seed: u64, steps: &[u64]) -> Outcome {
    let mut now_us = START_US;
    let mut clients = Vec::new();
    for server in &mut *twins {
        server.ask(&cmd("FLUSHALL"))?;
        INBOXES.iter().for_each(|inbox| server.listen(inbox, true));
    }
    for step in steps {
        let random = &mut Rng::with_seed(*step);
        now_us = now_us
            .saturating_add_signed(1000 * [0, 1, 1, 1, 100, 700, 3_000, -200][random.usize(..8)]);
        let call = draw_call(random, seed, &mut clients);
        let conditions = [Condition::Replica, Condition::Full, Condition::Without("PUBSUB")];
        let condition = conditions.get(random.usize(..12)).copied();
        let (event, inbox, is_on) = (random.u8(..40), INBOXES[random.usize(..3)], random.bool());
        let holds = &*keys(SEMAPHORE).holds;
        let mut results = Vec::new();
        for server in &mut *twins {
            server.set_time_and_expire(now_us);
            // Other code can store a limit without its notes, or prolong the key.
            match event {
                0..4 => server.listen(inbox, is_on),
                4 => drop(server.ask(cmd("ZADD").arg((holds, "XX", 2, "#l")))?),
                5 => drop(server.ask(cmd("PEXPIRE").arg((holds, 30 * 86_400_000_u64)))?),
                _ => {}
            }
            let seen = server.call_while(condition, &call)?;
            results.push((answer(&seen.reply), seen.messages, seen.data));
        }
        same(&results[0], &results[1]).map_err(|problem| format!("{condition:?}: {problem}"))?;
    }
    Ok(())
}

/// The `seed` decides whether the fleet waits, and whether it seeks the lowest limit. No queue outgrows a sample.
fn draw_call(random: &mut Rng, seed: u64, clients: &mut Vec<Client>) -> Call {
    let (keys, terms) = (keys(SEMAPHORE), terms_above(0));
    let lowest = if random.bool() { &semaphore::LOWEST } else { &semaphore::COUNTED };
    let verbs = if seed.is_multiple_of(3) { &semaphore::VERBS } else { lowest };
    let number = random.u32(100..1_000_000_000);
    let share = Share::Weight([1, 1, 1, 2, 2, 4][random.usize(..6)]);
    let lease_ms = [1_000, 30_000][random.usize(..2)];
    let new = Client { number, owner: number, lease_ms, inbox: random.usize(..3), share };
    let earlier = clients.iter().rev().nth(random.usize(..4)).copied().unwrap_or(new);
    let client = match random.u8(..30) {
        0 => return semaphore::set_limit(&keys, random.u32(1..4), terms),
        1 => return semaphore::pause(&keys, &number.to_string(), 500, terms),
        2..8 => return verbs.release(&keys, &earlier.id(), false, 5_000 * random.u64(..2), terms),
        8..14 => earlier,
        _ => new,
    };
    clients.push(client);
    let mode = match random.u8(..if seed.is_multiple_of(2) { 2 } else { 6 }) {
        0 => Mode::Try,
        1 => Mode::Wait { max_waiters: Some(0) },
        _ => Mode::Wait { max_waiters: Some(3) },
    };
    let limit = Some(if random.u8(..6) == 0 { 3 } else { 2 });
    let acquire = |it: Client| verbs.acquire(&keys, limit, it.words().acquisition(), mode, terms);
    let first = acquire(client);
    let second = acquire(Client { number: number + 1, owner: number + 1, ..client });
    let mut group = Group::new(&first, ());
    if random.u8(..8) == 0 {
        group.add(&second, ());
    }
    group.call()
}

/// A fast path replies with a text where the general path has an array, and its errors name other lines.
pub(crate) fn answer(value: &Value) -> String {
    let printed = format!("{value:?}");
    if let Some(refusal) = ["OOM", "read only"].into_iter().find(|it| printed.contains(it)) {
        return refusal.into();
    }
    if let Value::Array(each) = value
        && !matches!(each.first(), Some(Value::Int(_)))
    {
        let mut answers = Vec::from_iter(each.iter().map(answer));
        answers.dedup(); // A group sends equal texts only once.
        return answers.join(", ");
    }
    let decode = |it| AcquireReply::decode(&it).ok();
    reply(value).ok().and_then(decode).map_or(printed, |it| format!("{it:?}"))
}
