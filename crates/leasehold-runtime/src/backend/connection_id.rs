//! The identity of a connection, for code that must notice when one is replaced.

use std::sync::Weak;

/// Tells a connection from all others, even after it has closed.
#[derive(Clone)]
pub(crate) struct ConnectionId(pub(super) Weak<dyn Send + Sync>);

impl PartialEq for ConnectionId {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}
