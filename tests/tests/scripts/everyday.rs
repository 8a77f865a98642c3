//! The fast paths of two everyday calls: a mutex's refused try, and the end of a queue's last job. Two servers get the same
//! data and call, and one lacks those paths. Each case also runs on replicas and on full servers.

use leasehold_lua::queue::{Calls, Claimant, Outcome as JobOutcome};
use leasehold_lua::{Call, Keys, Mode, ObjectName, Share, Terms, mutex};
use redis::{Cmd, Value, cmd};

use crate::client::Client;
use crate::fleet::answer;
use crate::server::{Condition, InMemory, Outcome, Redis, Seen};
use crate::story::{MUTEX, START_US, keys, same, terms_above};

const WITHOUT_FAST_PATHS: &[(&str, &str)] = &[
    ("if is_held_by_another(", "if false and is_held_by_another("),
    ("local quick = ", "local quick = false and "),
];

const TELLING_FAST_PATHS: &[(&str, &str)] = &[
    ("return BUSY_TEXT .. text(held_ms) .. ' 0 ' .. now_text", "return 'fast'"),
    ("if quick then return quick end", "if quick then return 'fast' end"),
];

const MISTAKES: &[(&str, &str)] = &[
    // mutex/acquire.lua
    ("mode == 'try' and calls == 1", "calls == 1"),
    (" and existing == 2 then", " then"),
    ("if field == id then return false end", ""),
    ("type(holder) ~= 'string' or ", ""),
    (" or holder == owner then", " then"),
    (" and field ~= 'cooling'", ""),
    ("is_live = deadline and deadline + 0 >", "is_live = deadline and deadline + 0 >="),
    ("if held_ms > 0 and ", "if "),
    (" and is_writable", ""),
    ("is_writable = redis.pcall", "is_writable = redis.call"),
    // queue/finish.lua
    ("leaves_nothing = jobs == '1' and", "leaves_nothing ="),
    (" and string.find(totals_rest, NO_DEAD_LETTERS)", ""),
    ("if leaves_nothing then", "if false then"),
    (" or EMPTY_TOTALS, TOTALS_START", ", TOTALS_START"),
    ("if jobs == '0' or ", "if "),
    (" or all_bytes < bytes", ""),
];

struct Case {
    name: &'static str,
    is_fast: bool,
    setup: Vec<Cmd>,
    call: Call,
}

impl Case {
    fn run(&self, server: &mut InMemory, condition: Option<Condition>) -> Result<Seen, String> {
        server.set_time(START_US);
        server.ask(&cmd("FLUSHALL"))?;
        for command in &self.setup {
            server.ask(command)?;
        }
        server.call_while(condition, &self.call)
    }
}

#[test]
fn everyday_calls_match_the_general_path_in_any_condition() {
    compare(&[]).unwrap_or_else(|problem| panic!("{problem}"));
}

#[test]
fn everyday_calls_take_the_fast_path() {
    let mut server = InMemory::start(TELLING_FAST_PATHS);
    for case in tries().into_iter().chain(finishes()) {
        let reply = case.run(&mut server, None).unwrap().reply;
        assert_eq!(reply == Value::BulkString("fast".into()), case.is_fast, "{}", case.name);
    }
}

#[test]
fn mistakes_in_everyday_calls_are_noticed() {
    for mistake in MISTAKES {
        assert!(compare(&[*mistake]).is_err(), "{mistake:?}");
    }
}

fn compare(mistakes: &[(&str, &str)]) -> Outcome {
    let [mut fast, mut general] = [mistakes, WITHOUT_FAST_PATHS].map(InMemory::start);
    let usual = [None, Some(Condition::Replica), Some(Condition::Full)];
    // The general path of a try needs neither of these permissions.
    let restricted = ["HGET", "ZREM"].map(|it| Some(Condition::Without(it)));
    let tries = tries().into_iter().map(|it| (it, [&usual[..], &restricted].concat()));
    let finishes = finishes().into_iter().map(|it| (it, usual.to_vec()));
    for (case, conditions) in tries.chain(finishes) {
        for condition in conditions {
            let run = |server| {
                case.run(server, condition).map(|it| (answer(&it.reply), it.messages, it.data))
            };
            same(&run(&mut fast)?, &run(&mut general)?)
                .map_err(|problem| format!("{}, {condition:?}: {problem}", case.name))?;
        }
    }
    Ok(())
}

