//! Writes losses and lasting errors to standard error, if neither a callback nor a log takes them.

use std::fmt::Display;
use std::io::{Write, stderr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::clock::{Moment, now};

const PERIOD: Duration = Duration::from_secs(60);
const LINES_PER_PERIOD: usize = 10;

/// A session's share of standard error.
#[derive(Default)]
pub(crate) struct Unheard(Mutex<Budget>);

#[derive(Default)]
struct Budget {
    period_end: Option<Moment>,
    /// The texts of this period. A repeat must not crowd out other news.
    written: Vec<String>,
    left_out: u64,
}

impl Unheard {
    /// May block, so the session's thread must leave it to the reporter.
    pub(crate) fn write(&self, text: &dyn Display) {
        let line = self.0.lock().unwrap_or_else(PoisonError::into_inner).line(text, now());
        if let Some(line) = line.filter(|_| !crate::simulation::is_running()) {
            drop(stderr().write_all(line.as_bytes()));
        }
    }
}

impl Budget {
    fn line(&mut self, text: &dyn Display, at: Moment) -> Option<String> {
        if self.period_end.is_none_or(|end| end <= at) {
            (self.period_end, self.written) = (Some(at.plus(PERIOD)), Vec::new());
        }
        let text = text.to_string();
        if self.written.len() == LINES_PER_PERIOD || self.written.contains(&text) {
            self.left_out += 1;
            return None;
        }
        self.written.push(text.clone());
        let remark = match self.written.len() {
            1 if self.left_out > 0 => {
                &format!(" ({} lines were left out)", std::mem::take(&mut self.left_out))
            }
            LINES_PER_PERIOD => " (no more lines for up to a minute)",
            _ => "",
        };
        Some(format!("leasehold: {text}{remark}\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_cut_and_counted() {
        let mut budget = Budget::default();
        let lines =
            Vec::from_iter((0..1000).filter_map(|it| budget.line(&(it / 2), Moment::FIRST)));
        assert_eq!(lines[0], "leasehold: 0\n");
        assert_eq!(lines[9..], ["leasehold: 9 (no more lines for up to a minute)\n"]);
        let later = budget.line(&"a", Moment::FIRST.plus(PERIOD));
        assert_eq!(later.unwrap(), "leasehold: a (990 lines were left out)\n");
    }
}
