//! The errors of commands, in the words of Redis.

use std::borrow::Cow;

/// The text of an error reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    #[error("ERR value is not a valid float")]
    NotAFloat,
    #[error("ERR syntax error")]
    Syntax,
    #[error("{0}")]
    Other(Cow<'static, str>),
}

impl From<&'static str> for Error {
    fn from(text: &'static str) -> Self {
        Self::Other(text.into())
    }
}
