//! Keeps track of injected faults until they fire. A test whose fault never fires passes without testing anything.

use std::collections::BTreeMap;
use std::panic::Location;

/// A fault that has an effect only if a client runs into it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    ScriptReply,
    ForbiddenCommand,
    RefusedConnection,
    RemovedKey,
    /// For the process with this name.
    LostReply(String),
    /// For the process with this name.
    LostMessage(String),
}

/// The faults that have not fired, each with the line that injected it.
#[derive(Debug, Default)]
pub(super) struct Injected {
    waiting: BTreeMap<Fault, &'static Location<'static>>,
    /// Faults that were replaced by a later one of their kind.
    replaced: Vec<(Fault, &'static Location<'static>)>,
}

impl Injected {
    #[track_caller]
    pub(super) fn add(&mut self, fault: Fault) {
        self.replaced.extend(self.waiting.remove_entry(&fault));
        self.waiting.insert(fault, Location::caller());
    }

    pub(super) fn fire(&mut self, fault: &Fault) {
        self.waiting.remove(fault);
    }

    pub(super) fn is_waiting(&self, fault: &Fault) -> bool {
        self.waiting.contains_key(fault)
    }

    /// Describes each fault that has not fired.
    pub(super) fn unfired(&self) -> Vec<String> {
        let replaced = self.replaced.iter().map(|(fault, line)| (fault, line));
        replaced.chain(&self.waiting).map(|(fault, line)| format!("{fault:?} at {line}")).collect()
    }
}
