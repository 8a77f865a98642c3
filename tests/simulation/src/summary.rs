//! Runs many seeds, and sums up what they have checked.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use crate::isolated::{on_every_core, run_isolated};
use crate::marks::RARE;
use crate::primitive::Primitive;
use crate::promises::{Cases, Promise, Tally};
use crate::run::Report;
use crate::topology::Topology;

/// The sum of the reports of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// The simulated time until a promise was broken, the seed, and the broken promise. The shortest run is first.
    pub problems: Vec<(Duration, u64, String)>,
    seeds: u64,
    simulated: Duration,
    commands: u64,
    marks: BTreeMap<&'static str, u64>,
    tally: Tally,
    /// The number of seeds for each primitive.
    primitives: BTreeMap<Primitive, u64>,
    /// The number of seeds for each topology.
    topologies: BTreeMap<Topology, u64>,
}

impl Summary {
    /// Runs these seeds on every core, each in a new process of `program`, which has to call
    /// [`report_if_asked`](crate::report_if_asked).
    #[must_use]
    pub fn of(program: &Path, seeds: impl Iterator<Item = u64> + Send) -> Self {
        let summary = Mutex::new(Self::default());
        on_every_core(seeds, |seed| {
            let report = run_isolated(program, seed);
            summary.lock().expect("no thread panics").add(seed, report);
        });
        let mut summary = summary.into_inner().expect("no thread panics");
        summary.problems.sort();
        summary
    }

    /// Lists the rare situations that were never reached, and the promises that were checked less often than the fixed
    /// seeds have to check them.
    #[must_use]
    pub fn blind_spots(&self) -> Vec<String> {
        let unreached = RARE.iter().filter(|situation| !self.marks.contains_key(*situation));
        let unreached = unreached.map(|situation| format!("never reached: {situation}"));
        let unchecked = Promise::ALL.iter().filter_map(|promise| {
            let (checked, least) = (self.cases(*promise).checked, promise.least_checked());
            (checked < least).then(|| format!("checked {checked} times, not {least}: {promise}"))
        });
        unreached.chain(unchecked).collect()
    }

    fn cases(&self, promise: Promise) -> Cases {
        self.tally.get(&promise).copied().unwrap_or_default()
    }

    fn add(&mut self, seed: u64, report: Report) {
        self.seeds += 1;
        self.simulated += report.simulated;
        self.commands += report.commands;
        *self.primitives.entry(report.primitive).or_default() += 1;
        *self.topologies.entry(report.topology).or_default() += 1;
        for (situation, count) in report.marks {
            *self.marks.entry(situation).or_default() += count;
        }
        for (promise, Cases { checked, excused, broken }) in report.tally {
            let sum = self.tally.entry(promise).or_default();
            sum.checked += checked;
            sum.excused += excused;
            sum.broken += broken;
        }
        self.problems.extend(report.problem.map(|problem| (report.simulated, seed, problem)));
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, commands, .. } = self;
        let hours = self.simulated.as_secs_f64() / 3600.0;
        writeln!(f, "{seeds} seeds: {hours:.0} simulated hours, {commands} commands")?;
        for (primitive, seeds) in &self.primitives {
            writeln!(f, "{seeds:>9} seeds used the {primitive:?}")?;
        }
        for (topology, seeds) in &self.topologies {
            writeln!(f, "{seeds:>9} seeds used the topology {topology:?}")?;
        }
        for situation in RARE {
            match self.marks.get(situation) {
                Some(count) => writeln!(f, "{count:>9} times: {situation}")?,
                None => writeln!(f, "          NEVER: {situation}")?,
            }
        }
        writeln!(f, "\n  checked   excused   share    broken  promise")?;
        for promise in Promise::ALL {
            let Cases { checked, excused, broken } = self.cases(*promise);
            let percent = 100.0 * excused as f64 / (checked + excused).max(1) as f64;
            writeln!(f, "{checked:>9} {excused:>9} {percent:>5.1} % {broken:>9}  {promise}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn thorough() -> Summary {
        let enough =
            |it: &Promise| (*it, Cases { checked: it.least_checked(), ..Cases::default() });
        let (marks, tally) = (RARE.map(|it| (it, 1)).into(), Promise::ALL.iter().map(enough));
        Summary { marks, tally: tally.collect(), ..Summary::default() }
    }

    #[test]
    fn excused_cases_and_unreached_marks_are_blind_spots() {
        assert_eq!(thorough().blind_spots(), [""; 0]);

        let (mut summary, least) = (thorough(), Promise::Tokens.least_checked());
        summary.marks.remove(RARE[0]);
        summary.tally.insert(Promise::Tokens, Cases { checked: 0, excused: least, broken: 0 });
        let unchecked = format!("checked 0 times, not {least}: fencing tokens grow");
        assert_eq!(summary.blind_spots(), [format!("never reached: {}", RARE[0]), unchecked]);
    }
}
