//! Writes the results into the documentation: all tables into the benchmark's README, and the main figures into the
//! guide and the project's README.

use std::fs;
use std::path::Path;

use crate::table::Table;
use crate::{COMMAND, COMPARE, COORDINATION, DISTANT, JOBS, PARTITIONS, PARTS, QUARANTINE, QUEUE};
use crate::{Result, excerpts, limits, plots};

/// The tables of a part end before this line.
const END: &str = "<!-- End of the measurements -->\n";

const GUIDE: &str = "crates/leasehold/src/guide/measurements.md";

type Excerpt = fn(&Table) -> Result<String>;

/// Each part, a page that has a place for it, and the text for that place.
const EXCERPTS: [(&str, &str, Excerpt); 8] = [
    (DISTANT, "README.md", excerpts::headlines),
    (COMPARE, GUIDE, excerpts::locks),
    (COORDINATION, "crates/leasehold/src/guide/topologies.md", excerpts::quorum_lock),
    (COMMAND, GUIDE, excerpts::command),
    (QUARANTINE, GUIDE, excerpts::quarantine),
    (JOBS, GUIDE, excerpts::jobs),
    (QUEUE, GUIDE, excerpts::queue),
    (PARTITIONS, GUIDE, excerpts::partitions),
];

/// Writes the last complete results of each part. A part that has none keeps its tables.
pub fn update() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folder = root.join("crates/leasehold/src/guide/plots");
    let mut updated = false;
    for part in PARTS {
        let Ok(json) = fs::read(format!("{part}.json")) else {
            eprintln!("There is no {part}.json, so these tables stay as they are.");
            continue;
        };
        let table: Table = serde_json::from_slice(&json)
            .map_err(|error| format!("{part}.json: {error}; measure again"))?;
        write_tables(&root.join("tests/bench/README.md"), part, &with_missed_limits(&table))?;
        for (_, page, excerpt) in EXCERPTS.into_iter().filter(|excerpt| excerpt.0 == part) {
            write_tables(&root.join(page), part, &excerpt(&table)?)?;
        }
        for (name, svg) in plots::draw(part, &table) {
            fs::write(folder.join(format!("{name}.svg")), svg)?;
        }
        updated = true;
    }
    if !updated {
        return Err("there are no results; run scripts/bench first".into());
    }
    embed_plots(&folder)
}

fn with_missed_limits(table: &Table) -> String {
    let missed = limits::check(table).into_iter().filter(|verdict| !verdict.is_met);
    let missed: String = missed.map(|verdict| format!("- {verdict}\n")).collect();
    if missed.is_empty() { table.to_string() } else { format!("{table}\n{missed}") }
}

fn write_tables(page: &Path, part: &str, table: &str) -> Result<()> {
    let begin = format!("<!-- Written by scripts/bench --update from {part}.json -->\n");
    let text = fs::read_to_string(page)?;
    let missing = || format!("{} has no place for {part}.json", page.display());
    let (before, rest) = text.split_once(&begin).ok_or_else(missing)?;
    let (_, after) = rest.split_once(END).ok_or("the place for tables has no end")?;
    Ok(fs::write(page, format!("{before}{begin}\n{table}\n{END}{after}"))?)
}

/// rustdoc copies no files, so it gets the plots as definitions of links.
fn embed_plots(folder: &Path) -> Result<()> {
    let mut embedded = String::new();
    for name in plots::NAMES {
        let svg = fs::read_to_string(folder.join(format!("{name}.svg")))?;
        embedded += &format!("[{name}]: <data:image/svg+xml,{}>\n", encode(&svg));
    }
    Ok(fs::write(folder.join("embedded.md"), embedded)?)
}

/// Replaces what has a meaning in a URL or ends it.
fn encode(svg: &str) -> String {
    let replaced =
        [("%", "%25"), ("#", "%23"), ("<", "%3C"), (">", "%3E"), ("\"", "'"), ("\n", " ")];
    replaced.iter().fold(svg.trim().to_owned(), |text, (from, to)| text.replace(from, to))
}
