//! Reads environment variables. An env file can leave quotes and a carriage return around their values.

use std::ffi::OsString;
use std::path::PathBuf;

use leasehold_runtime::engine::unquoted;

/// The path without what surrounds it.
pub(crate) fn path(value: OsString) -> PathBuf {
    value.to_str().map_or(value.as_os_str(), |text| unquoted(text).as_ref()).into()
}

/// Splits a list at each comma that `separates` accepts. It gets the text after that comma.
pub(crate) fn split(list: &str, separates: impl Fn(&str) -> bool) -> Vec<&str> {
    let list = list.trim_start_matches('\u{feff}').trim();
    // Quotes may surround the list, or each item.
    let quote = list.chars().next().filter(|first| ['"', '\''].contains(first));
    let is_around = |it: char| it.is_ascii_whitespace() || it == ',' || Some(it) == quote;
    let commas = list.match_indices(',').map(|(at, _)| at);
    let ends = commas.filter(|at| separates(list[*at..].trim_start_matches(is_around)));
    let mut start = 0;
    let mut items = Vec::new();
    for end in ends.chain([list.len()]) {
        items.push(list[start..end].trim_matches(is_around));
        start = end;
    }
    items.retain(|item| !item.is_empty());
    items
}

/// Reads the value of this variable, for a flag that is on or off.
pub(crate) fn switch(variable: &'static str) -> impl Fn(&str) -> Result<bool, String> + Clone {
    move |value| match &*unquoted(value).to_lowercase() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" | "" => Ok(false),
        _ => Err(format!("{variable} must be true or false")),
    }
}
