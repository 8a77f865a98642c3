//! Helpers for `Session::preflight`, which tests whether a server is fit for locks: sending commands to the examined
//! master, and naming throwaway locks on it.

use std::iter::repeat_with;

use leasehold_lua::{Call, Keys, ObjectName, Reply};

use crate::backend::{Address, twice};
use crate::error::{BackendError, BackendErrorKind};
use crate::handle::Core;
use crate::random::random;

/// Bounds the searches for lock names in a master's slots. If it has a single slot, about half of them find no name.
const MAX_SEARCHES: usize = 32;

/// The master that is being examined, and the session that reaches it.
#[derive(Clone, Copy)]
pub(super) struct Examined<'a> {
    pub(super) core: &'a Core,
    pub(super) server: &'a Address,
}

impl Examined<'_> {
    pub(super) async fn command(self, words: &[&[u8]]) -> Result<Reply, BackendError> {
        self.core.background.command(self.server, words).await.map_err(|failure| failure.error)
    }

    /// Runs a script on the master of its keys. Retries once if the call needs a new connection.
    pub(super) async fn call(self, call: &Call) -> Result<Reply, BackendError> {
        let within = self.core.settings.timeouts.response;
        twice(|| self.core.background.call(call, within)).await.map_err(|failure| failure.error)
    }

    /// Whether a call has failed only because its slot is moving. `ASK` counts only for a cluster session. Any other
    /// session can't follow the slot, so its calls would still fail after the move.
    pub(super) fn is_slot_moving(self, error: &BackendError) -> bool {
        error.code() == "TRYAGAIN" || (error.code() == "ASK" && self.core.topology.is_cluster())
    }

    /// Returns the keys of up to `count` randomly named locks whose slots belong to this master. If no such name is
    /// found, returns the keys of one lock in any slot.
    pub(super) fn locks(self, kind: &str, count: u16) -> Vec<Keys> {
        let prefix = &self.core.settings.prefix;
        let keys_of = |random: u64, number| {
            let name = format!("preflight-{random:016x}-{number}");
            Keys::new(ObjectName { prefix, kind, group: None, name: name.as_bytes() })
        };
        let search = |random| {
            self.core.topology.spread(self.server, count, |number| keys_of(random, number))
        };
        let mut searches = repeat_with(random).take(MAX_SEARCHES).map(search);
        searches.find(|locks| !locks.is_empty()).unwrap_or_else(|| vec![keys_of(random(), 0)])
    }

    /// Returns the keys of one randomly named lock, chosen as in `locks`.
    pub(super) fn lock(self, kind: &str) -> Keys {
        self.locks(kind, 1).swap_remove(0)
    }

    /// Deletes a lock's fencing token and a semaphore's limit, which outlast a release. If `DEL` fails, they expire.
    pub(super) async fn remove(self, keys: &Keys) {
        drop(self.command(&[b"DEL", &keys.holds, &keys.token]).await);
    }
}

/// Classifies an error: `Err` aborts the preflight, and `Ok` is a refusal that the caller reports as a finding.
pub(super) fn refusal(error: BackendError) -> Result<BackendError, BackendError> {
    use BackendErrorKind::{Auth, Tls, Unreachable};
    if matches!(error.kind(), Unreachable | Auth | Tls) { Err(error) } else { Ok(error) }
}
