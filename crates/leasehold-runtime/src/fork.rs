//! Detects that a session is used in a forked child process.
//!
//! A forked child has a copy of each session, but not the session's thread. The child shares the sockets with its
//! parent, and a mutex that another thread held during the fork stays locked forever. So the child must not touch the
//! session's state: calls fail early, and destructors leak instead of cleaning up.

use crate::error::{BackendError, BackendErrorKind};

/// Identifies the process that opened a session. Uses a fork counter, because `getpid` would slow every call down.
pub(crate) struct Opener(forkguard::Guard);

impl Opener {
    pub(crate) fn this_process() -> Self {
        Self(forkguard::new())
    }

    /// Whether the caller runs in a forked child of the process that opened the session.
    pub(crate) fn is_forked_child(&self) -> bool {
        // `detected_fork` reports each fork only once per guard, so it is called on a clone.
        self.0.clone().detected_fork()
    }

    /// Returns an error in a forked child.
    pub(crate) fn check(&self) -> Result<(), BackendError> {
        if self.is_forked_child() { Err(inherited()) } else { Ok(()) }
    }
}

#[cold]
fn inherited() -> BackendError {
    let text = "it has no thread in a forked process; open a new session after the fork";
    BackendError::new(BackendErrorKind::Closed, text)
}
