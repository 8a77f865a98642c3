//! A run: a load on one kind of lock, and the cells of the results that it fills.

use std::time::Duration;

use crate::build::Build;
use crate::load::{Load, Sample};
use crate::selection::Selection;

/// The speed of a machine changes from second to second, so a rate is timed briefly and often.
pub const SHORT_WINDOW: Duration = Duration::from_millis(200);

/// Half of the ratios of a row lie within about 10 % of their median. With this many, that median varies by about 3 %.
pub const MANY_ROUNDS: usize = 41;

/// The runs that take turns. Only their figures can be compared.
pub type Group = Vec<Run>;

#[derive(Debug, Clone, Default)]
pub struct Run {
    pub lock: &'static str,
    pub build: Build,
    pub load: Load,
    pub network: Network,
    /// How many processes have this load at the same time.
    pub processes: usize,
    /// A ratio needs two runs with the same number.
    pub rounds: usize,
    pub column: &'static str,
    pub rows: Vec<Row>,
}

#[derive(Debug, Clone)]
pub struct Row {
    pub section: &'static str,
    pub name: String,
    pub figure: Figure,
}

/// Computes the value of a cell.
pub type Figure = fn(&Sample) -> f64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Network {
    #[default]
    Loopback,
    /// Each round trip takes 1 ms longer.
    Distant,
    /// The loopback interface, and a cluster with three masters.
    Cluster,
    /// The loopback interface, and a master with two replicas.
    Replicated,
    /// The loopback interface, and three independent servers.
    Independent,
    /// The loopback interface, and a server with the settings that save memory.
    LargeListpacks,
}

impl Run {
    pub fn new(load: Load) -> Self {
        Self { load, processes: 1, rounds: 1, ..Self::default() }
    }

    pub fn at(self, network: Network) -> Self {
        Self { network, ..self }
    }

    pub fn rounds(self, rounds: usize) -> Self {
        Self { rounds, ..self }
    }

    pub fn column(self, column: &'static str) -> Self {
        Self { column, ..self }
    }

    pub fn row(mut self, section: &'static str, name: impl Into<String>, figure: Figure) -> Self {
        self.rows.push(Row { section, name: name.into(), figure });
        self
    }

    /// The same with this lock, which is also its column.
    pub fn with(&self, lock: &'static str) -> Self {
        Self { lock, column: lock, ..self.clone() }
    }

    pub fn with_each(&self, locks: &[&'static str]) -> Group {
        locks.iter().map(|lock| self.with(lock)).collect()
    }

    /// In this build, which is also its column.
    pub fn in_build(self, build: Build) -> Self {
        Self { build, column: build.name(), ..self }
    }

    /// The text of `--only` can be part of the name of its lock, a row or a section.
    pub fn is_selected(&self, selection: Selection<'_>) -> bool {
        let text = selection.text();
        let is_named =
            |row: &Row| [self.lock, row.section, &row.name].iter().any(|name| name.contains(text));
        self.rows
            .iter()
            .any(|row| is_named(row) && !selection.skips([row.section, &row.name, self.column]))
    }

    /// Spreads the run's rounds evenly over those of its group. The first round is 0, and has all runs.
    pub fn takes_part(&self, round: usize, rounds_of_group: usize) -> bool {
        round * self.rounds % rounds_of_group < self.rounds
    }
}
