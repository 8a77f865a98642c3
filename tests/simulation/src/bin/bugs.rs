//! Adds deliberate bugs to the scripts, one at a time, and runs seeds until the checker finds a broken promise.

use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use leasehold_simulation::{
    Primitive, SCRIPT_BUGS, SEEDS_PER_OVERLOAD, SEEDS_PER_QUARANTINE, ScriptBug, Topology, run_with,
};

/// The number of seeds to try for each bug. On two cores, all of them can take an hour.
const SEEDS: u64 = 2000;

const LAST_CATCHES: &str = include_str!("../../bugs/seeds.txt");

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let missed = match *arguments {
        [] => SCRIPT_BUGS.iter().filter(|bug| !catch_script_bug(bug)).count(),
        ["--patched", name, setting] => {
            let (plain, step) = split_step(setting);
            usize::from(catch(name, read_setting(plain), step, None).is_none())
        }
        ["--control", name, setting, seed] => {
            let seed = seed.parse().expect("a seed is a number");
            usize::from(!passes_without_bug(name, read_setting(split_step(setting).0), seed))
        }
        [name] => {
            let bug = SCRIPT_BUGS.iter().find(|bug| bug.name == name);
            let bug = bug.unwrap_or_else(|| panic!("unknown bug: {name}"));
            usize::from(!catch_script_bug(bug))
        }
        _ => panic!(
            "usage: bugs [NAME | --patched NAME SETTING | --control NAME SETTING SEED]\n\
             SETTING: PRIMITIVE[, TOPOLOGY][, Quarantine | , Overload]"
        ),
    };
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Removes the end of a setting that selects certain seeds. Also returns the number of which those are multiples.
fn split_step(setting: &str) -> (&str, u64) {
    let steps = [(", Quarantine", SEEDS_PER_QUARANTINE), (", Overload", SEEDS_PER_OVERLOAD)];
    let split = |(end, step)| Some((setting.strip_suffix(end)?, step));
    steps.into_iter().find_map(split).unwrap_or((setting, 1))
}

/// Reads `Mutex`, or `Mutex, Cluster`.
fn read_setting(text: &str) -> (Primitive, Topology) {
    let setting = match text.split_once(", ") {
        Some((primitive, topology)) => Primitive::find(primitive).zip(Topology::find(topology)),
        None => Primitive::find(text).map(|found| (found, Topology::simplest_for(found))),
    };
    setting.unwrap_or_else(|| panic!("unknown primitive or topology: {text}"))
}

fn catch_script_bug(bug: &'static ScriptBug) -> bool {
    assert!(bug.fits(), "{}: no script contains the text to replace", bug.name);
    let setting = (bug.primitive, bug.topology);
    catch(bug.name, setting, bug.step, Some(bug))
        .is_some_and(|seed| passes_without_bug(bug.name, setting, seed))
}

/// A seed that fails in any case has not caught the bug.
fn passes_without_bug(name: &str, (primitive, topology): (Primitive, Topology), seed: u64) -> bool {
    let Some(problem) = run_with(primitive, topology, None, seed).problem else { return true };
    println!("{name:<36} MISSED: seed {seed} also fails without the bug: {problem}");
    false
}

/// Returns the first [`SEEDS`] multiples of `step`. The one that caught the bug last time comes first.
fn seeds_for(name: &str, step: u64) -> Vec<u64> {
    let line = LAST_CATCHES.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let last_catch: Option<u64> = line.map(|seed| seed.trim().parse().expect("a seed is a number"));
    let mut seeds: Vec<u64> = (1..=SEEDS).map(|number| number * step).collect();
    seeds.sort_by_key(|&seed| Some(seed) != last_catch);
    seeds
}

/// Runs multiples of `step` until the checker finds a broken promise, prints it, and returns its seed. Without a
/// [`ScriptBug`], the clients of this build contain the bug.
fn catch(
    name: &str,
    (primitive, topology): (Primitive, Topology),
    step: u64,
    bug: Option<&'static ScriptBug>,
) -> Option<u64> {
    let start = Instant::now();
    let seeds = Mutex::new(seeds_for(name, step).into_iter());
    let caught = Mutex::new(None);
    let search = || {
        while caught.lock().expect("nobody panics").is_none() {
            let Some(seed) = seeds.lock().expect("nobody panics").next() else { return };
            if let Some(problem) = run_with(primitive, topology, bug, seed).problem {
                caught.lock().expect("nobody panics").get_or_insert((seed, problem));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(search);
        }
    });
    let seconds = start.elapsed().as_secs_f64();
    let caught = caught.into_inner().expect("nobody panics");
    match &caught {
        Some((seed, problem)) => println!("{name:<36} {seconds:5.1} s, seed {seed}: {problem}"),
        None => println!("{name:<36} MISSED"),
    }
    caught.map(|(seed, _)| seed)
}
