//! The cost of a script does not grow with the number of holders and waiters, and expired entries are removed in small
//! steps (I18).
//!
//! The tests count the commands that a script runs, and the values that go into them and come out. Neither depends
//! on the speed of the machine.

use std::time::Duration;

use leasehold_lua::inspect::Waiting;
use leasehold_lua::latch::{self, Counter};
use leasehold_lua::wire::acquisition_id;
use leasehold_lua::{
    Acquisition, Call, Keys, LatchKeys, Mode, ObjectName, Share, Terms, Verbs, Words, fair, multi,
    mutex, rwlock, semaphore,
};
use leasehold_tests::Server;
use redis::{Cmd, Connection, Value, cmd};

/// The size of a small crowd. It is larger than the number of waiters that a script grants the lock at once.
const FEW: u32 = 200;
/// The size of a large crowd.
const MANY: u32 = 10_000;

const TERMS: Terms =
    Terms { wait_ms: 900_000, check_ms: 1_000, grant_ms: 60_000, fence_ms: 60_000, floor: 0 };

/// Many clients that use the same lock in the same way. The first one holds it. The others also hold it or wait,
/// depending on the kind of lock.
#[derive(Clone, Copy)]
struct Crowd {
    name: &'static str,
    verbs: &'static Verbs,
    share: Share,
    limit: u32,
    lease_ms: u64,
}

const CROWDS: [Crowd; 6] = [
    crowd("waiting for a fair lock", &fair::VERBS, Share::Exclusive, 0),
    crowd("waiting to write", &rwlock::VERBS, Share::Exclusive, 0),
    crowd("reading", &rwlock::VERBS, Share::Read, 0),
    crowd("waiting for a permit", &semaphore::VERBS, Share::Weight(2), 2),
    crowd("holding permits", &semaphore::VERBS, Share::Weight(2), 100_000),
    crowd("waiting under the lowest limit", &semaphore::LOWEST, Share::Weight(2), 2),
];

const fn crowd(name: &'static str, verbs: &'static Verbs, share: Share, limit: u32) -> Crowd {
    Crowd { name, verbs, share, limit, lease_ms: 900_000 }
}

fn object(kind: &str) -> ObjectName<'_> {
    ObjectName { prefix: b"", kind, group: None, name: b"n" }
}

impl Crowd {
    fn keys(&self) -> Keys {
        Keys::new(object(self.verbs.kind))
    }

    fn limit(&self) -> Option<u32> {
        (self.limit > 0).then_some(self.limit)
    }

    fn id(&self, member: u32) -> Vec<u8> {
        acquisition_id(&member.to_string(), self.lease_ms, self.share, b"inbox")
    }

    fn acquire(&self, member: u32, mode: Mode) -> Call {
        let (id, owner) = (self.id(member), member.to_string());
        self.verbs.acquire(&self.keys(), self.limit(), self.acquisition(&id, &owner), mode, TERMS)
    }

    fn acquisition<'a>(&self, id: &'a [u8], owner: &'a str) -> Acquisition<'a> {
        Acquisition { id, owner, note: b"0|note", lease_ms: self.lease_ms }
    }

    fn check(&self, members: std::ops::Range<u32>) -> Call {
        let ids: Vec<_> = members.map(|member| (self.id(member), member.to_string())).collect();
        let waiting = ids.iter().map(|(id, owner)| (self.acquisition(id, owner), 1));
        self.verbs.check(&self.keys(), self.limit(), waiting, TERMS)
    }

    fn release(&self, member: u32) -> Call {
        self.verbs.release(&self.keys(), &self.id(member), false, 0, TERMS)
    }

    /// Every script call, for members in the middle of the queue and at its beginning.
    fn calls(&self, count: u32) -> Vec<(&'static str, Call)> {
        let (keys, middle, new) = (self.keys(), count / 2, count + 1);
        let wait = |max_waiters| Mode::Wait { max_waiters };
        let last = Waiting { id: self.id(middle), ticket: 1, deadline_ms: 0, note: vec![] };
        let mut calls = vec![
            ("try", self.acquire(new, Mode::Try)),
            ("join a full queue", self.acquire(new + 1, wait(Some(5)))),
            ("acquire", self.acquire(new + 2, wait(None))),
            ("acquire again", self.acquire(new + 2, wait(None))),
            ("check one", self.check(middle..middle + 1)),
            ("check many", self.check(middle..middle + 32)),
            ("renew", self.verbs.renew(&keys, &self.id(0), 950_000)),
            ("list the queue", self.verbs.queue(&keys, 10, None)),
            ("list a later page", self.verbs.queue(&keys, 10, Some(&last))),
            ("release one in the middle", self.release(middle + 40)),
        ];
        let heir = self.id(new + 3);
        let adopts = self.acquisition(&heir, "0");
        let forced = self.id(middle + 41);
        calls.extend([
            ("inspect", self.verbs.inspect(&keys, 10, None)),
            ("force", self.verbs.force_release(&keys, "caller", &[&forced], TERMS)),
        ]);
        calls.extend(match self.verbs.kind {
            "fair" => vec![
                ("cancel a waiter", fair::cancel(&keys, "caller", &[&self.id(1)], TERMS)),
                ("adopt", mutex::adopt(&keys, adopts)),
            ],
            "rwlock" => vec![("adopt", rwlock::adopt(&keys, adopts, TERMS))],
            _ => vec![
                ("adopt", semaphore::adopt(&keys, adopts)),
                ("pause", semaphore::pause(&keys, "pause", 60_000, TERMS)),
                ("resume", semaphore::pause(&keys, "resume", 0, TERMS)),
                ("reset the limit", semaphore::reset_limit(&keys, self.limit, TERMS)),
                ("set the limit", semaphore::set_limit(&keys, self.limit, TERMS)),
            ],
        });
        calls.push(("release the first", self.release(new + 3)));
        calls
    }
}

