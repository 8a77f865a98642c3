//! The results, as Markdown for people and as JSON for programs.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::build::{LAST_RELEASE, Versions};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Table {
    /// Where it was measured.
    pub machine: String,
    pub versions: Versions,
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
    /// One for each round. A round without a figure keeps its place, so that ratios pair the right ones.
    values: Vec<Option<f64>>,
    pub kind: Kind,
}

/// How the rounds of a cell are summed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// By their median.
    Figure,
    /// By their median and quartiles.
    Ratio,
    /// By the worst of them. These counts should be zero, so their section is a sentence instead of a table.
    Incidents,
}

impl Table {
    pub fn new(machine: String) -> Self {
        Self { machine, versions: Versions::from_environment(), ..Self::default() }
    }

    /// Adds the figure of a round, or NaN if it has none.
    pub fn add(&mut self, place: [&str; 3], value: f64) {
        self.extend(Kind::Figure, place, [value]);
    }

    /// Adds how often something went wrong in a round.
    pub fn add_incidents(&mut self, place: [&str; 3], count: f64) {
        self.extend(Kind::Incidents, place, [count]);
    }

    /// Adds the ratio of a round, for two figures that have no cells.
    pub fn add_quotient(&mut self, place: [&str; 3], ratio: f64) {
        self.extend(Kind::Ratio, place, [ratio]);
    }

    /// Adds a column that divides two others.
    pub fn add_ratio(&mut self, section: &str, above: &str, below: &str) {
        let column = ratio(above, below);
        for row in self.rows(section).into_iter().map(String::from).collect::<Vec<_>>() {
            self.divide([section, &row, &column], [section, &row, above], [section, &row, below]);
        }
    }

    /// Adds a cell that divides two others within each round, if the first was tried and the second has figures.
    pub fn divide(&mut self, place: [&str; 3], above: [&str; 3], below: [&str; 3]) {
        let Some(above) = self.cell(above) else { return };
        let Some(below) = self.cell(below).filter(|cell| cell.has_figures()) else { return };
        let ratios: Vec<_> = above.beside(below).map(|(a, b)| a / b).collect();
        self.extend(Kind::Ratio, place, ratios);
    }

    fn extend(&mut self, kind: Kind, place: [&str; 3], values: impl IntoIterator<Item = f64>) {
        let values = values.into_iter().map(|value| value.is_finite().then_some(value));
        if let Some(cell) = self.cells.iter_mut().find(|cell| cell.is_at(place)) {
            return cell.values.extend(values);
        }
        let [section, row, column] = place.map(String::from);
        self.cells.push(Cell { section, row, column, values: values.collect(), kind });
    }

    /// The cell at a section, a row and a column.
    pub fn cell(&self, place: [&str; 3]) -> Option<&Cell> {
        self.cells.iter().find(|cell| cell.is_at(place))
    }

    /// The rows of a section.
    pub fn rows(&self, section: &str) -> Vec<&str> {
        distinct(self.cells.iter().filter(|cell| cell.section == section).map(|cell| &*cell.row))
    }

    /// The value of a cell, if it has any.
    pub fn value(&self, section: &str, row: &str, column: &str) -> Option<f64> {
        Some(self.cell([section, row, column])?.value()).filter(|value| !value.is_nan())
    }
}

impl Cell {
    /// NaN if no round has a figure.
    pub fn value(&self) -> f64 {
        quantile(&self.figures(), if self.kind == Kind::Incidents { 1.0 } else { 0.5 })
    }

    pub fn has_figures(&self) -> bool {
        self.values.iter().any(Option::is_some)
    }

    /// The figures of both cells, from the rounds in which each has one.
    pub fn beside(&self, other: &Self) -> impl Iterator<Item = (f64, f64)> {
        self.values.iter().zip(&other.values).filter_map(|(one, other)| one.zip(*other))
    }

    fn figures(&self) -> Vec<f64> {
        self.values.iter().flatten().copied().collect()
    }

