//! The record of a job, beside a model, and the script that lists many locks, beside those that show one.

use leasehold_lua::inspect::{Inspection, QueueReply};
use leasehold_lua::job::{self, NEVER, Record, Run};
use leasehold_lua::latch::{self, LookReply};
use leasehold_lua::list::{Shown, glance, is_like_mutex, list};
use leasehold_lua::{Acquisition, Call, Keys, LatchKeys, Mode, ObjectName, Reply, Terms, kinds};
use redis::{Value, cmd};

use crate::server::{InMemory, Outcome, Redis, evaluate, reply};
use crate::story::START_US;

const JOB: ObjectName<'_> = ObjectName { prefix: b"", kind: job::KIND, group: None, name: b"a" };

#[test]
fn records_and_listings_keep_the_rules() {
    let mut server = InMemory::start(&[]);
    crate::play(300, |_, steps, _| play(&mut server, steps));
}

#[test]
fn mistakes_in_records_and_listings_are_noticed() {
    for mistake in [
        ("if fields[2] ~= expected then return fields end", ""),
        ("if tonumber(due) > now_ms then due = '0' end", ""),
        ("if tonumber(awaited) > tonumber(due) then", "if true then"),
        ("tonumber(awaited) <= now_ms", "tonumber(awaited) < now_ms"),
        ("if awaited == '0' then return fields end", ""),
        ("...)\n  redis.call('PEXPIRE', record, lasts_ms)", "...)"),
        ("Semaphore.key_count, 4 }", "Semaphore.key_count, 5 }"),
        ("has_queues and redis.call", "false and redis.call"),
        ("shown[5] > 0 and", "shown[5] > 1 and"),
    ] {
        let mut server = InMemory::start(&[mistake]);
        let steps = |seed| std::iter::successors(Some(seed), |it| Some(it + 1000)).take(40);
        let is_noticed = |seed: u64| play(&mut server, &steps(seed).collect::<Vec<_>>()).is_err();
        assert!((0..50).any(is_noticed), "{mistake:?}");
    }
}

pub(crate) fn play(server: &mut impl Redis, steps: &[u64]) -> Outcome {
    server.set_time(START_US);
    server.ask(&cmd("FLUSHALL"))?;
    change_a_record(server, steps)?;
    list_locks(server, steps)
}

fn change_a_record(server: &mut impl Redis, steps: &[u64]) -> Outcome {
    let mut model = Record { now_ms: START_US / 1000, ..Record::default() };
    let mut versions = vec![Vec::new()];
    for (number, step) in steps.iter().enumerate() {
        let mut random = fastrand::Rng::with_seed(*step);
        model.now_ms = model.now_ms + random.u64(0..5) - 1;
        server.set_time(model.now_ms * 1000);
        let tick_ms = model.now_ms + random.u64(0..6) - 3;
        let call = match random.u8(0..5) {
            0 => job::read(JOB),
            1 | 2 => {
                let following_ms = if random.bool() { tick_ms + 2 } else { NEVER };
                model.due_ms = if model.due_ms > model.now_ms { 0 } else { model.due_ms };
                model.next_ms = tick_ms;
                if tick_ms <= model.now_ms {
                    (model.due_ms, model.next_ms) = (model.due_ms.max(tick_ms), following_ms);
                }
                job::look(JOB, tick_ms, following_ms)
            }
            _ => {
                let expected =
                    versions.iter().rev().nth(random.usize(0..2)).cloned().unwrap_or_default();
                let (ends, version) = (random.bool(), number.to_string());
                let outcome = if ends { job::Outcome::TimedOut } else { job::Outcome::Unfinished };
                let ended_ms = if ends { model.now_ms } else { 0 };
                let run =
                    Run { tick_ms, attempts: random.u32(1..9), outcome, began_ms: 7, ended_ms };
                if expected == model.version {
                    (model.version, model.last) = (version.clone().into(), Some(run));
                    versions.push(model.version.clone());
                }
                job::write(JOB, &expected, &version, run, ends)
            }
        };
        // I6: a second copy changes nothing.
        for _ in 0..2 {
            same(&Record::decode(&ask(server, &call)?), &Ok(model.clone()))?;
        }
    }
    Ok(())
}