/// Every script call of a latch with this many waiters.
fn calls_of_a_latch(count: u32, generation: u64) -> Vec<(&'static str, Call)> {
    let keys = LatchKeys::new(object("latch"));
    vec![
        ("look", latch::look(&keys)),
        ("arm", latch::arm(&keys, "other", 1, 900_000)),
        ("count down", latch::count_down(&keys, generation, Counter::Call("new"))),
        ("count down again", latch::count_down(&keys, generation, Counter::Call("new"))),
        ("wait", latch::wait(&keys, "new", b"inbox", 900_000, 1_000)),
        ("leave", latch::leave(&keys, &(count / 2).to_string(), b"inbox")),
        ("reset", latch::reset(&keys, generation)),
    ]
}

/// `EVAL` with the text of the script, or `EVALSHA` with its digest.
fn command(verb: &str, script: &str, call: &Call) -> Cmd {
    let mut command = cmd(verb).arg(script).arg(call.keys.len()).take();
    for word in call.keys.iter().chain(call.args.iter()) {
        command.arg(word);
    }
    command
}

/// A connection that also reads the server's statistics.
struct Meter {
    connection: Connection,
}

impl Meter {
    /// Sends many calls of the same script.
    fn send(&mut self, calls: impl Iterator<Item = Call>) {
        let calls: Vec<Call> = calls.collect();
        let mut load = cmd("SCRIPT");
        load.arg("LOAD").arg(calls[0].script.source());
        let digest: String = load.query(&mut self.connection).expect("a digest");
        for chunk in calls.chunks(1_000) {
            let mut pipeline = redis::pipe();
            for call in chunk {
                pipeline.add_command(command("EVALSHA", &digest, call)).ignore();
            }
            pipeline.exec(&mut self.connection).expect("answers");
        }
    }

    fn info(&mut self, section: &str) -> String {
        cmd("INFO").arg(section).query(&mut self.connection).expect("INFO")
    }

    /// Runs a script. Returns its reply and its cost.
    fn run(&mut self, call: &Call) -> (Value, Cost) {
        cmd("CONFIG").arg("RESETSTAT").exec(&mut self.connection).expect("CONFIG");
        let script = include_str!("count_values.lua").replace("--#script", call.script.source());
        let eval = command("EVAL", &script, call);
        let (reply, values) = eval.query(&mut self.connection).expect("the script succeeds");
        let stats = self.info("commandstats");
        let commands = stats.lines().filter_map(|line| {
            let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            let is_from_test = ["eval", "info", "config|resetstat"].contains(&name);
            (!is_from_test).then(|| rest.split(',').next()?.parse::<u64>().ok())?
        });
        (reply, Cost { commands: commands.sum(), values })
    }

