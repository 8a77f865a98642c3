//! For operators: finds locks, latches and jobs by running `SCAN` on every master.

use leasehold_lua::keys::LAYOUT;
use leasehold_lua::{FoundName, Reply};

use crate::backend::Address;
use crate::error::BackendError;
use crate::name::Name;
use crate::session::Session;

/// How many keys one step visits. That takes the server less than a millisecond.
const KEYS_PER_STEP: &[u8] = b"1000";

/// A lock, semaphore or latch that a [`Scan`] has found.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Found {
    /// Its kind, as in its key: `mutex`, `fair`, `rwlock`, `semaphore`, `latch`, `quorum` or `job`.
    pub kind: String,
    /// Its name.
    pub name: Name,
}

/// Finds the locks that are held, the semaphores that are or were just in use, the armed latches and the records of
/// jobs, with the prefix of the session.
///
/// It looks at every key of every master, in small steps that block nobody. The Redis user needs `+scan`.
#[derive(Debug)]
pub struct Scan {
    session: Session,
    /// The masters that are not finished yet. The last one is next.
    masters: Vec<Address>,
    cursor: Vec<u8>,
    pattern: Vec<u8>,
    /// The suffix of the keys to search for; empty for an object's main key.
    suffix: &'static [u8],
}

impl Scan {
    /// Begins a scan. No round trip for a single server.
    ///
    /// # Errors
    /// [`BackendError`] if the masters of a cluster cannot be found, or a lazy session has not connected.
    pub async fn begin(session: &Session) -> Result<Self, BackendError> {
        session.handle.core.check_open().await.map_err(|failure| failure.error)?;
        let masters = session.handle.core.background.masters().await;
        let mut pattern = Vec::new();
        for &byte in session.prefix() {
            if matches!(byte, b'*' | b'?' | b'[' | b']' | b'\\') {
                pattern.push(b'\\');
            }
            pattern.push(byte);
        }
        pattern.extend_from_slice(format!("{LAYOUT}:*").as_bytes());
        Ok(Self {
            session: session.clone(),
            masters: masters.map_err(|failure| failure.error)?,
            cursor: b"0".to_vec(),
            pattern,
            suffix: b"",
        })
    }

    /// Finds only the locks that have a queue.
    #[doc(hidden)]
    #[must_use]
    pub fn only_awaited(mut self) -> Self {
        self.suffix = b":queue";
        self.pattern.extend_from_slice(self.suffix);
        self
    }

    /// The objects that the next step finds, which may be none; `None` after the last one. One round trip. An object
    /// can be found twice.
    ///
    /// # Errors
    /// [`BackendError`] if Redis is unreachable, or refuses the call. Calling it again repeats the step.
    pub async fn step(&mut self) -> Result<Option<Vec<Found>>, BackendError> {
        let Some(master) = self.masters.last() else { return Ok(None) };
        let words: [&[u8]; 6] =
            [b"SCAN", &self.cursor, b"MATCH", &self.pattern, b"COUNT", KEYS_PER_STEP];
        self.session.handle.core.opener.check()?;
        let reply = self.session.handle.core.background.command(master, &words).await;
        let Reply::List(parts) = reply.map_err(|failure| failure.error)? else {
            return Err(BackendError::unexpected("SCAN replied without a list"));
        };
        let [Reply::Bytes(cursor), Reply::List(keys)] = &*parts else {
            return Err(BackendError::unexpected("SCAN replied with another list"));
        };
        self.cursor.clone_from(cursor);
        if self.cursor == b"0" {
            self.masters.pop();
        }
        Ok(Some(keys.iter().filter_map(|key| self.read(key)).collect()))
    }

    fn read(&self, key: &Reply) -> Option<Found> {
        let Reply::Bytes(key) = key else { return None };
        let key = key.strip_suffix(self.suffix)?;
        let key = key.strip_suffix(b":jobs").unwrap_or(key); // A damaged job queue may have no other key.
        let FoundName { kind, group, name } = FoundName::read(self.session.prefix(), key)?;
        let name = match group {
            Some(group) => Name::in_group(group, name),
            None => Name::new(name),
        };
        Some(Found { kind, name })
    }
}