fn list_locks(server: &mut impl Redis, steps: &[u64]) -> Outcome {
    let names: [&[u8]; 2] = [b"a", b"b"];
    let all: Vec<_> = kinds().map(|verbs| verbs.kind).chain(["latch"]).collect();
    let objects: Vec<_> = names
        .iter()
        .flat_map(|name| all.iter().map(|kind| ObjectName { kind, name, ..JOB }))
        .collect();
    let verbs_of = |object: ObjectName<'_>| kinds().find(|verbs| verbs.kind == object.kind);
    let terms = Terms { wait_ms: 10_000, check_ms: 1000, grant_ms: 2000, fence_ms: 1000, floor: 0 };
    for (number, step) in steps.iter().enumerate().take(30) {
        let object = objects[fastrand::Rng::with_seed(*step).usize(..objects.len())];
        let limit = (object.kind == "semaphore").then_some(2);
        let id = format!("{number}|30000|{}|inbox", if limit.is_some() { "1" } else { "w" });
        let owner = number.to_string();
        let acquisition =
            Acquisition { id: id.as_bytes(), owner: &owner, note: b"note", lease_ms: 30_000 };
        let call = match verbs_of(object) {
            Some(verbs) => verbs.acquire(
                &Keys::new(object),
                limit,
                acquisition,
                Mode::Wait { max_waiters: None },
                terms,
            ),
            None => latch::arm(&LatchKeys::new(object), &owner, 3, 60_000),
        };
        ask(server, &call)?;
    }
    let listed = ask(server, &list(&objects, 128).ok_or("an unknown kind")?)?;
    let listed = Shown::decode_all(&listed, &objects).map_err(|error| error.to_string())?;
    same(&listed.len(), &objects.len())?;
    let (mutexes, expected): (Vec<_>, Vec<_>) = (objects.iter().zip(&listed))
        .filter(|(object, _)| is_like_mutex(object.kind))
        .map(|(object, it)| {
            (*object, matches!(it, Shown::Lock(found, None) if found.used == 1).then(|| it.clone()))
        })
        .unzip();
    same(&Shown::decode_glance(&ask(server, &glance(&mutexes))?), &Ok(expected))?;
    for (object, listed) in objects.into_iter().zip(listed) {
        let alone = match verbs_of(object) {
            Some(verbs) => {
                let holds = Inspection::decode(&ask(
                    server,
                    &verbs.inspect(&Keys::new(object), 128, None),
                )?);
                let queue =
                    QueueReply::decode(&ask(server, &verbs.queue(&Keys::new(object), 128, None))?);
                holds.map(|holds| Shown::Lock(holds, queue.ok().filter(|queue| queue.length > 0)))
            }
            None => LookReply::decode(&ask(server, &latch::look(&LatchKeys::new(object)))?)
                .map(Shown::Latch),
        };
        same(&Ok(listed), &alone)?;
    }
    Ok(())
}

/// Also checks that every key expires (I17).
fn ask(server: &mut impl Redis, call: &Call) -> Result<Reply, String> {
    let mut seen = server.ask(&evaluate(call))?;
    if matches!(&seen.reply, Value::ServerError(error) if error.code() == "NOSCRIPT") {
        server.ask(cmd("SCRIPT").arg("LOAD").arg(call.script.source()))?;
        seen = server.ask(&evaluate(call))?;
    }
    same(&seen.data.values().all(|item| item.expires_ms.is_some()), &true)?;
    reply(&seen.reply)
}

pub(crate) fn same<T: PartialEq + std::fmt::Debug>(found: &T, expected: &T) -> Outcome {
    if found == expected { Ok(()) } else { Err(format!("{found:?}, not {expected:?}")) }
}
