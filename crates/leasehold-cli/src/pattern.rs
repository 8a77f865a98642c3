//! Parses lock names from the command line, and the patterns by which `ls` and `top` filter them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use leasehold::Name;
use wildmatch::WildMatch;

use crate::failure::Failure;

/// Validates a name without a group. Names are bytes, and need not be UTF-8.
pub(crate) fn name(given: &OsStr) -> Result<Name, Failure> {
    name_in(None, given)
}

pub(crate) fn name_in(group: Option<&OsStr>, given: &OsStr) -> Result<Name, Failure> {
    let name = match group {
        Some(group) => Name::in_group(group.as_bytes(), given.as_bytes()),
        None => Name::new(given.as_bytes()),
    };
    name.validate()?;
    Ok(name)
}

/// A name that may be in a group.
#[derive(Args)]
pub(crate) struct FullName {
    /// Name of the lock
    name: OsString,
    /// Its group, if it is in one
    #[arg(long)]
    group: Option<OsString>,
}

impl FullName {
    pub(crate) fn read(&self) -> Result<Name, Failure> {
        name_in(self.group.as_deref(), &self.name)
    }
}

/// Matches a name that contains the text, or that matches it as a glob with `*` and `?`.
#[derive(Clone)]
pub(crate) struct Pattern {
    text: Vec<u8>,
    wildcards: Option<WildMatch>,
}

impl From<OsString> for Pattern {
    fn from(given: OsString) -> Self {
        let text = given.to_string_lossy();
        let wildcards = text.contains(['*', '?']).then(|| WildMatch::new(&text));
        Self { text: given.as_bytes().to_vec(), wildcards }
    }
}

impl Pattern {
    /// A name in a group is tried both alone and as `group/name`.
    pub(crate) fn matches(&self, name: &Name) -> bool {
        let in_group = |group: &[u8]| self.matches_text(&[group, b"/", name.as_bytes()].concat());
        self.matches_text(name.as_bytes()) || name.group().is_some_and(in_group)
    }

    fn matches_text(&self, name: &[u8]) -> bool {
        self.text.is_empty()
            || name.windows(self.text.len()).any(|part| part == self.text)
            || self.wildcards.as_ref().is_some_and(|it| it.matches(&String::from_utf8_lossy(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_names_as_they_were_typed() {
        let names = [
            Name::new("order:1"),
            Name::new("reorder:12"),
            Name::new("o'brien\\\"x\"\n"),
            Name::new("a*b[1]"),
            Name::in_group("shop", "order:3"),
            Name::new(b"\xff\xfe"),
        ];
        let cases: [(&[u8], &[usize]); 10] = [
            (b"", &[0, 1, 2, 3, 4, 5]),
            (b"order", &[0, 1, 4]),
            (b"order*", &[0, 4]),
            (b"*:??", &[1]),
            (b"'brien\\\"x\"\n", &[2]),
            (b"*b[", &[3]),
            (b"shop/*", &[4]),
            (b"p/o", &[4]),
            (b"\xfe", &[5]),
            (b"\xfd", &[]),
        ];
        for (text, expected) in cases {
            let pattern = Pattern::from(OsStr::from_bytes(text).to_owned());
            let found: Vec<_> =
                (0..names.len()).filter(|at| pattern.matches(&names[*at])).collect();
            assert_eq!(found, expected, "{}", text.escape_ascii());
        }
    }
}