/// Each case changes something in a mutex that another owner holds for a second.
fn tries() -> Vec<Case> {
    let (keys, now_ms) = (keys(MUTEX), START_US / 1000);
    let [caller, holder, waiter] = [1, 2, 3].map(|number| Client {
        number,
        owner: number,
        lease_ms: 1000,
        inbox: 0,
        share: Share::Exclusive,
    });
    let holds = &*keys.holds;
    let set = |field: &[u8], value: &[u8]| cmd("HSET").arg((holds, field, value)).take();
    let entry = |it: Client, ms: u64| set(&it.id(), format!("{}|1|note", now_ms + ms).as_bytes());
    let add = |key: &[u8], it: Client| cmd("ZADD").arg((key, now_ms + 1000, it.id())).take();
    let held = [
        set(b"owner", holder.owner_name().as_bytes()),
        set(b"token", b"7"),
        entry(holder, 1000),
        cmd("PEXPIRE").arg((holds, 1000)).take(),
    ];
    let delete = || cmd("DEL").arg(holds).take();
    let changes = [
        ("held", true, vec![]),
        ("held twice", true, vec![entry(waiter, 500)]),
        ("the first of two entries expired", true, vec![entry(holder, 0), entry(waiter, 1000)]),
        ("the second expired", true, vec![entry(waiter, 0)]),
        ("cooling down", true, vec![set(b"cooling", &holder.id())]),
        ("expired before its key", false, vec![entry(holder, 0)]),
        ("cooled down", false, vec![entry(holder, 0), set(b"cooling", b"99999999999999999|1|w|")]),
        ("no expiry", false, vec![cmd("PERSIST").arg(holds).take()]),
        ("the caller's owner", false, vec![set(b"owner", caller.owner_name().as_bytes())]),
        ("the caller's entry", false, vec![entry(caller, 1000)]),
        ("cancelled", false, vec![add(&keys.gone, caller)]),
        ("a dead waiter", false, vec![add(&keys.queue, waiter)]),
        (
            "two other keys",
            false,
            vec![delete(), add(&keys.queue, waiter), add(&keys.gone, holder)],
        ),
        ("a wrong type", false, vec![cmd("SET").arg((holds, "text")).take()]),
    ];
    let stored = terms_above(0);
    let calls = [
        (Mode::Try, stored),
        (Mode::Try, Terms { fence_ms: 0, ..stored }),
        (Mode::Wait { max_waiters: None }, stored),
    ];
    let mut cases = Vec::new();
    for (name, is_fast, change) in changes {
        cases.extend(calls.map(|(mode, terms)| Case {
            name,
            is_fast: is_fast && matches!(mode, Mode::Try),
            setup: [&held[..], &change].concat(),
            call: mutex::VERBS.acquire(&keys, None, caller.words().acquisition(), mode, terms),
        }));
    }
    cases
}

/// Each case has a number of jobs in the key, of 132 bytes each, and the queue's totals.
fn finishes() -> Vec<Case> {
    let queues = [
        ("the last job", true, 1, Some("1 132 0 0 6")),
        ("beside a dead letter", true, 1, Some("1 132 1 140 6")),
        ("beside ten dead letters", true, 1, Some("1 132 10 1400 6")),
        ("beside another key", true, 1, Some("2 264 0 0 6")),
        ("a later version's words", true, 1, Some("1 132 1 140 6 new")),
        ("before another job", true, 2, Some("2 264 0 0 7")),
        ("too few jobs in the totals", true, 2, Some("1 264 0 0 7")),
        ("no jobs in the totals", false, 1, Some("0 132 0 0 6")),
        ("too few bytes in the totals", false, 2, Some("1 131 0 0 7")),
        ("no totals", false, 1, None),
    ];
    let lock = &Keys::new(ObjectName { prefix: b"", kind: "fair", group: Some(b"q"), name: b"a" });
    let mut cases = Vec::new();
    for (name, is_fast, jobs, totals) in queues {
        let set = |key: &str, field: &str, value: &str| cmd("HSET").arg((key, field, value)).take();
        let entry = format!("claimed 5 {} {} 0 7 0 0 0\n", 5 + jobs, 132 * jobs);
        let mut setup = vec![
            set("lh1:fair:{q}=a", "token", "7"),
            set("lh1:queue:{q}", "a", &entry),
            cmd("ZADD").arg(("lh1:queue:{q}:due", START_US + 1, "a")).take(),
            cmd("ZADD").arg(("lh1:queue:{q}:oldest", 1, "a")).take(),
        ];
        setup.extend(totals.map(|it| set("lh1:queue:{q}", "", it)));
        for number in 5..5 + jobs {
            setup.push(set("lh1:queue:{q}:jobs", &format!("{number}|a"), "1 0 0 0 2 0\nidp"));
        }
        for (outcome, goes_on) in [(JobOutcome::Next, true), (JobOutcome::Done, false)] {
            let claimant = Claimant { key: "a", lock, token: 7, dead_bytes: 0 };
            cases.push(Case {
                name,
                is_fast: is_fast && (goes_on || jobs == 1),
                setup: setup.clone(),
                call: Calls::new(b"", b"q").finish(claimant, 5, "id", outcome),
            });
        }
    }
    cases
}
