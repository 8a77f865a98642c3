//! Runs a fixed list of seeds, so the result is always the same. `scripts/simulate` runs new seeds.

use std::path::Path;
use std::process::Command;

use leasehold_simulation::{Admission, Comparison, Search, Summary};

/// The seeds of `scripts/test --soak`.
const ALL_SEEDS: u64 = 1000;
const USUAL_SEEDS: u64 = 150;
/// `scripts/test` without arguments runs only the first seeds.
const QUICK_SEEDS: u64 = 40;

/// The generated workloads that test admission control.
const WORKLOADS: u64 = 25;

#[test]
fn fixed_seeds_keep_all_promises() {
    let program = Path::new(env!("CARGO_BIN_EXE_simulate"));
    let is_set = |name| std::env::var_os(name).is_some();
    let seeds = if is_set("LEASEHOLD_SOAK") {
        ALL_SEEDS
    } else if is_set("LEASEHOLD_QUICK") {
        QUICK_SEEDS
    } else {
        USUAL_SEEDS
    };
    let summary = Summary::of(program, 1..=seeds);
    if let Some((_, seed, problem)) = summary.problems.first() {
        panic!("seed {seed}: {problem}\nto see its log, run scripts/simulate --seed {seed}");
    }
    // The first seeds alone are too few to reach everything.
    let blind_spots = if seeds < ALL_SEEDS { Vec::new() } else { summary.blind_spots() };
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

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux repeats all random numbers")]
fn build_is_the_same_as_itself() {
    let program = Path::new(env!("CARGO_BIN_EXE_simulate"));
    let comparison = Comparison::of(program, program, 1..=11);
    assert!(comparison.is_same(), "{comparison}");
    assert!(comparison.to_string().starts_with("11 seeds"), "{comparison}");
}

#[test]
#[cfg(target_os = "linux")]
fn comparison_fails_unless_traces_are_equal() {
    let program = Path::new(env!("CARGO_BIN_EXE_simulate"));
    let other = Comparison::of(Path::new("echo"), program, 3..);
    assert!(!other.is_same() && other.to_string().starts_with("seed 3: line 1 differs"), "{other}");
    for silent in ["true", "false", "/missing"].map(Path::new) {
        assert!(!Comparison::of(silent, silent, 1..=2).is_same(), "{silent:?}");
    }
    assert!(!Comparison::of(program, program, std::iter::empty()).is_same());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux repeats all random numbers")]
fn trace_adds_traffic_to_an_unchanged_log() {
    let [log, trace] = ["--seed", "--trace"].map(|option| {
        let output = Command::new(env!("CARGO_BIN_EXE_simulate")).args([option, "5"]).output();
        String::from_utf8(output.expect("it starts").stdout).expect("text")
    });
    let mut traced = trace.lines();
    assert!(log.lines().all(|line| traced.any(|it| it == line)));
    for part in [" connects to ", "EVALSHA", r"+OK\r\n", "WARN leasehold_runtime::event: message="]
    {
        assert!(trace.contains(part) && !log.contains(part), "{part}");
    }
}

#[test]
fn generated_workloads_are_unharmed_and_recover() {
    let program = Path::new(env!("CARGO_BIN_EXE_simulate"));
    let search = Search::of(program, 1..=WORKLOADS, Admission::Enabled);
    assert!(search.has_passed(), "{search}");
    assert!(search.recoveries() > 0, "no workload checks recovery\n{search}");
}

#[test]
fn service_recovers_beside_patient_workers() {
    assert_verdict("peak-beside-workers", "no harm, and recovers");
}

#[test]
fn multi_lock_never_refuses_free_locks() {
    assert_verdict("second-choice", "no harm");
}

#[test]
fn longer_round_trip_throttles_no_free_locks() {
    assert_verdict("longer-round-trip", "no harm");
}

#[test]
fn blocking_batch_gets_all_free_locks() {
    assert_verdict("blocking-batch", "no harm");
}

#[test]
fn tries_of_a_full_semaphore_stay_fast() {
    assert_verdict("full-semaphore", "no harm");
}

#[test]
fn free_semaphore_serves_distant_callers() {
    assert_verdict("distant-semaphore", "no harm");
}

#[test]
fn short_waits_starve_no_long_ones() {
    assert_verdict("short-waits", "no harm");
    assert_verdict("dropped-waits", "no harm");
}

/// The replies to a batch have arrived, but its response timeout passes while the thread is blocked.
#[test]
fn blocked_thread_loses_no_replies() {
    assert_headline(["--admission", "--seed", "553602616"], "no harm, and recovers");
}

/// Two batches fit into the congestion window together.
#[test]
fn later_batch_does_not_delay_an_earlier_one() {
    assert_headline(["--admission", "--seed", "562698011"], "no harm");
}

/// Two batches exceed the congestion window together, and the first has little time.
#[test]
fn end_of_a_burst_does_not_delay_its_middle() {
    assert_headline(["--admission", "--seed", "751001578"], "no harm");
}

/// A lone writer takes turns with readers while the round trip rises, and the congestion window shrinks.
#[test]
fn longer_round_trip_costs_a_writer_no_turn() {
    assert_headline(["--admission", "--seed", "751001841"], "no harm");
}

#[track_caller]
fn assert_verdict(workload: &str, expected: &str) {
    assert_headline(["--admission", "--workload", workload], expected);
}

#[track_caller]
fn assert_headline(arguments: [&str; 3], expected: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_simulate")).args(arguments).output();
    let output = output.expect("it starts");
    let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
    let command = format!("scripts/simulate {}", arguments.join(" "));
    assert!(text.lines().next() == Some(expected), "{text}\nTo repeat it, run {command}");
}
