//! Runs a fixed list of seeds, so the result is always the same. `scripts/simulate` runs new seeds.

use std::path::Path;
use std::process::Command;

use leasehold_simulation::Summary;

/// These seeds take about a minute on two cores.
const SEEDS: u64 = 1000;
/// `scripts/test` without arguments runs only the first seeds.
const QUICK_SEEDS: u64 = 100;

#[test]
fn fixed_seeds_keep_all_promises() {
    let program = Path::new(env!("CARGO_BIN_EXE_simulate"));
    let is_quick = std::env::var_os("LEASEHOLD_QUICK").is_some();
    let summary = Summary::of(program, 1..=if is_quick { QUICK_SEEDS } else { SEEDS });
    if let Some((_, seed, problem)) = summary.problems.first() {
        panic!("seed {seed}: {problem}\nto see its log, run scripts/simulate --seed {seed}");
    }
    // The first seeds alone are too few to reach everything.
    let blind_spots = if is_quick { Vec::new() } else { summary.blind_spots() };
    assert!(blind_spots.is_empty(), "{}\n\n{summary}", blind_spots.join("\n"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux repeats all random numbers")]
fn seed_prints_the_same_log_in_every_process() {
    for seed in 1..=10 {
        let mut replay = Command::new(env!("CARGO_BIN_EXE_simulate"));
        replay.args(["--seed", &seed.to_string()]);
        let [first, second] = [(); 2].map(|()| replay.output().expect("it starts").stdout);
        assert!(!first.is_empty() && first == second, "seed {seed}");
    }
}
