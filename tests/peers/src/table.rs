//! The results, as Markdown for people and as JSON for programs.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Table {
    /// Where it was measured.
    pub machine: String,
    pub cells: Vec<Cell>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Cell {
    pub section: String,
    pub row: String,
    pub column: String,
    /// One for each round.
    pub values: Vec<f64>,
}

impl Table {
    pub fn add(&mut self, [section, row, column]: [&str; 3], value: f64) {
        match self.cells.iter_mut().find(|cell| cell.is(section, row, column)) {
            Some(cell) => cell.values.push(value),
            None => self.cells.push(Cell {
                section: section.into(),
                row: row.into(),
                column: column.into(),
                values: vec![value],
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
        let mut sorted = self.values(section, row, column)?.to_vec();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied()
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
                    let value = self.value(section, row, column).filter(|value| !value.is_nan());
                    let value = value.map(readable).unwrap_or_default();
                    write!(f, " {value:>0$} |", column.len())?;
                }
                writeln!(f)?;
            }
        }
        Ok(())
    }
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
