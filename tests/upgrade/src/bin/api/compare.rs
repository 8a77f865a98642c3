//! Compares the listings of the working tree with those of the last release, and with the listed additions.
//!
//! `additions.txt` has one line for each declaration. It leaves out what follows from one, such as the implementations of
//! `Send` and `Sync`. A line ends with `(all features)` if its item needs a feature, and with `(hidden)` if it is
//! `#[doc(hidden)]`.

use std::path::Path;

use crate::crates::{HIDDEN, WITH_FEATURES};
use crate::support::{Listing, Result, read, write};

const LISTINGS: [&str; 3] = ["crates.txt", "command.txt", "metrics.txt"];
const ADDITIONS: &str = "additions.txt";

/// The compiler implements these, so nobody has decided to add them.
const AUTO_TRAITS: [&str; 5] = ["RefUnwindSafe", "Send", "Sync", "Unpin", "UnwindSafe"];

/// Fails if a line of the release no longer holds, or if the additions are not exactly the listed ones.
pub(crate) fn check(recorded: &Path, found: &Path) -> Result<()> {
    let (release, today) = (read_all(recorded)?, read_all(found)?);
    let mut lost = &release - &today;
    lost.retain(|line| !line.ends_with(HIDDEN));
    let (added, listed) = (additions(&release, &today), read(&recorded.join(ADDITIONS))?);
    let problems = [
        ("no longer hold; add and deprecate, but never remove or change", lost),
        ("are new; make them private, or list them with scripts/api --add", &added - &listed),
        ("are listed as additions, but are none; run scripts/api --add", &listed - &added),
    ];
    let mut report = String::new();
    for (problem, lines) in problems.iter().filter(|(_, lines)| !lines.is_empty()) {
        report += &format!("\n\nThese lines {problem}:");
        report.extend(lines.iter().map(|line| format!("\n  {line}")));
    }
    if !report.is_empty() {
        return Err(format!("the API differs from {}{report}", recorded.display()).into());
    }
    println!("The API is that of the last release, with {} listed additions.", listed.len());
    Ok(())
}

/// Replaces the listed additions by those of today.
pub(crate) fn add(recorded: &Path, found: &Path) -> Result<()> {
    write(&recorded.join(ADDITIONS), &additions(&read_all(recorded)?, &read_all(found)?))
}

/// Makes the listings in `found` those of the last release, which has no additions yet.
pub(crate) fn record(recorded: &Path, found: &Path) -> Result<()> {
    for name in LISTINGS {
        write(&recorded.join(name), &without_twins(&read(&found.join(name))?))?;
    }
    write(&recorded.join(ADDITIONS), &Listing::new())
}

fn read_all(folder: &Path) -> Result<Listing> {
    LISTINGS.iter().try_fold(Listing::new(), |all, name| Ok(&all | &read(&folder.join(name))?))
}

/// An item that needs no feature has two lines, and the first one implies the second.
fn without_twins(listing: &Listing) -> Listing {
    let is_twin =
        |line: &str| line.strip_suffix(WITH_FEATURES).is_some_and(|it| listing.contains(it));
    listing.iter().filter(|line| !is_twin(line)).cloned().collect()
}

/// The new lines, but only one for each declaration.
fn additions(release: &Listing, today: &Listing) -> Listing {
    let new = &without_twins(today) - release;
    let has_longer_line = |line: &str| {
        let begins = [" is ", " { "].map(|more| format!("{}{more}", unmarked(line)));
        new.iter().any(|other| begins.iter().any(|begin| other.starts_with(begin)))
    };
    new.iter().filter(|line| !is_implied_impl(line) && !has_longer_line(line)).cloned().collect()
}

/// Whether this is the implementation of an auto trait, or only the head of a block of methods.
fn is_implied_impl(line: &str) -> bool {
    let is_auto = |name| line.contains(&format!(" core::{name} for "));
    line.starts_with("impl") && (!line.contains(" for ") || AUTO_TRAITS.into_iter().any(is_auto))
}

fn unmarked(line: &str) -> &str {
    line.trim_end_matches(WITH_FEATURES).trim_end_matches(HIDDEN)
}
