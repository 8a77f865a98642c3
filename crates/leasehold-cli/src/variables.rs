//! Reads environment variables. An env file can leave quotes and a carriage return around their values.

use std::convert::Infallible;
use std::ffi::OsString;
use std::path::PathBuf;

use crate::messages::say;

/// Strips surrounding whitespace, quotes and byte order marks. The quotes need not match, because clap splits a list first.
pub(crate) fn bare(value: &str) -> &str {
    value.trim_matches(|it: char| it.is_whitespace() || matches!(it, '"' | '\'' | '\u{feff}'))
}

/// The path as it is, if that file exists. Otherwise its [`bare`] form.
pub(crate) fn path(value: OsString) -> PathBuf {
    let path = PathBuf::from(value);
    match path.to_str() {
        Some(text) if !path.exists() => bare(text).into(),
        Some(_) | None => path,
    }
}

/// Reads a flag that is on or off. An unknown word turns it on.
pub(crate) fn switch(value: &str) -> Result<bool, Infallible> {
    Ok(meaning(value).unwrap_or(true))
}

/// This is separate from [`switch`], because clap reads a variable again for each level of subcommands.
pub(crate) fn warn_of_unknown_word(variable: &str, effect: &str) {
    if std::env::var(variable).is_ok_and(|value| meaning(&value).is_none()) {
        say(format!("{variable} is neither true nor false; assuming true, so {effect}"));
    }
}

fn meaning(value: &str) -> Option<bool> {
    match &*bare(value).to_lowercase() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "0" | "" => Some(false),
        _ => None,
    }
}
