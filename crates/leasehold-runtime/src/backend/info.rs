//! The reply to `INFO`. Hosted servers omit many of its fields, so every answer may be unknown.

use leasehold_lua::Reply;

use super::failure::Failure;

/// Sent before some calls, and again after their `WAIT`. [`check_same_history`] compares the replies.
pub(crate) const REPLICATION: [&[u8]; 2] = [b"INFO", b"replication"];

/// The default has no fields.
#[derive(Default)]
pub(crate) struct Info(String);

impl Info {
    pub(crate) fn read(reply: &Reply) -> Self {
        let Reply::Bytes(text) = reply else { return Self::default() };
        Self(String::from_utf8_lossy(text).into_owned())
    }

    pub(crate) fn get(&self, field: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
    }

    pub(crate) fn number(&self, field: &str) -> Option<u64> {
        self.get(field)?.parse().ok()
    }
}

/// Fails if the server's replication ID has changed between two replies to [`REPLICATION`] (I28).
///
/// `WAIT` compares only offsets. So it can confirm a write that the server has lost as a replica, before it was promoted
/// again. A server that hides its ID passes.
pub(crate) fn check_same_history(replies: [Result<Reply, Failure>; 2]) -> Result<(), Failure> {
    let [before, after] = replies.map(|reply| reply.as_ref().map(Info::read).unwrap_or_default());
    if before.get("master_replid") == after.get("master_replid") {
        return Ok(());
    }
    Err(Failure::no_master("the master was replaced before its replicas answered"))
}
