//! Reads the fields of a reply. Every decoder is built on this.

use std::fmt;

use crate::call::Reply;

/// A reply or message of another layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodeError {
    what: &'static str,
    why: &'static str,
}

impl DecodeError {
    pub(crate) const fn new(what: &'static str, why: &'static str) -> Self {
        Self { what, why }
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unreadable {}: {}", self.what, self.why)
    }
}

impl std::error::Error for DecodeError {}

/// Reads a reply field by field. A script returns an array, or a text of numbers if it is called often: the server
/// makes a text with less work.
///
/// In an array, numbers come as integers or as decimal text: tokens are text, because Lua's numbers are exact only up
/// to 2^53.
pub(crate) struct Fields<'a> {
    rest: &'a [Reply],
    text: &'a [u8],
    what: &'static str,
}

impl<'a> Fields<'a> {
    pub(crate) fn of(reply: &'a Reply, what: &'static str) -> Result<Self, DecodeError> {
        let (rest, text) = match reply {
            Reply::List(rest) => (&**rest, &[][..]),
            Reply::Bytes(text) => (&[][..], &**text),
            Reply::Nil | Reply::Int(_) => return Err(DecodeError::new(what, "not an array")),
        };
        Ok(Self { rest, text, what })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty() && self.text.is_empty()
    }

    fn next(&mut self) -> Result<&'a Reply, DecodeError> {
        let (first, rest) =
            self.rest.split_first().ok_or(DecodeError::new(self.what, "too short"))?;
        self.rest = rest;
        Ok(first)
    }

    /// The rest of the array.
    pub(crate) fn rest(&self) -> &'a [Reply] {
        self.rest
    }

    pub(crate) fn number(&mut self) -> Result<u64, DecodeError> {
        let number = match self.text {
            [] => match self.next()? {
                Reply::Int(value) => u64::try_from(*value).ok(),
                Reply::Bytes(text) => {
                    first_number(text).filter(|it| it.1.is_empty()).map(|it| it.0)
                }
                Reply::Nil | Reply::List(_) => None,
            },
            text => first_number(text).map(|(number, rest)| {
                self.text = rest;
                number
            }),
        };
        number.ok_or(DecodeError::new(self.what, "not a number"))
    }

    /// A number that only some kinds add at the end.
    pub(crate) fn number_or_zero(&mut self) -> Result<u64, DecodeError> {
        if self.is_empty() { Ok(0) } else { self.number() }
    }

    /// The arrays that come next.
    pub(crate) fn lists(&mut self) -> impl Iterator<Item = &'a Reply> + use<'a> {
        let count = self.rest.iter().take_while(|field| matches!(field, Reply::List(_))).count();
        self.rest.split_off(..count).unwrap_or_default().iter()
    }

    /// The last field, if it is a text and has not been read.
    pub(crate) fn last_text(&self) -> Option<&'a [u8]> {
        match self.rest.last() {
            Some(Reply::Bytes(text)) => Some(text),
            Some(Reply::Nil | Reply::Int(_) | Reply::List(_)) => None,
            None => self.text.rsplit(|byte| *byte == b' ').next(),
        }
    }

    pub(crate) fn small(&mut self) -> Result<u32, DecodeError> {
        let what = self.what;
        u32::try_from(self.number()?).map_err(|_| DecodeError::new(what, "too large a number"))
    }

    pub(crate) fn flag(&mut self) -> Result<bool, DecodeError> {
        Ok(self.number()? != 0)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        match self.next()? {
            Reply::Bytes(bytes) => Ok(bytes),
            Reply::Nil | Reply::Int(_) | Reply::List(_) => {
                Err(DecodeError::new(self.what, "not a string"))
            }
        }
    }

    pub(crate) fn text(&mut self) -> Result<String, DecodeError> {
        Ok(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    pub(crate) fn unknown_code(&self) -> DecodeError {
        DecodeError::new(self.what, "unknown code")
    }
}

/// The number at the start of a text, and what follows it after a space.
fn first_number(text: &[u8]) -> Option<(u64, &[u8])> {
    // No script replies with more than 19 digits, and those can't overflow.
    let (mut number, mut digits) = (0_u64, 0);
    for byte in text.iter().take(19).take_while(|byte| byte.is_ascii_digit()) {
        (number, digits) = (number * 10 + u64::from(byte - b'0'), digits + 1);
    }
    match &text[digits..] {
        _ if digits == 0 => None,
        rest @ [] | [b' ', rest @ ..] => Some((number, rest)),
        _ => None,
    }
}
