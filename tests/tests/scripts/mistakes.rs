//! Breaks the scripts on purpose, and checks that the other tests notice it.

mod list;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use leasehold_lua::scripts;
use leasehold_tests::is_soak;

use crate::server::{InMemory, Servers};
use crate::story::cases::{self, CASES};
use crate::story::{LATCH, MUTEX, RWLOCK, SEMAPHORE, SEVERAL};
use crate::{groups, tokens};
use list::{IN_PIECES, IN_SCRIPTS};

/// A part of a script, and the wrong code that replaces it.
type Mistake = (&'static str, &'static str);

/// The seeds of sequences that together notice all mistakes. Those that notice most come first.
const BEST: [u64; 59] = [
    8, 40, 157, 208, 96, 106, 204, 24, 25, 14, 132, 119, 104, 2, 23, 4, 163, 41, 42, 166, 101, 11,
    188, 198, 3, 88, 382, 81, 16, 63, 235, 271, 70, 102, 10, 30, 57, 59, 71, 87, 94, 115, 141, 168,
    199, 219, 228, 265, 318, 473, 652, 73, 107, 117, 93, 306, 367, 798, 79,
];
/// How many other seeds to try. They may be needed if the sequences have changed. Then this test takes longer, and
/// prints their numbers.
const OTHERS: u64 = 1_000;

/// Only `scripts/test --soak` tries all mistakes, which takes minutes. Other runs try every tenth, and only check that
/// the rest still apply.
pub(crate) fn share_of(mistakes: &[Mistake]) -> impl Iterator<Item = Mistake> {
    for (text, _) in mistakes {
        assert!(!subjects(text).is_empty(), "no script contains {text:?}");
    }
    mistakes.iter().copied().step_by(if is_soak() { 1 } else { 10 })
}

#[test]
fn every_mistake_in_a_script_is_noticed() {
    let (next, missed) = (AtomicUsize::new(0), Mutex::new(vec![]));
    let mistakes = Vec::from_iter(share_of(&[IN_PIECES, IN_SCRIPTS].concat()));
    let search = || {
        while let Some(mistake) = mistakes.get(next.fetch_add(1, Ordering::Relaxed)) {
            if !is_noticed(*mistake) {
                missed.lock().expect("nobody panics").push(*mistake);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(search);
        }
    });
    let missed = missed.into_inner().expect("nobody panics");
    assert!(missed.is_empty(), "no test notices {missed:#?}");
}

/// The kinds of lock whose scripts contain this text.
fn subjects(text: &str) -> Vec<&'static [usize]> {
    let names = scripts().into_iter().filter(|script| script.source().contains(text));
    let subject = |script: &'static leasehold_lua::Script| match script.name().split_once('/') {
        Some(("mutex" | "fair", _)) => &[MUTEX][..],
        Some(("rwlock", _)) => &[RWLOCK],
        Some(("semaphore", _)) => &[SEMAPHORE],
        Some(("latch", _)) => &[LATCH],
        _ => &[SEVERAL, MUTEX, RWLOCK, SEMAPHORE],
    };
    let mut subjects: Vec<_> = names.map(subject).collect();
    subjects.sort_by_key(|subject| subject.len());
    subjects.dedup();
    // The script for multi-locks contains the code of all kinds. It is only needed if no other script has the text.
    let one = subjects.partition_point(|subject| subject.len() == 1);
    subjects.truncate(one.max(1));
    subjects
}

fn is_noticed(mistake: Mistake) -> bool {
    let subjects = subjects(mistake.0);
    let mut servers = Servers::start(&[mistake]);
    let about = |subject: &usize| subjects.iter().any(|about| about.contains(subject));
    let mut cases = CASES.iter().filter(|(_, subject, ..)| about(subject));
    if cases.any(|case| cases::play(&mut servers, case).is_err()) {
        return true;
    }
    for (tried, seed) in BEST.into_iter().chain(0..OTHERS).enumerate() {
        // The model notices most mistakes in its first sequences, and takes less time.
        let others = match tried {
            6 => 0..15,
            _ if tried == BEST.len() => 15..200,
            _ => 0..0,
        };
        if !others.is_empty() && is_noticed_without_the_model(mistake, others) {
            return true;
        }
        let steps = steps(seed);
        let play = |servers: &mut Servers, subject: &[usize]| {
            servers.story(seed, seed % 2 == 1).about(subject).play(&steps, None)
        };
        if let Some(subject) = subjects.iter().find(|it| play(&mut servers, it).is_err()) {
            let control = play(&mut Servers::start(&[]), subject);
            assert_eq!(control, Ok(()), "seed {seed} also fails without a mistake");
            if !BEST.contains(&seed) {
                println!("{seed} notices {mistake:?}");
            }
            return true;
        }
    }
    false
}

/// The model has neither groups nor a `fence_memory` of zero.
fn is_noticed_without_the_model(mistake: Mistake, mut seeds: Range<u64>) -> bool {
    if ["unstored", "BRIEF_MS", "PASSED", "'|p|'", "'EXISTS', token"]
        .iter()
        .any(|it| mistake.0.contains(it))
    {
        let mut server = InMemory::start(&[mistake]);
        return seeds.any(|seed| tokens::play(&mut server, seed, &steps(seed)).is_err());
    }
    let has_it = scripts().into_iter().filter(|script| script.source().contains(mistake.0));
    let mut names = has_it.map(leasehold_lua::Script::name);
    if !names.all(|name| ["acquire", "release"].iter().any(|it| name.ends_with(it))) {
        return false;
    }
    let mut twins = groups::Twins::start(&[mistake]);
    seeds.any(|seed| twins.play(seed, &steps(seed)).is_err())
}

fn steps(seed: u64) -> Vec<u64> {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..60).map(|_| random.u64(..)).collect()
}
