//! Runs a fixed list of seeds, so the result is always the same. `scripts/simulate` runs new seeds.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use leasehold_simulation::run_isolated;

/// These seeds take about a minute on two cores.
const SEEDS: u64 = 1000;
/// `scripts/test` without arguments runs only the first seeds.
const QUICK_SEEDS: u64 = 100;

#[test]
fn fixed_seeds_keep_all_promises() {
    let program = Path::new(env!("CARGO_BIN_EXE_simulate"));
    let last = if std::env::var_os("LEASEHOLD_QUICK").is_some() { QUICK_SEEDS } else { SEEDS };
    let next = AtomicU64::new(1);
    let check_seeds = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for seed in seeds.take_while(|seed| *seed <= last) {
            if let Some(problem) = run_isolated(program, seed).problem {
                panic!(
                    "seed {seed}: {problem}\nto see its log, run scripts/simulate --seed {seed}"
                );
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(check_seeds);
        }
    });
}

#[test]
fn seed_prints_the_same_log_in_every_process() {
    for seed in 1..=10 {
        let mut replay = Command::new(env!("CARGO_BIN_EXE_simulate"));
        replay.args(["--seed", &seed.to_string()]);
        let [first, second] = [(); 2].map(|()| replay.output().expect("it starts").stdout);
        assert!(!first.is_empty() && first == second, "seed {seed}");
    }
}
