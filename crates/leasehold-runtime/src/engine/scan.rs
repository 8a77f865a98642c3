//! For operators: finds locks, latches and jobs by running `SCAN` on every master.

use leasehold_lua::FoundName;
use leasehold_lua::keys::LAYOUT;

use super::masters::{Master, pattern_for};
use crate::error::BackendError;
use crate::name::Name;
use crate::session::Session;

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
    masters: Vec<Master>,
    cursor: Option<Vec<u8>>,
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
        Ok(Self {
            session: session.clone(),
            masters: Master::owners(session).await?,
            cursor: None,
            pattern: pattern_for(&[session.prefix(), LAYOUT.as_bytes(), b":"].concat()),
            suffix: b"",
        })
    }

    /// Finds only the locks that have a queue.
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
        let keys = master.scan(&mut self.cursor, &self.pattern).await?;
        if self.cursor.is_none() {
            self.masters.pop();
        }
        Ok(Some(keys.iter().filter_map(|key| self.read(key)).collect()))
    }

    fn read(&self, key: &[u8]) -> Option<Found> {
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
