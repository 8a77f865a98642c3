//! Noticing a fork.
//!
//! A forked child has a copy of each session, but not its thread. It shares the sockets with its parent, and a mutex that
//! another thread held during the fork stays locked forever. So the child must not touch the session at all: calls fail
//! first, and what it drops is leaked.

use crate::error::{BackendError, BackendErrorKind};

/// The process that has opened a session. It counts forks, because asking for the pid would slow every call down.
pub(crate) struct Opener(forkguard::Guard);

impl Opener {
    pub(crate) fn this_process() -> Self {
        Self(forkguard::new())
    }

    /// Whether the caller is in another process, which has inherited the session.
    pub(crate) fn is_elsewhere(&self) -> bool {
        // A guard reports a fork only once, so a copy is asked.
        self.0.clone().detected_fork()
    }

    /// Fails in such a process.
    pub(crate) fn check(&self) -> Result<(), BackendError> {
        if self.is_elsewhere() { Err(inherited()) } else { Ok(()) }
    }
}

#[cold]
fn inherited() -> BackendError {
    let text = "it has no thread in a forked process; open a new session after the fork";
    BackendError::new(BackendErrorKind::Closed, text)
}
