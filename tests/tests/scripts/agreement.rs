//! The server in memory behaves like Redis: its replies, messages, data and expiry times are the same.

use leasehold_lua::scripts;
use redis::{Value, cmd};

use crate::real::{Both, Refusing, clock_stands_still};
use crate::server::{Redis, sha1};
use crate::story::{START_US, Story};
use crate::{commands, play, records};

/// Half of the sequences write foreign data into the keys.
#[test]
#[ignore = "needs Linux, and a server whose clock can be stopped"]
fn scripts_behave_as_in_redis() {
    assert!(clock_stands_still(), "the clock of this server cannot be stopped");
    let mut servers = Both::start();
    play(2_000, |seed, steps, log| {
        let story = Story::new(&mut servers, seed);
        let story = if seed % 2 == 0 { story.with_damage() } else { story };
        story.play(steps, log)
    });
    play(50, |_, steps, _| records::play(&mut servers, steps));
    play(100, |_, steps, _| crate::job_queue::play(&mut servers, steps));
    crate::job_queue::play_repair(&mut servers);
    crate::marker::play_refusals(&mut servers);
    crate::grace::play(&mut servers);
    let all: Vec<String> = scripts().into_iter().map(|script| sha1(script).to_owned()).collect();
    let loaded = servers.ask(cmd("SCRIPT").arg("EXISTS").arg(&all)).expect("a reply").reply;
    assert_eq!(loaded, Value::Array(vec![Value::Int(1); all.len()]), "every script was called");
}

#[test]
#[ignore = "needs Linux, and a server whose clock can be stopped"]
fn commands_behave_as_in_redis() {
    assert!(clock_stands_still(), "the clock of this server cannot be stopped");
    let mut servers = Both::start();
    play(3_000, |_, steps, _| {
        let mut now_us = START_US;
        servers.set_time(now_us);
        servers.ask(&cmd("FLUSHALL"))?;
        for step in steps {
            let mut random = fastrand::Rng::with_seed(*step);
            match random.u8(0..10) {
                0 => now_us += random.u64(1..400_000),
                1 => now_us -= random.u64(1..400_000),
                2 => now_us += random.u64(1..2_000),
                _ => drop(servers.ask(&commands::draw(&mut random, now_us))?),
            }
            servers.set_time(now_us);
        }
        Ok(())
    });
}

/// I7, I16: the server refuses some calls because it is full or a replica. A replica may answer calls that only read.
#[test]
#[ignore = "needs Linux, and a server whose clock can be stopped"]
fn refused_calls_change_nothing() {
    assert!(clock_stands_still(), "the clock of this server cannot be stopped");
    let mut server = Refusing::start();
    play(1_000, |seed, steps, log| Story::new(&mut server, seed).with_damage().play(steps, log));
    let verbs = ["acquire", "check", "inspect", "queue"];
    let may_answer = |name: &&str| verbs.iter().any(|verb| name.ends_with(verb));
    assert!(server.answered.iter().all(may_answer), "{:?}", server.answered);
}
