//! The server that the preflight examines.

use leasehold_lua::{Call, Keys, ObjectName, Reply};

use crate::backend::{Address, twice};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::Core;
use crate::random::random;

#[derive(Clone, Copy)]
pub(super) struct Examined<'a> {
    pub(super) core: &'a Core,
    pub(super) server: &'a Address,
}

impl Examined<'_> {
    pub(super) async fn command(self, words: &[&[u8]]) -> Result<Reply, BackendError> {
        self.core.background.command(self.server, words).await.map_err(|failure| failure.error)
    }

    pub(super) async fn call(self, call: &Call) -> Result<Reply, BackendError> {
        let within = self.core.settings.timeouts.response;
        twice(|| self.core.background.call(call, within)).await.map_err(|failure| failure.error)
    }

    /// The keys of `count` locks with random names, at this server if it has any slots to speak of.
    pub(super) fn locks(self, kind: &str, count: u16) -> Vec<Keys> {
        let (prefix, random) = (&self.core.settings.prefix, random());
        let keys_of = |number| {
            let name = format!("preflight-{random:016x}-{number}");
            Keys::new(ObjectName { prefix, kind, group: None, name: name.as_bytes() })
        };
        let mut locks = self.core.topology.spread(self.server, count, keys_of);
        if locks.is_empty() {
            locks.push(keys_of(0));
        }
        locks
    }

    /// The keys of one such lock.
    pub(super) fn lock(self, kind: &str) -> Keys {
        self.locks(kind, 1).swap_remove(0)
    }

    /// The limit and the token of a lock would stay for a while. If the user may not delete them, they do.
    pub(super) async fn remove(self, keys: &Keys) {
        drop(self.command(&[b"DEL", &keys.holds, &keys.token]).await);
    }
}

/// Passes on an error that ends the preflight. Any other one is a refusal, which becomes a finding.
pub(super) fn refusal(error: BackendError) -> Result<BackendError, BackendError> {
    use BackendErrorKind::{Auth, Tls, Unreachable};
    if matches!(error.kind(), Unreachable | Auth | Tls) { Err(error) } else { Ok(error) }
}
