//! Repeats an operation for the window of a load, and counts it.

use std::cell::Cell;
use std::time::Instant;

use futures_util::future::{LocalBoxFuture, join_all};

use crate::load::{Load, Sample};
use crate::server::Meter;

/// Runs this many operations at a time. None is cancelled, so the caller can check the result.
///
/// The time ends with the first operation that finishes after the window. So a long operation is counted in full, and a
/// straggler that sleeps between its attempts adds no idle time.
pub async fn repeat<'a>(
    load: &Load,
    at_once: usize,
    operation: &dyn Fn() -> LocalBoxFuture<'a, ()>,
) -> Sample {
    // The first use loads the scripts.
    operation().await;
    let meter = Cell::new(Some(Meter::connect(&load.servers, &["evalsha"]).await));
    let finished = Cell::new(0);
    let began = Instant::now();
    let caller = async |_| {
        while began.elapsed() < load.window {
            operation().await;
            finished.set(finished.get() + 1);
        }
        let window = began.elapsed();
        let acquired = vec![finished.get()];
        let during = meter.take()?.end_phase().await;
        Some(Sample { window, acquired, during, ..Sample::default() })
    };
    let samples = join_all((0..at_once).map(caller)).await;
    samples.into_iter().flatten().next().expect("one caller has read the meter")
}
