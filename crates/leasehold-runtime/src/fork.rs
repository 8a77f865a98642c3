//! Noticing a fork.
//!
//! A forked child has a copy of each session, but not its thread. It shares the sockets with its parent, and a mutex that
//! another thread held during the fork stays locked forever. So the child must not touch the session at all: calls fail
//! first, and what it drops is leaked.

use crate::error::{BackendError, BackendErrorKind};

/// The process that has opened a session. Each question takes a system call.
#[derive(Clone, Copy)]
pub(crate) struct Opener(u32);

impl Opener {
    pub(crate) fn this_process() -> Self {
        Self(std::process::id())
    }

    /// Whether the caller is in another process, which has inherited the session.
    pub(crate) fn is_elsewhere(self) -> bool {
        std::process::id() != self.0
    }

    /// Fails in such a process.
    pub(crate) fn check(self) -> Result<(), BackendError> {
        if self.is_elsewhere() { Err(inherited()) } else { Ok(()) }
    }
}

#[cold]
fn inherited() -> BackendError {
    let text = "it has no thread in a forked process; open a new session after the fork";
    BackendError::new(BackendErrorKind::Closed, text)
}
