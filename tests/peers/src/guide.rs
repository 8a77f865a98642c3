//! Writes the results into the guide of leasehold, and the main ones into the README.

use std::fs;
use std::path::Path;

use crate::locks::{BARE, MUTEX, RSLOCK};
use crate::plan::{BUSY, COMMANDS, FREE, HAND_OVER};
use crate::table::{Table, readable};
use crate::{COMMAND, COMPARE, COUNT, PEERS, QUARANTINE, Result, plots};

/// The tables of a part end before this line.
const END: &str = "<!-- End of the measurements -->\n";

/// The rows of the README: their text and unit, and their section and row in the guide.
const HEADLINES: [(&str, &str, &str, &str); 7] = [
    ("median time until the next waiter has a released lock", " ms", HAND_OVER, "median"),
    (
        "commands for each acquired lock, 100 waiters",
        "",
        COMMANDS,
        "per acquired lock, 100 waiters",
    ),
    ("free locks per second, 1 task", "", FREE, "1 task"),
    ("free locks per second, 8 tasks", "", FREE, "8 tasks"),
    ("free locks per second, 64 tasks", "", FREE, "64 tasks"),
    ("one busy lock, 8 tasks: acquired per second", "", BUSY, "8 tasks: acquired per second"),
    ("one busy lock, 8 tasks: longest wait", " ms", BUSY, "8 tasks: longest wait in ms"),
];

/// Writes the last complete results of each part. A part that has none keeps its tables.
pub fn update() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let guide = root.join("crates/leasehold/src/guide");
    let mut updated = false;
    for part in [PEERS, COMPARE, COUNT, COMMAND, QUARANTINE] {
        let Ok(json) = fs::read(format!("{part}.json")) else {
            eprintln!("There is no {part}.json, so these tables stay as they are.");
            continue;
        };
        let table: Table = serde_json::from_slice(&json)
            .map_err(|error| format!("{part}.json: {error}; measure again"))?;
        write_tables(&guide.join("measurements.md"), part, &table.to_string())?;
        if part == PEERS {
            write_plots(&guide, &table)?;
            write_tables(&root.join("README.md"), part, &headlines(&table)?)?;
        }
        updated = true;
    }
    if updated { Ok(()) } else { Err("there are no results; run scripts/bench first".into()) }
}

fn headlines(table: &Table) -> Result<String> {
    let machine = table.machine.split(", load average").next().unwrap_or_default();
    let mut text =
        format!("{machine}:\n\n| | leasehold | {RSLOCK} | {BARE} |\n|---|--:|--:|--:|\n");
    for (title, unit, section, row) in HEADLINES {
        let cell = |column| table.value(section, row, column).map(|it| readable(it) + unit);
        let ours = cell(MUTEX).ok_or_else(|| format!("the results have no figure for {title}"))?;
        let [rslock, bare] = [RSLOCK, BARE].map(|column| cell(column).unwrap_or_default());
        text += &format!("| {title} | {ours} | {rslock} | {bare} |\n");
    }
    Ok(text)
}

fn write_tables(page: &Path, part: &str, table: &str) -> Result<()> {
    let begin = format!("<!-- Written by scripts/bench --update from {part}.json -->\n");
    let text = fs::read_to_string(page)?;
    let (before, rest) = text.split_once(&begin).ok_or("the page has no place for tables")?;
    let (_, after) = rest.split_once(END).ok_or("the place for tables has no end")?;
    Ok(fs::write(page, format!("{before}{begin}\n{table}\n{END}{after}"))?)
}

fn write_plots(guide: &Path, table: &Table) -> Result<()> {
    let mut embedded = String::new();
    for (name, svg) in plots::draw(table) {
        embedded += &format!("[{name}]: <data:image/svg+xml,{}>\n", encode(&svg));
        fs::write(guide.join(format!("plots/{name}.svg")), svg)?;
    }
    Ok(fs::write(guide.join("plots/embedded.md"), embedded)?)
}

/// Replaces what has a meaning in a URL or ends it.
fn encode(svg: &str) -> String {
    let replaced =
        [("%", "%25"), ("#", "%23"), ("<", "%3C"), (">", "%3E"), ("\"", "'"), ("\n", " ")];
    replaced.iter().fold(svg.trim().to_owned(), |text, (from, to)| text.replace(from, to))
}
