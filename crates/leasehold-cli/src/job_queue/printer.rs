//! Prints a listing of jobs, at its end or in parts.

use super::rows::{JobRow, Jobs, Listed};
use crate::failure::Failure;
use crate::report::{Output, json, print};

/// A table is laid out in memory, so a streamed one starts anew after this many rows.
const ROWS_PER_TABLE: usize = 1000;

pub(super) struct Printer<'a> {
    output: &'a Output,
    is_streamed: bool,
    jobs: Vec<Listed>,
    has_begun_json: bool,
}

impl<'a> Printer<'a> {
    pub(super) fn new(output: &'a Output, is_streamed: bool) -> Self {
        Self { output, is_streamed, jobs: Vec::new(), has_begun_json: false }
    }

    pub(super) fn add(&mut self, job: Listed) -> Result<(), Failure> {
        self.jobs.push(job);
        match (self.is_streamed, self.output.is_json()) {
            (true, true) => self.print_json(),
            (true, false) if self.jobs.len() == ROWS_PER_TABLE => self.print_whole(true).map(drop),
            _ => Ok(()),
        }
    }

    /// Until this is called, streamed JSON is invalid. So no program takes a failed listing for a whole one.
    pub(super) fn finish(mut self, more: bool) -> Result<u8, Failure> {
        if self.output.is_json() {
            self.print_json()?;
        }
        if self.has_begun_json {
            return print(format!("\n  ],\n  \"more\": {more}\n}}\n").as_bytes());
        }
        self.print_whole(more)
    }

    /// Converts one job at a time, to save memory.
    fn print_json(&mut self) -> Result<(), Failure> {
        for job in self.jobs.drain(..) {
            let before =
                if self.has_begun_json { "," } else { "{\n  \"version\": 1,\n  \"jobs\": [" };
            self.has_begun_json = true;
            let row = json(&JobRow::of(job))?.replace('\n', "\n    ");
            print(format!("{before}\n    {row}").as_bytes())?;
        }
        Ok(())
    }

    fn print_whole(&mut self, more: bool) -> Result<u8, Failure> {
        let jobs = self.jobs.drain(..).map(JobRow::of).collect();
        self.output.print(Jobs { jobs, more }, Jobs::table)
    }
}
