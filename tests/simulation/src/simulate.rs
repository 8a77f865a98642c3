//! Runs one simulation.

use std::any::Any;

use futures_util::future::LocalBoxFuture;
use tokio::runtime::Builder;

use crate::randomness::seed_this_thread;

/// Runs a simulation in a new thread and returns its result. Whenever all tasks wait, the clock jumps to the next
/// timer.
///
/// The same seed always gives exactly the same run.
///
/// # Panics
///
/// If the simulation panics.
pub fn simulate<T, F>(seed: u64, simulation: impl FnOnce() -> F + Send + 'static) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    let erased: Simulation =
        Box::new(|| Box::pin(async { Box::new(simulation().await) as Output }));
    *run_in_thread(seed, erased).downcast().expect("the simulation's own output")
}

type Output = Box<dyn Any + Send>;
type Simulation = Box<dyn FnOnce() -> LocalBoxFuture<'static, Output> + Send>;

/// Not generic, or each test would compile a thread and a scheduler of its own.
fn run_in_thread(seed: u64, simulation: Simulation) -> Output {
    let run = move || {
        seed_this_thread(seed);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime without I/O").block_on(async {
            leasehold_runtime::simulation::start();
            simulation().await
        })
    };
    let ended = std::thread::Builder::new().name(format!("seed {seed}")).spawn(run);
    let result = ended.expect("a thread").join();
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
