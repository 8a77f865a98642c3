//! How fast leasehold has to be.
//!
//! Each limit is a ratio of two figures that were measured in turns, so a slow machine affects both alike. The limits
//! are wide, because the ratios still differ between machines. They catch big mistakes. Other programs can
//! spoil a round, so a limit is missed only if every round misses it.

use std::fmt;

use crate::locks::{BARE, MUTEX};
use crate::plan::{FEW, FREE, GROWTH, HAND_OVER, MANY, PRIMITIVES, SERVER_TIME};
use crate::table::Table;
use Bound::{AtLeast, AtMost};

#[derive(Debug, Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// The section, a word for it, the row, and the bound for `Mutex` / bare commands.
const COMPARED_WITH_BARE: [(&str, &str, &str, Bound); 6] = [
    (FREE, "free locks per second", "1 task", AtLeast(0.8 / 6.0)),
    (FREE, "free locks per second", "64 tasks", AtLeast(0.1)),
    // With one more round trip for each call, this would be 0.5.
    (FREE, "free locks per second", "1 task, 1 ms away", AtLeast(1.0 / 1.5)),
    (PRIMITIVES, "free locks", SERVER_TIME, AtMost(8.0)),
    // Most of this time is spent on waking threads. If waiters got the lock by their next check instead of a message,
    // the ratio would be more than 100.
    (HAND_OVER, "time of a hand-over", "median", AtMost(8.0)),
    (HAND_OVER, "time of a hand-over", "median, 1 ms away", AtMost(1.8)),
];

/// The bound for the time of a script in a crowd that is ten times as large. A script that reads the whole crowd would
/// take about ten times as long.
const IN_A_LARGER_CROWD: Bound = AtMost(4.0);

/// The ratios of all rounds, and their limit.
#[derive(Debug)]
pub struct Verdict {
    what: String,
    ratios: Vec<f64>,
    bound: Bound,
}

/// Checks every limit for which both figures were measured.
pub fn check(table: &Table) -> Vec<Verdict> {
    let verdict = |section, title, row, [above, below]: [&str; 2], bound| {
        let rounds =
            table.values(section, row, above)?.iter().zip(table.values(section, row, below)?);
        let ratios = rounds.map(|(above, below)| above / below).collect();
        Some(Verdict { what: format!("{title}, {row} ({above} / {below})"), ratios, bound })
    };
    let bare = COMPARED_WITH_BARE
        .map(|(section, title, row, bound)| verdict(section, title, row, [MUTEX, BARE], bound));
    let rows = table.rows(GROWTH).into_iter();
    let growth = rows.map(|row| verdict(GROWTH, "growth", row, [MANY, FEW], IN_A_LARGER_CROWD));
    bare.into_iter().chain(growth).flatten().collect()
}

impl Verdict {
    /// A load without samples has no ratio (NaN), and misses its limit.
    pub fn is_met(&self) -> bool {
        self.ratios.iter().any(|&ratio| match self.bound {
            AtLeast(limit) => ratio >= limit,
            AtMost(limit) => ratio <= limit,
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = if self.is_met() { "met" } else { "MISSED" };
        let ratios: Vec<_> = self.ratios.iter().map(|ratio| format!("{ratio:.2}")).collect();
        write!(f, "{result}: {}: {}; ", self.what, ratios.join(", "))?;
        match self.bound {
            AtLeast(limit) => write!(f, "has to be at least {limit:.2}"),
            AtMost(limit) => write!(f, "has to be at most {limit:.2}"),
        }
    }
}
