//! Checks the workloads of many seeds, each in a new process for the reason that `isolated.rs` gives.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Mutex;

use super::runner::Admission;
use super::verdict::{RECOVERED, UNHEALTHY};
use crate::isolated::on_every_core;

/// The verdicts of many seeds.
#[derive(Debug)]
pub struct Search {
    admission: Admission,
    /// How many seeds have passed with each headline.
    passed: BTreeMap<String, usize>,
    /// The output of each seed that has failed.
    failed: BTreeMap<u64, String>,
}

impl Search {
    /// Runs these seeds on every core. `program` is the binary `simulate`.
    #[must_use]
    pub fn of(
        program: &Path,
        seeds: impl Iterator<Item = u64> + Send,
        admission: Admission,
    ) -> Self {
        let search =
            Mutex::new(Self { admission, passed: BTreeMap::new(), failed: BTreeMap::new() });
        on_every_core(seeds, |seed| {
            let output = Command::new(program).args(arguments(seed, admission).split(' ')).output();
            search
                .lock()
                .expect("no thread panics")
                .add(seed, &output.expect("the program starts"));
        });
        search.into_inner().expect("no thread panics")
    }

    /// Whether no workload violates a property, and at least half of them are healthy.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.failed.is_empty() && self.is_half_healthy()
    }

    /// The number of workloads that have recovered from a disturbance.
    #[must_use]
    pub fn recoveries(&self) -> usize {
        self.count(RECOVERED)
    }

    fn is_half_healthy(&self) -> bool {
        2 * self.count(UNHEALTHY) <= self.passed.values().sum::<usize>() + self.failed.len()
    }

    fn count(&self, headline: &str) -> usize {
        self.passed.get(headline).copied().unwrap_or_default()
    }

    fn add(&mut self, seed: u64, output: &Output) {
        let text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        // The panic of a background task shows only in its message.
        if output.status.success() && output.stderr.is_empty() {
            *self.passed.entry(headline(&text).to_owned()).or_default() += 1;
        } else {
            self.failed.insert(seed, text.into_owned());
        }
    }
}

fn arguments(seed: u64, admission: Admission) -> String {
    let option = if admission == Admission::Disabled { " --controls" } else { "" };
    format!("--admission --seed {seed}{option}")
}

fn headline(output: &str) -> &str {
    output.trim_start().lines().next().unwrap_or_default()
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (headline, count) in &self.passed {
            writeln!(f, "{count:>6} seeds: {headline}")?;
        }
        writeln!(f, "{:>6} seeds violate a property", self.failed.len())?;
        if !self.is_half_healthy() {
            writeln!(f, "fewer than half of the workloads are healthy")?;
        }
        for (seed, output) in &self.failed {
            writeln!(f, "seed {seed}: {}", headline(output))?;
        }
        let Some((seed, output)) = self.failed.first_key_value() else { return Ok(()) };
        writeln!(f, "\nSeed {seed} in detail: {output}")?;
        writeln!(f, "To repeat it, run scripts/simulate {}", arguments(*seed, self.admission))
    }
}
