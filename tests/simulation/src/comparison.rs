//! Runs the same seeds in two builds of the simulation, and compares their traces line by line.
//!
//! `scripts/simulate --same-as COMMIT` needs Linux, and a commit that has `--trace`. Afterwards,
//! `scripts/simulate --trace S` prints the whole trace of a seed, and `target/same-as/HASH --trace S` that of the commit.
//!
//! A difference can be harmless. Another random draw, hash map, task or unbiased `select!` changes the trace, and so does any
//! edit of a Lua script or of the simulation's own behaviour. Put such a change into a commit of its own.
//!
//! Equal traces show nothing about code that the seeds don't reach. They push too few jobs to fill the push window, and they use no
//! threads, TLS, forks, tower layer or command. A trace also lacks metrics, spans, and the `tracing` events of other crates.
//! So run `scripts/test --all` too, and `scripts/bench --count` for a hot path.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use crate::isolated::on_every_core;

/// The number of equal lines to show before a difference.
const CONTEXT_LINES: usize = 8;

/// A line can contain a whole script, so only this many of its characters are shown.
const MAX_SHOWN: usize = 240;

/// Whether two builds do the same.
#[derive(Debug, Default)]
pub struct Comparison {
    equal_seeds: u64,
    equal_lines: usize,
    /// By seed. Each core may find one before all have stopped.
    differences: BTreeMap<u64, String>,
}

impl Comparison {
    /// Runs each seed in a new process of both programs, until a seed differs.
    #[must_use]
    pub fn of(old: &Path, new: &Path, seeds: impl Iterator<Item = u64> + Send) -> Self {
        let comparison = Mutex::new(Self::default());
        let lock = || comparison.lock().expect("no thread panics");
        on_every_core(seeds.take_while(|_| lock().differences.is_empty()), |seed| {
            let result = compare(old, new, seed);
            lock().add(seed, result);
        });
        comparison.into_inner().expect("no thread panics")
    }

    /// Whether at least one seed has run, and none differs.
    #[must_use]
    pub fn is_same(&self) -> bool {
        self.equal_seeds > 0 && self.differences.is_empty()
    }

    fn add(&mut self, seed: u64, result: Result<usize, String>) {
        match result {
            Ok(lines) => {
                self.equal_seeds += 1;
                self.equal_lines += lines;
            }
            Err(difference) => drop(self.differences.insert(seed, difference)),
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { equal_seeds, equal_lines, differences } = self;
        match differences.first_key_value() {
            Some((seed, difference)) => write!(
                f,
                "seed {seed}: {difference}\n\nFor the whole trace, run scripts/simulate --trace {seed}"
            ),
            None if *equal_seeds == 0 => write!(f, "these options select no seed"),
            None => write!(
                f,
                "{equal_seeds} seeds are the same, in {equal_lines} lines of traffic and logs"
            ),
        }
    }
}

/// Returns the number of lines if both traces are equal.
fn compare(old: &Path, new: &Path, seed: u64) -> Result<usize, String> {
    let old = trace(old, seed)?;
    let new = trace(new, seed)?;
    if old == new { Ok(new.lines().count()) } else { Err(first_difference(&old, &new)) }
}

/// A seed that breaks a promise has a trace too. A crash has none, so two crashes never count as equal.
fn trace(program: &Path, seed: u64) -> Result<String, String> {
    let name = program.display();
    let output = Command::new(program).args(["--trace", &seed.to_string()]).output();
    let output = output.map_err(|error| format!("{name} does not start: {error}"))?;
    if output.stdout.is_empty() || !matches!(output.status.code(), Some(0 | 1)) {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{name} gives no trace ({})\n{errors}", output.status));
    }
    String::from_utf8(output.stdout).map_err(|error| format!("{name} prints {error}"))
}

fn first_difference(old: &str, new: &str) -> String {
    let equal = old.lines().zip(new.lines()).take_while(|(old, new)| old == new).count();
    let mut lines =
        vec![format!("line {} differs (- the commit, + the working tree)\n", equal + 1)];
    let context = old.lines().take(equal).skip(equal.saturating_sub(CONTEXT_LINES));
    lines.extend(context.map(|line| format!("  {}", excerpt(line, 0))));

    let [old, new] = [old, new].map(|trace| trace.lines().nth(equal).unwrap_or("(the end)"));
    let column = old.chars().zip(new.chars()).take_while(|(old, new)| old == new).count();
    let start = column.saturating_sub(MAX_SHOWN * 3 / 4);
    lines.push(format!("- {}", excerpt(old, start)));
    lines.push(format!("+ {}", excerpt(new, start)));
    lines.join("\n")
}

fn excerpt(line: &str, start: usize) -> String {
    let shown: String = line.chars().skip(start).take(MAX_SHOWN).collect();
    let before = if start > 0 { "…" } else { "" };
    let after = if line.chars().count() > start + MAX_SHOWN { "…" } else { "" };
    format!("{before}{shown}{after}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_difference_follows_its_context() {
        let shown = first_difference("a\nb\nc\nd\n", "a\nb\nx\ny\n");
        assert!(shown.starts_with("line 3 ") && shown.ends_with("\n  a\n  b\n- c\n+ x"), "{shown}");
    }

    #[test]
    fn shorter_trace_differs_at_its_end() {
        assert!(first_difference("a\n", "a\nb\n").ends_with("- (the end)\n+ b"));
    }

    #[test]
    fn long_line_is_shown_where_it_differs() {
        let line = |word| format!("{0} {word} {0}", "é".repeat(5000));
        let shown = first_difference(&line("old"), &line("new"));
        assert!(shown.contains("é old é") && shown.contains("é new é"), "{shown}");
        assert!(shown.chars().count() < 3 * MAX_SHOWN);
    }
}
