//! The results, as Markdown for people and as JSON for programs.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Table {
    /// Where it was measured.
    pub machine: String,
    pub cells: Vec<Cell>,
    pub failures: Vec<Failure>,
}

/// A load that has no figures.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    pub section: String,
    pub what: String,
    pub why: String,
    /// Whether leasehold has failed, and not another library.
    pub is_ours: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Cell {
    pub section: String,
    pub row: String,
    pub column: String,
    /// One for each round that has measured it.
    pub values: Vec<f64>,
}

impl Table {
    pub fn new(machine: String) -> Self {
        Self { machine, ..Self::default() }
    }

    /// Adds the figure of a round. Without a figure (NaN), the cell only gets its place.
    pub fn add(&mut self, [section, row, column]: [&str; 3], value: f64) {
        let value = Some(value).filter(|value| value.is_finite());
        match self.cells.iter_mut().find(|cell| cell.is(section, row, column)) {
            Some(cell) => cell.values.extend(value),
            None => self.cells.push(Cell {
                section: section.into(),
                row: row.into(),
                column: column.into(),
                values: value.into_iter().collect(),
            }),
        }
    }

    /// Adds a column that divides the values of two others.
    pub fn add_ratio(&mut self, section: &str, above: &str, below: &str) {
        let rows = self.cells.iter().filter(|cell| cell.section == section && cell.column == above);
        for row in rows.map(|cell| cell.row.clone()).collect::<Vec<_>>() {
            let values =
                [above, below].map(|column| self.value(section, &row, column).unwrap_or(f64::NAN));
            self.add([section, &row, &format!("{above} / {below}")], values[0] / values[1]);
        }
    }

    /// Adds a column that divides the values of two others within each round.
    pub fn add_median_ratio(&mut self, section: &str, above: &str, below: &str) {
        for row in self.rows(section).into_iter().map(String::from).collect::<Vec<_>>() {
            for ratio in self.ratios(section, &row, above, below).unwrap_or_default() {
                self.add([section, &row, &format!("{above} / {below}")], ratio);
            }
        }
    }

    /// The ratio of two columns in each round. `None` if the second has no figures, or the first was not tried.
    pub fn ratios(&self, section: &str, row: &str, above: &str, below: &str) -> Option<Vec<f64>> {
        let below = self.values(section, row, below).filter(|values| !values.is_empty())?;
        let rounds = self.values(section, row, above)?.iter().zip(below);
        Some(rounds.map(|(above, below)| above / below).collect())
    }

    /// The rows of a section.
    pub fn rows(&self, section: &str) -> Vec<&str> {
        distinct(self.cells.iter().filter(|cell| cell.section == section).map(|cell| &*cell.row))
    }

    /// The value of each round.
    pub fn values(&self, section: &str, row: &str, column: &str) -> Option<&[f64]> {
        Some(&self.cells.iter().find(|cell| cell.is(section, row, column))?.values)
    }

    /// The median of all rounds.
    pub fn value(&self, section: &str, row: &str, column: &str) -> Option<f64> {
        let values = self.values(section, row, column).filter(|values| !values.is_empty())?;
        Some(quantile(values, 0.5))
    }
}

impl Cell {
    fn is(&self, section: &str, row: &str, column: &str) -> bool {
        self.section == section && self.row == row && self.column == column
    }
}

/// Markdown that is also readable in a terminal.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        for section in distinct(self.cells.iter().map(|cell| &*cell.section)) {
            let cells = || self.cells.iter().filter(|cell| cell.section == section);
            let columns = distinct(cells().map(|cell| &*cell.column));
            let rows = self.rows(section);
            let width = rows.iter().map(|row| row.chars().count()).max().unwrap_or_default();
            writeln!(f, "\n### {section}\n\n| {:width$} | {} |", "", columns.join(" | "))?;
            let lines = columns.iter().map(|column| format!("{}:|", "-".repeat(column.len() + 1)));
            writeln!(f, "|-{:-<width$}-|{}", "", lines.collect::<String>())?;
            for row in rows {
                write!(f, "| {row:width$} |")?;
                for column in &columns {
                    let value = self.value(section, row, column).map(readable).unwrap_or_default();
                    write!(f, " {value:>0$} |", column.len())?;
                }
                writeln!(f)?;
            }
            for failure in self.failures.iter().filter(|failure| failure.section == section) {
                writeln!(f, "\n{failure}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} could not be measured: {}", self.what, self.why)
    }
}

/// The value that this share of all values is below, or NaN if there are none.
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().saturating_sub(1);
    sorted.get((last as f64 * share).round() as usize).copied().unwrap_or(f64::NAN)
}

fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut distinct = Vec::new();
    for name in names {
        if !distinct.contains(&name) {
            distinct.push(name);
        }
    }
    distinct
}

/// Three digits are as many as a measurement deserves: 12,300 or 12.3 or 0.12.
pub fn readable(value: f64) -> String {
    let digits = match value {
        _ if value.fract() == 0.0 || value >= 99.95 => 0,
        9.995.. => 1,
        _ => 2,
    };
    let unit = 10_f64.powf((value.max(1.0).log10().floor() - 2.0).max(0.0));
    let text =
        format!("{:.digits$}", if digits == 0 { (value / unit).round() * unit } else { value });
    if digits > 0 {
        return text;
    }
    let groups = text.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(",")
}
