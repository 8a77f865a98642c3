//! The alert rules and the dashboard in `examples/metrics`, on the metrics that real sessions emit.
//!
//! Most of these tests need `promtool`:
//! `scripts/with-prometheus cargo test --workspace --test simulated alerts:: -- --include-ignored`.

mod dashboard;
mod healthy;
mod locks;
mod outcomes;
mod promtool;
mod queues;
mod service;
mod stage;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Reads a file of the repository.
fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{REPOSITORY}/{path}")).expect(path)
}

/// The text between the first `start` and the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).expect(start);
    rest.split_once(end).expect(end).0
}
