//! Writes the results into the guide of leasehold.

use std::fs;
use std::path::Path;

use crate::table::Table;
use crate::{COMMAND, COMPARE, COUNT, PEERS, QUARANTINE, Result, plots};

/// The tables of a part end before this line.
const END: &str = "<!-- End of the measurements -->\n";

/// Writes the last complete results of each part. A part that has none keeps its tables.
pub fn update() -> Result<()> {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/leasehold/src/guide");
    let mut updated = false;
    for part in [PEERS, COMPARE, COUNT, COMMAND, QUARANTINE] {
        let Ok(json) = fs::read(format!("{part}.json")) else {
            eprintln!("There is no {part}.json, so these tables stay as they are.");
            continue;
        };
        let table = serde_json::from_slice(&json)
            .map_err(|error| format!("{part}.json: {error}; measure again"))?;
        write_tables(&guide.join("measurements.md"), part, &table)?;
        if part == PEERS {
            write_plots(&guide, &table)?;
        }
        updated = true;
    }
    if updated { Ok(()) } else { Err("there are no results; run scripts/bench first".into()) }
}

fn write_tables(page: &Path, part: &str, table: &Table) -> Result<()> {
    let begin = format!("<!-- Written by scripts/bench --update from {part}.json -->\n");
    let text = fs::read_to_string(page)?;
    let (before, rest) = text.split_once(&begin).ok_or("the guide has no place for tables")?;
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
