//! Tests of the Lua scripts.
//!
//! Random sequences of calls run on a server in memory, and each reply is compared with a simple model (`rules`). The
//! same sequences run on a real server, to show that the one in memory behaves like Redis (`agreement`). `groups`
//! compares groups and short paths with the general path. `halfway` refuses their commands one by one. `records` has
//! the scripts of jobs and of listings. `mistakes` breaks the scripts on purpose, to show that the tests notice it.
//! `lua54` runs the sequences under another version of Lua. `job_queue` has its own model and mistakes.
//! `narrow` has numbers that exceed 32 bits.

mod agreement;
mod client;
mod commands;
mod everyday;
mod fleet;
mod grace;
mod groups;
mod halfway;
mod job_queue;
mod lua54;
mod marker;
mod mistakes;
mod multi;
mod narrow;
mod real;
mod records;
mod rules;
mod server;
mod story;
mod tokens;

use std::cell::RefCell;

use leasehold_tests::{is_quick, is_soak, rounds};
use proptest::collection::vec;
use proptest::prelude::any;
use proptest::test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner};

use server::{Outcome, Servers};
use story::Log;
use story::cases::{self, CASES};

/// Calls `play` with `count` random sequences. A sequence consists of a seed for its start and one seed for each step.
/// If a sequence fails, it is shortened as far as it still fails. Then it runs again to print its log.
/// The sequences are the same in each run, except with `scripts/test --soak`. A quick run plays the first fifth of them.
fn play(count: u32, play: impl FnMut(u64, &[u64], Log) -> Outcome) {
    let config = Config {
        cases: rounds(if is_quick() { count / 5 } else { count }),
        rng_seed: if is_soak() { RngSeed::Random } else { RngSeed::Fixed(1) },
        failure_persistence: None,
        max_shrink_time: 30_000,
        ..Config::default()
    };
    let (strategy, play) = ((any::<u64>(), vec(any::<u64>(), 1..100)), RefCell::new(play));
    let result = TestRunner::new(config).run(&strategy, |(seed, steps)| {
        (play.borrow_mut())(seed, &steps, None).map_err(TestCaseError::fail)
    });
    if let Err(TestError::Fail(reason, (seed, steps))) = &result {
        let repeated = (play.borrow_mut())(*seed, steps, Some(String::new()));
        let problem = repeated.err().unwrap_or_else(|| format!("did not recur: {reason}"));
        panic!("seed {seed}, steps {steps:?}:\n{problem}");
    }
    result.expect("the test ran");
}

/// I18: in half of the sequences, the scripts do very little work in each call, so that they often ask to be called
/// again. The results must be the same.
#[test]
fn scripts_keep_the_rules() {
    let mut servers = Servers::start(&[]);
    play(10_000, |seed, steps, log| servers.story(seed, seed % 2 == 1).play(steps, log));
}

#[test]
fn scripts_keep_the_rules_in_rare_cases() {
    let mut servers = Servers::start(&[]);
    for case in CASES {
        let result = cases::play(&mut servers, case);
        result.unwrap_or_else(|problem| panic!("{}: {problem}", case.0));
    }
}
