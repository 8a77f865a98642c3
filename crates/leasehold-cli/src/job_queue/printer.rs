//! Prints a listing of jobs, at its end or in parts.

use super::rows::{JobRow, Jobs};
use crate::failure::Failure;
use crate::report::{Output, json, print};

/// A table is laid out in memory, so a streamed one starts anew after this many rows.
const ROWS_PER_TABLE: usize = 1000;

pub(super) struct Printer<'a> {
    output: &'a Output,
    is_streamed: bool,
    rows: Vec<JobRow>,
    has_begun_json: bool,
}

impl<'a> Printer<'a> {
    pub(super) fn new(output: &'a Output, is_streamed: bool) -> Self {
        Self { output, is_streamed, rows: Vec::new(), has_begun_json: false }
    }

    pub(super) fn add(&mut self, row: JobRow) -> Result<(), Failure> {
        if self.is_streamed && self.output.is_json() {
            let before =
                if self.has_begun_json { "," } else { "{\n  \"version\": 1,\n  \"jobs\": [" };
            self.has_begun_json = true;
            let row = json(&row)?.replace('\n', "\n    ");
            return print(format!("{before}\n    {row}").as_bytes()).map(drop);
        }
        self.rows.push(row);
        if self.is_streamed && self.rows.len() == ROWS_PER_TABLE {
            let jobs = std::mem::take(&mut self.rows);
            self.output.print(Jobs { jobs, more: true }, Jobs::table)?;
        }
        Ok(())
    }

    /// Until this is called, streamed JSON is invalid. So no program takes a failed listing for a whole one.
    pub(super) fn finish(self, more: bool) -> Result<u8, Failure> {
        if self.has_begun_json {
            return print(format!("\n  ],\n  \"more\": {more}\n}}\n").as_bytes());
        }
        self.output.print(Jobs { jobs: self.rows, more }, Jobs::table)
    }
}
