//! A script call and its reply, as values.

use core::fmt::NumBuffer;
use std::fmt;

use crate::script::Script;

/// One call of a script: what to run, on which keys, with which arguments.
///
/// It can be sent again, as an equal call. However often it arrives, it counts once (I6).
#[derive(Debug, Clone)]
pub struct Call {
    /// The script.
    pub script: &'static Script,
    /// All keys that the script uses. They share a slot, unless calls were [joined](Call::join).
    pub keys: Words,
    /// The arguments, in the order of the script's header.
    pub args: Words,
}

impl Call {
    /// Appends another call of the same script, for scripts that take many elements.
    pub fn join(&mut self, other: &Call) {
        debug_assert_eq!(self.script.name(), other.script.name());
        self.keys.append(&other.keys);
        self.args.append(&other.args);
    }
}

/// Strings of bytes, one after another in a single buffer.
#[derive(Clone, PartialEq, Eq)]
pub struct Words {
    /// Each word follows its length.
    bytes: Vec<u8>,
    count: usize,
}

const LENGTH: usize = size_of::<usize>();

impl Words {
    /// None, with room for those of a usual call.
    pub fn new() -> Self {
        Self::with_room(8)
    }

    /// None, with room for this many of a usual length.
    pub(crate) fn with_room(words: usize) -> Self {
        Self { bytes: Vec::with_capacity(64 * words), count: 0 }
    }

    /// The word at this place.
    pub(crate) fn get(&self, at: usize) -> &[u8] {
        self.iter().nth(at).unwrap_or_default()
    }

    /// The first `count` words as they are stored, for [`begins_with`](Self::begins_with).
    pub(crate) fn head(&self, count: usize) -> &[u8] {
        &self.bytes[..self.iter().take(count).map(|word| LENGTH + word.len()).sum()]
    }

    pub(crate) fn begins_with(&self, head: &[u8]) -> bool {
        self.bytes.starts_with(head)
    }

    /// Adds a word.
    #[must_use]
    pub fn with(mut self, word: impl Word) -> Self {
        self.push(word);
        self
    }

    /// Adds several words, or one that is optional.
    #[must_use]
    pub fn with_all(self, words: impl IntoIterator<Item = impl Word>) -> Self {
        words.into_iter().fold(self, Self::with)
    }

    /// Adds a word.
    pub fn push(&mut self, word: impl Word) {
        self.bytes.extend_from_slice(&[0; LENGTH]);
        let start = self.bytes.len();
        word.write_to(&mut self.bytes);
        let length = self.bytes.len() - start;
        self.bytes[start - LENGTH..start].copy_from_slice(&length.to_ne_bytes());
        self.count += 1;
    }

    /// The same for a word whose length is known, which takes less time.
    #[inline]
    pub(crate) fn push_bytes(&mut self, word: &[u8]) {
        self.bytes.extend_from_slice(&word.len().to_ne_bytes());
        self.bytes.extend_from_slice(word);
        self.count += 1;
    }

    /// Adds the words of another list.
    pub fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// All words.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let (length, tail) = rest.split_first_chunk()?;
            let (word, tail) = tail.split_at(usize::from_ne_bytes(*length));
            rest = tail;
            Some(word)
        })
    }
}

impl Default for Words {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Word, const N: usize> From<[T; N]> for Words {
    fn from(words: [T; N]) -> Self {
        Self::new().with_all(words)
    }
}

/// I19: the id of an acquisition never reaches a log.
impl fmt::Debug for Words {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Words").field(&self.len()).finish()
    }
}

/// What can become a word: bytes, text or a number.
pub trait Word {
    /// Appends it to the buffer.
    fn write_to(&self, buffer: &mut Vec<u8>);
}

impl Word for [u8] {
    #[inline]
    fn write_to(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(self);
    }
}

impl Word for str {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        self.as_bytes().write_to(buffer);
    }
}

impl Word for u64 {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        if let Ok(digit @ 0..10) = u8::try_from(*self) {
            return buffer.push(b'0' + digit);
        }
        // `write!` takes several times as long, and an acquire with its release contains 15 numbers.
        self.format_into(&mut NumBuffer::new()).write_to(buffer);
    }
}

impl Word for u32 {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        u64::from(*self).write_to(buffer);
    }
}

impl<T: Word + ?Sized> Word for &T {
    fn write_to(&self, buffer: &mut Vec<u8>) {
        (**self).write_to(buffer);
    }
}

/// The reply of a script, without the types of a client crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A nil.
    Nil,
    /// A whole number.
    Int(i64),
    /// A string of bytes.
    Bytes(Vec<u8>),
    /// An array.
    List(Vec<Reply>),
}
