//! Compares the listings of the working tree with those of the last release, and with the accepted changes.
//!
//! In `changes.txt`, a line of the release that no longer holds begins with `- `. A new declaration has one line that begins
//! with `+ `, without what follows from it, such as the implementations of `Send` and `Sync`. A line ends with
//! `(all features)` if its item needs a feature.

use std::path::Path;

use crate::crates::WITH_FEATURES;
use crate::support::{Listing, Result, read, write};

const LISTINGS: [&str; 3] = ["crates.txt", "command.txt", "metrics.txt"];
const CHANGES: &str = "changes.txt";

/// The compiler implements these, so nobody has decided to add them.
const AUTO_TRAITS: [&str; 5] = ["RefUnwindSafe", "Send", "Sync", "Unpin", "UnwindSafe"];

/// Fails unless the differences from the release are exactly the accepted ones.
pub(crate) fn check(recorded: &Path, found: &Path) -> Result<()> {
    let (today, accepted) = (changes(recorded, found)?, read(&recorded.join(CHANGES))?);
    let (lost, added) = (&today - &accepted).into_iter().partition(|line| line.starts_with('-'));
    let problems: [(&str, Listing); 3] = [
        (
            "no longer hold; restore them, or write the upgrade step into the changelog and run scripts/api --accept",
            lost,
        ),
        ("are new; make them private, or run scripts/api --accept", added),
        ("are listed as changes, but are none; run scripts/api --accept", &accepted - &today),
    ];
    let mut report = String::new();
    for (problem, lines) in problems.iter().filter(|(_, lines)| !lines.is_empty()) {
        report += &format!("\n\nThese lines {problem}:");
        report.extend(lines.iter().map(|line| format!("\n  {line}")));
    }
    if !report.is_empty() {
        return Err(format!("the API differs from {}{report}", recorded.display()).into());
    }
    println!("The API is that of the last release, with {} accepted changes.", accepted.len());
    Ok(())
}

/// Replaces the accepted changes by those of today.
pub(crate) fn accept(recorded: &Path, found: &Path) -> Result<()> {
    write(&recorded.join(CHANGES), &changes(recorded, found)?)
}

/// Makes the listings in `found` those of the last release, which has no changes yet.
pub(crate) fn record(recorded: &Path, found: &Path) -> Result<()> {
    for name in LISTINGS {
        write(&recorded.join(name), &without_twins(&read(&found.join(name))?))?;
    }
    write(&recorded.join(CHANGES), &Listing::new())
}

fn changes(recorded: &Path, found: &Path) -> Result<Listing> {
    let (release, today) = (read_all(recorded)?, read_all(found)?);
    let lost = release.difference(&today).map(|line| format!("- {line}"));
    let added = additions(&release, &today).into_iter().map(|line| format!("+ {line}"));
    Ok(lost.chain(added).collect())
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
        let begins =
            [" is ", " { "].map(|more| format!("{}{more}", line.trim_end_matches(WITH_FEATURES)));
        new.iter().any(|other| begins.iter().any(|begin| other.starts_with(begin)))
    };
    new.iter().filter(|line| !is_implied_impl(line) && !has_longer_line(line)).cloned().collect()
}

/// Whether this is the implementation of an auto trait, or only the head of a block of methods.
fn is_implied_impl(line: &str) -> bool {
    let is_auto = |name| line.contains(&format!(" core::{name} for "));
    line.starts_with("impl") && (!line.contains(" for ") || AUTO_TRAITS.into_iter().any(is_auto))
}
