//! Reads environment variables. An env file can leave quotes and a carriage return around their values.

use std::ffi::OsString;
use std::path::PathBuf;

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

/// Reads a flag that is on or off.
pub(crate) fn switch(value: &str) -> Result<bool, &'static str> {
    match &*bare(value).to_lowercase() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" | "" => Ok(false),
        _ => Err("set its environment variable to true or false"),
    }
}
