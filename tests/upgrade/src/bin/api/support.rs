//! What all listings need.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// One line for each thing that a program can rely on. An addition to the API only adds lines.
pub(crate) type Listing = BTreeSet<String>;

pub(crate) fn read(file: &Path) -> Result<Listing> {
    let text = std::fs::read_to_string(file).map_err(|it| format!("{}: {it}", file.display()))?;
    Ok(text.lines().map(String::from).collect())
}

pub(crate) fn write(file: &Path, listing: &Listing) -> Result<()> {
    let text: String = listing.iter().flat_map(|line| [line, "\n"]).collect();
    Ok(std::fs::write(file, text).map_err(|it| format!("{}: {it}", file.display()))?)
}

/// The standard output of a command that has to succeed.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        let arguments: Vec<_> = command.get_args().collect();
        let program = command.get_program().display();
        return Err(format!("{program} {arguments:?} failed: {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn each(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(crate) fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}