    /// Runs all calls and returns the cost of each. The test fails if one could have read a whole large crowd.
    fn costs(&mut self, calls: Vec<(&'static str, Call)>) -> Vec<(&'static str, Cost)> {
        let cost = |(name, call): (&'static str, Call)| {
            let (_, cost) = self.run(&call);
            assert!(cost.values < u64::from(MANY), "{name}: {cost:?}");
            (name, cost)
        };
        calls.into_iter().map(cost).collect()
    }
}

/// The work of one call.
#[derive(Clone, Copy, Debug)]
struct Cost {
    commands: u64,
    /// The arguments of these commands and the elements of their replies. A single command can read a whole queue.
    values: u64,
}

fn assert_same_costs(crowd: &str, few: &[(&str, Cost)], many: &[(&str, Cost)]) {
    println!("{crowd}: {few:?}\n{many:?}");
    for ((name, few), (_, many)) in few.iter().zip(many) {
        let is_same = many.commands <= few.commands + 4 && many.values <= few.values + 20;
        let is_counted = few.commands > 0 && few.values > few.commands;
        assert!(is_counted && is_same, "{name}, {crowd}: {many:?} instead of {few:?}");
    }
}

#[test]
fn script_cost_does_not_grow_with_the_crowd() {
    let server = Server::start();
    let connect = || server.client().get_connection().expect("a connection");
    let (mut meter, mut inbox) = (Meter { connection: connect() }, connect());
    let mut inbox = inbox.as_pubsub();
    inbox.subscribe("inbox").expect("a subscription");
    for crowd in CROWDS {
        let mut costs = [FEW, MANY].map(|count| {
            cmd("FLUSHALL").exec(&mut meter.connection).expect("FLUSHALL");
            meter.send(
                (0..count).map(|member| crowd.acquire(member, Mode::Wait { max_waiters: None })),
            );
            meter.costs(crowd.calls(count))
        });
        let [few, many] = &mut costs;
        assert_same_costs(crowd.name, few, many);
    }
    let [few, many] = [FEW, MANY].map(|count| {
        cmd("FLUSHALL").exec(&mut meter.connection).expect("FLUSHALL");
        let keys = LatchKeys::new(object("latch"));
        let (armed, ..) = meter.run(&latch::arm(&keys, "first", count + 10, 900_000));
        let (_, generation, _): (u64, u64, u64) =
            redis::from_redis_value(armed).expect("a generation");
        let names: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        meter.send(
            names.iter().map(|name| latch::count_down(&keys, generation, Counter::Call(name))),
        );
        meter.send(names.iter().map(|name| latch::wait(&keys, name, b"inbox", 900_000, 1_000)));
        meter.costs(calls_of_a_latch(count, generation))
    });
    assert_same_costs("waiting for a latch", &few, &many);
}

/// By these commands, a session tells its own load from that of another application (`backend/usage.rs` in `leasehold-runtime`).
#[test]
fn frequent_scripts_leave_their_signs_in_the_statistics() {
    let signs: [&[&str]; 2] =
        [&["time", "hlen"], &["exists", "zscore", "zmscore", "zrem", "zremrangebyrank"]];
    let server = Server::start();
    let mut meter = Meter { connection: server.client().get_connection().expect("a connection") };
    let check = |meter: &mut Meter, call: &Call| {
        let (reply, _) = meter.run(call);
        let stats = meter.info("commandstats");
        let has_run = |name: &&str| stats.contains(&format!("cmdstat_{name}:"));
        assert!(signs.iter().all(|it| it.iter().any(has_run)), "{}: {stats}", call.script.name());
        reply
    };
    for crowd in CROWDS {
        cmd("FLUSHALL").exec(&mut meter.connection).expect("FLUSHALL");
        let acquire = |member| crowd.acquire(member, Mode::Wait { max_waiters: None });
        let renew = crowd.verbs.renew(&crowd.keys(), &crowd.id(0), 950_000);
        let (busy, queued) = (crowd.acquire(2, Mode::Try), crowd.check(1..2));
        for call in
            [acquire(0), acquire(1), busy, queued, renew, crowd.release(0), crowd.release(1)]
        {
            check(&mut meter, &call);
        }
    }
    let keys = LatchKeys::new(object("latch"));
    let armed = check(&mut meter, &latch::arm(&keys, "first", 1, 900_000));
    let (_, generation, _): (u64, u64, u64) = redis::from_redis_value(armed).expect("a generation");
    check(&mut meter, &latch::wait(&keys, "waiter", b"inbox", 900_000, 1_000));
    check(&mut meter, &latch::count_down(&keys, generation, Counter::Call("last")));
}

/// The list of an owner stays whole, so an adoption takes all of its permits.
#[test]
fn permits_of_one_owner_need_no_more_commands() {
    let server = Server::start();
    let mut meter = Meter { connection: server.client().get_connection().expect("a connection") };
    let crowd = CROWDS[4];
    let (verbs, keys) = (crowd.verbs, crowd.keys());
    let acquire = |member| {
        let id = crowd.id(member);
        verbs.acquire(&keys, crowd.limit(), crowd.acquisition(&id, "one"), Mode::Try, TERMS)
    };
    let [few, many] = [10, 1_000].map(|count| {
        cmd("FLUSHALL").exec(&mut meter.connection).expect("FLUSHALL");
        meter.send((0..count).map(acquire));
        let costs = meter.costs(vec![
            ("acquire", acquire(count)),
            ("release", crowd.release(count / 2)),
            ("release early", verbs.release(&keys, &crowd.id(1), false, 900_000, TERMS)),
        ]);
        let heir = crowd.id(count + 1);
        let (adopted, _) = meter.run(&semaphore::adopt(&keys, crowd.acquisition(&heir, "one")));
        let (.., permits): (u32, u64, u64, u64, u32) =
            redis::from_redis_value(adopted).expect("adopted");
        assert_eq!(permits, 2 * (count - 1));
        costs
    });
    assert_same_costs("of one owner", &few, &many);
}

/// Lua's `unpack` fails with about 8,000 values, and an adoption has two for each hold.
#[test]
fn adoption_takes_thousands_of_holds() {
    let server = Server::start();
    let mut meter = Meter { connection: server.client().get_connection().expect("a connection") };
    let (crowd, count) = (CROWDS[4], 4_100);
    let (verbs, keys, heir) = (crowd.verbs, crowd.keys(), crowd.id(count));
    meter.send((0..count).map(|member| {
        let id = crowd.id(member);
        verbs.acquire(&keys, crowd.limit(), crowd.acquisition(&id, "one"), Mode::Try, TERMS)
    }));
    let (adopted, _) = meter.run(&semaphore::adopt(&keys, crowd.acquisition(&heir, "one")));
    let (.., permits): (u32, u64, u64, u64, u32) =
        redis::from_redis_value(adopted).expect("adopted");
    assert_eq!(permits, 2 * count);
    meter.run(&crowd.release(count));
    let left: Vec<String> =
        cmd("ZRANGE").arg(&*keys.holds).arg(&[0, -1]).query(&mut meter.connection).expect("a list");
    assert_eq!(left, ["#l"]);
}

/// Lua's `unpack` fails with about 8,000 values, so a script must not handle all expired entries at once.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "LD_PRELOAD needs Linux")]
fn expired_holds_are_removed_in_steps() {
    /// How many expired entries a script removes at once.
    const STEP: u32 = 256;
    let server = Server::builder().clock_shim().start();
    let mut meter = Meter { connection: server.client().get_connection().expect("a connection") };
    for crowd in [CROWDS[2], CROWDS[4]] {
        cmd("FLUSHALL").exec(&mut meter.connection).expect("FLUSHALL");
        meter.send((0..MANY).map(|member| crowd.acquire(member, Mode::Try)));
        // Because this hold does not expire, the key remains with all its expired entries.
        let last = Crowd { lease_ms: 2 * crowd.lease_ms, ..crowd };
        meter.send([last.acquire(MANY + 50, Mode::Try)].into_iter());
        server.clock().forward(Duration::from_millis(crowd.lease_ms + 10_000));
        let costs = meter.costs(crowd.calls(MANY));
        println!("{}, expired: {costs:?}", crowd.name);
        assert!(costs.iter().all(|(_, cost)| cost.commands < 5 * u64::from(STEP)), "{costs:?}");
        let mut steps = 0;
        loop {
            let (reply, ..) = meter.run(&crowd.release(MANY + 100));
            let (_, again, _): (u32, u32, u32) = redis::from_redis_value(reply).expect("not held");
            steps += 1;
            if again == 0 {
                break;
            }
        }
        assert!(steps > 1 && steps <= MANY.div_ceil(STEP), "{steps} steps");
    }
}

/// While a slot moves, a renewal may name the holds in place of the marks, of which a lock keeps only 10,000.
#[test]
fn renewal_trims_no_key() {
    let server = Server::start();
    let mut meter = Meter { connection: server.client().get_connection().expect("a connection") };
    let (crowd, count) = (CROWDS[2], MANY + 10);
    meter.send((0..count).map(|member| crowd.acquire(member, Mode::Try)));
    let (renewal, holds) = (crowd.verbs.renew(&crowd.keys(), &crowd.id(0), 1), crowd.keys().holds);
    meter.run(&Call { keys: Words::from([&*holds; 3]), ..renewal });
    let left: u32 = cmd("ZCARD").arg(&*holds).query(&mut meter.connection).expect("a number");
    assert_eq!(left, count);
}

/// This multi-lock has 64 members, which is the maximum.
#[test]
fn large_multi_lock_needs_few_commands() {
    let server = Server::start();
    let mut meter = Meter { connection: server.client().get_connection().expect("a connection") };
    let crowd = CROWDS[0];
    let names: Vec<String> = (0..64).map(|number| number.to_string()).collect();
    let keys = names.iter().map(|name| ObjectName { name: name.as_bytes(), ..object("mutex") });
    let keys: Vec<Keys> = keys.map(Keys::new).collect();
    let ids: Vec<Vec<u8>> = (0..64).map(|number| crowd.id(number)).collect();
    let element = |at: usize| multi::Element {
        verbs: &mutex::VERBS,
        keys: &keys[at],
        acquisition: crowd.acquisition(&ids[at], &names[at]),
        limit: None,
    };
    let call = multi::acquire(&(0..64).map(element).collect::<Vec<_>>(), TERMS);
    let costs = meter.costs(vec![("take 64 locks", call)]);
    assert!(costs[0].1.commands < 64 * 5, "{costs:?}");
}