    fn is_at(&self, [section, row, column]: [&str; 3]) -> bool {
        self.section == section && self.row == row && self.column == column
    }
}

/// For example "12,300", or "0.98 (0.95–1.04)" for a ratio.
impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value();
        let [low, high] = [0.25, 0.75].map(|share| quantile(&self.figures(), share));
        match (self.kind, self.figures().len()) {
            (_, 0) => f.write_str("no figure"),
            (Kind::Ratio, 1) => write!(f, "{value:.2}"),
            (Kind::Ratio, _) => write!(f, "{value:.2} ({low:.2}–{high:.2})"),
            _ => f.write_str(&readable(value)),
        }
    }
}

/// Markdown that is also readable in a terminal.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        for section in distinct(self.cells.iter().map(|cell| &*cell.section)) {
            let cells: Vec<_> = self.cells.iter().filter(|cell| cell.section == section).collect();
            if cells[0].kind == Kind::Incidents {
                writeln!(f, "\n{section}: {}", describe_incidents(&cells))?;
            } else {
                writeln!(f, "\n### {section}\n")?;
                write_aligned(f, &grid(&cells, &self.versions))?;
            }
            for failure in self.failures.iter().filter(|failure| failure.section == section) {
                writeln!(f, "\n{failure}")?;
            }
        }
        Ok(())
    }
}

fn describe_incidents(cells: &[&Cell]) -> String {
    let affected = cells.iter().filter(|cell| cell.value() > 0.0);
    let list: String =
        affected.map(|cell| format!("\n- {}, {}: up to {cell}", cell.row, cell.column)).collect();
    if list.is_empty() {
        "none in any run.".into()
    } else {
        format!("none, except in these runs.\n{list}")
    }
}

/// The texts of a table, line by line. Unless everything was measured once, the last column has the number of rounds.
fn grid(cells: &[&Cell], Versions { tree, last }: &Versions) -> Vec<Vec<String>> {
    let columns = distinct(cells.iter().map(|cell| &*cell.column));
    let has_rounds = cells.iter().any(|cell| cell.values.len() > 1);
    let compares = columns.contains(&LAST_RELEASE) || cells[0].section.contains(LAST_RELEASE);
    let corner = if compares { format!("{tree} beside {last}") } else { tree.clone() };
    let titles =
        [corner.as_str()].into_iter().chain(columns.clone()).chain(has_rounds.then_some("rounds"));
    let mut lines = vec![titles.map(String::from).collect()];
    for row in distinct(cells.iter().map(|cell| &*cell.row)) {
        let in_row = || cells.iter().filter(|cell| cell.row == row);
        let mut line = vec![row.to_owned()];
        for column in &columns {
            let cell = in_row().find(|cell| cell.column == *column);
            line.push(cell.map(ToString::to_string).unwrap_or_default());
        }
        if has_rounds {
            line.push(in_row().map(|cell| cell.values.len()).max().unwrap_or(0).to_string());
        }
        lines.push(line);
    }
    lines
}

fn write_aligned(f: &mut fmt::Formatter<'_>, lines: &[Vec<String>]) -> fmt::Result {
    let width = |at: usize| lines.iter().map(|line| line[at].chars().count()).max().unwrap_or(0);
    for (number, line) in lines.iter().enumerate() {
        write!(f, "| {:1$} |", line[0], width(0))?;
        for (at, text) in line.iter().enumerate().skip(1) {
            write!(f, " {text:>0$} |", width(at))?;
        }
        writeln!(f)?;
        if number == 0 {
            let rules: String =
                (1..line.len()).map(|at| "-".repeat(width(at) + 1) + ":|").collect();
            writeln!(f, "|{}|{rules}", "-".repeat(width(0) + 2))?;
        }
    }
    Ok(())
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} could not be measured: {}", self.what, self.why)
    }
}

/// The title of the column that divides two others.
pub fn ratio(above: &str, below: &str) -> String {
    format!("{above} / {below}")
}

/// The smallest value that at least this share of all values don't exceed, or NaN if there are none.
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or(f64::NAN)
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
