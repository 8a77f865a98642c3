//! Every check is a case of a promise. It is counted, so that a promise that is hardly ever checked gets noticed.

use std::fmt;

use super::Checker;
use crate::promises::{Promise, Tally};

/// A situation in which a promise applies.
#[derive(Debug)]
#[must_use = "a case counts only when it is judged"]
pub(crate) struct Case<'a> {
    checker: &'a Checker,
    promise: Promise,
    is_excused: bool,
}

impl Checker {
    /// Call this whenever the promise applies, not only when it looks broken.
    pub(crate) fn case(&self, promise: Promise) -> Case<'_> {
        Case { checker: self, promise, is_excused: false }
    }

    pub(crate) fn tally(&self) -> Tally {
        self.tally.lock().clone()
    }

    /// Waits for the first broken promise.
    pub(crate) async fn failed(&self) -> String {
        let mut problem = self.problem.subscribe();
        let found = problem.wait_for(Option::is_some).await;
        found.expect("the sender exists").clone().expect("wait_for has checked it")
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.borrow().clone()
    }

    fn fail(&self, problem: &str) {
        self.log.add(format_args!("PROBLEM: {problem}"));
        self.problem.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert_with(|| problem.to_owned());
            is_first
        });
    }
}

impl Case<'_> {
    /// A fault may have broken the promise in this case.
    pub(crate) fn excused_if(self, is_excused: bool) -> Self {
        Self { is_excused: self.is_excused || is_excused, ..self }
    }

    /// Ends the run if the promise is broken and has no excuse.
    pub(crate) fn fails_if(self, is_broken: bool, problem: fmt::Arguments<'_>) {
        self.fails_with(is_broken.then(|| problem.to_string()));
    }

    /// Ends the run if there is a problem that has no excuse.
    pub(crate) fn fails_with(self, problem: Option<String>) {
        let mut tally = self.checker.tally.lock();
        let cases = tally.entry(self.promise).or_default();
        *if self.is_excused { &mut cases.excused } else { &mut cases.checked } += 1;
        cases.broken += u64::from(self.is_excused && problem.is_some());
        if let Some(problem) = problem.filter(|_| !self.is_excused) {
            self.checker.fail(&problem);
        }
    }
}
