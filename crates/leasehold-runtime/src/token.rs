//! Fencing tokens.

use std::fmt;
use std::str::FromStr;

use crate::config_error::ConfigError;

/// A number that grows with every grant of a lock. Store it beside your data, and let the database check it.
///
/// A lock with a lease cannot protect data alone: a process that was paused for longer than its lease may still write.
/// So the database has to refuse every write whose token is **smaller** than the stored one, and accept an **equal**
/// one, because the same holder may write several times. Compare them as numbers, not as text.
///
/// If you read, decide and then write, store the token **when you read**. Otherwise a late write of the former holder
/// can arrive between your read and your write, and you would overwrite it.
/// The page *Loss and fencing* in the guide of the crate `leasehold` has the SQL for both cases.
///
/// To pass a token on, print it and [`parse`](str::parse) it again. With the feature `serde`, it is a number.
///
/// Source: Martin Kleppmann, *How to do distributed locking* (2016),
/// <https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html>.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct FencingToken(u64);

impl FencingToken {
    pub(crate) fn new(value: u64) -> Self {
        Self(value)
    }

    /// The number.
    pub fn get(self) -> u64 {
        self.0
    }

    /// The number as databases store it. Until the year 2255, a JSON number or a `double` can hold it exactly, too.
    pub fn as_i64(self) -> i64 {
        i64::try_from(self.0).unwrap_or(i64::MAX)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Reads what `Display` writes, such as the variable `LEASEHOLD_FENCE` of the command.
impl FromStr for FencingToken {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        // I19: the error omits the text, which may be an owner (a secret) that was passed by mistake.
        let given = || format!("another text of {} bytes", text.len());
        text.parse().map(Self).map_err(|_| ConfigError::new("token", "a whole number", given()))
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}
