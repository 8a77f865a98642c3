//! Raises the limit on open files. The defaults are too low for the tests: 256 on macOS, and often 1,024 on Linux.

use std::num::NonZero;
use std::sync::OnceLock;
use std::{env, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS can refuse more, although it calls its hard limit unlimited.
const WANTED_FILES: u64 = 10_240;

/// A scenario runs every kind of lock at once, each with a server and several sessions.
const FILES_PER_THREAD: u64 = 128;

/// Raises this process's limit, which its servers inherit.
///
/// # Panics
/// If the hard limit is too low. Tests would otherwise fail at random, and most would blame their server.
pub(crate) fn raise() {
    static LIMIT: OnceLock<u64> = OnceLock::new();
    let threads = test_threads();
    let needed = (threads * FILES_PER_THREAD).min(WANTED_FILES);
    let limit = *LIMIT.get_or_init(|| {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let current = current.unwrap_or(u64::MAX);
        let raised = maximum.unwrap_or(u64::MAX).min(WANTED_FILES).max(current);
        let result = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum });
        result.map_or(current, |()| raised)
    });
    assert!(
        limit >= needed,
        "{threads} test threads need {needed} open files, but the hard limit is {limit}: \
         raise `ulimit -Hn`, or run `cargo test -- --test-threads=N` with fewer"
    );
}

/// How many tests run at once, by the rules of the test harness.
fn test_threads() -> u64 {
    let arguments = Vec::from_iter(env::args()).join("=");
    let option = arguments.split('=').skip_while(|word| *word != "--test-threads").nth(1);
    let given = option.map(str::to_owned).or_else(|| env::var("RUST_TEST_THREADS").ok());
    let cores = || thread::available_parallelism().map_or(1, NonZero::get) as u64;
    given.and_then(|it| it.parse().ok()).unwrap_or_else(cores)
}
