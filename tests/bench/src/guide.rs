//! Writes the results into the documentation: the tables of `published.rs`, and the plots.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::published::{EXCERPTS, Excerpt, Line};
use crate::table::{Cell, Table};
use crate::{PARTS, Result, plots};

/// A block of a page ends before this line.
const END: &str = "<!-- End of the measurements -->\n";

/// The saved results of each part that has any.
type Results = HashMap<&'static str, Table>;

/// Writes the saved results. A table stays as it is unless all its parts have some.
pub fn update() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let results = read_results()?;
    for excerpt in &*EXCERPTS {
        match excerpt.parts.iter().find(|part| !results.contains_key(**part)) {
            Some(part) => {
                eprintln!("There is no {part}.json, so {:?} stays as it is.", excerpt.name)
            }
            None => {
                let text = render(excerpt, &results)?;
                replace_block(&root.join(excerpt.page), excerpt.name, &text)?;
            }
        }
    }
    let folder = root.join("crates/leasehold/src/guide/plots");
    for (name, svg) in results.iter().flat_map(|(part, table)| plots::draw(part, table)) {
        fs::write(folder.join(format!("{name}.svg")), svg)?;
    }
    embed_plots(&folder)
}

fn read_results() -> Result<Results> {
    let mut results = Results::new();
    for part in PARTS {
        let json = match fs::read(format!("{part}.json")) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            json => json?,
        };
        let table = serde_json::from_slice(&json);
        results
            .insert(part, table.map_err(|error| format!("{part}.json: {error}; measure again"))?);
    }
    if results.is_empty() {
        return Err("there are no results; run scripts/bench --published first".into());
    }
    Ok(results)
}

/// The table as Markdown, with its incidents and its caption.
fn render(excerpt: &Excerpt, results: &Results) -> Result<String> {
    let tables: Vec<_> = excerpt.parts.iter().map(|part| &results[part]).collect();
    let rule = "--:|".repeat(excerpt.header.len() - 1);
    let mut text = format!("| {} |\n|---|{rule}\n", excerpt.header.join(" | "));
    for line in &excerpt.lines {
        text += &render_line(line, &tables)?;
    }
    text += &render_incidents(excerpt.incidents, &tables);
    let mut captions: Vec<_> = tables.into_iter().map(caption).collect();
    captions.dedup();
    Ok(format!("{text}\n{}\n", captions.join(" ")))
}

/// One table for the sections that have incidents, and a sentence for each of the others.
fn render_incidents(sections: &[&str], tables: &[&Table]) -> String {
    let incidents = |section: &str| {
        let cells = tables.iter().flat_map(|table| &table.cells);
        Vec::from_iter(cells.filter(|cell| cell.section == section && cell.value() > 0.0))
    };
    let (clean, affected): (Vec<&str>, Vec<&str>) =
        sections.iter().partition(|section| incidents(section).is_empty());
    let mut text: String = clean.iter().map(|it| format!("\n{it}: none in any run.\n")).collect();
    if affected.is_empty() {
        return text;
    }
    let rule = "--:|".repeat(affected.len());
    text += &format!("\n| Runs with incidents | {} |\n|---|{rule}\n", affected.join(" | "));
    let run_of = |cell: &Cell| format!("{}, {}", cell.row, cell.column);
    let columns = Vec::from_iter(affected.into_iter().map(incidents));
    let mut seen = HashSet::new();
    for run in
        columns.iter().flatten().map(|cell| run_of(cell)).filter(|it| seen.insert(it.clone()))
    {
        let count = |cells: &Vec<&Cell>| {
            cells.iter().find(|cell| run_of(cell) == run).map_or("0".into(), ToString::to_string)
        };
        text += &format!("| {run} | {} |\n", Vec::from_iter(columns.iter().map(count)).join(" | "));
    }
    text
}

/// A cell that was not measured gets a dash.
fn render_line(Line { title, places }: &Line, tables: &[&Table]) -> Result<String> {
    let find = |place: &[String; 3]| {
        tables.iter().find_map(|table| table.cell(place.each_ref().map(String::as_str)))
    };
    if places.iter().all(|place| find(place).is_none()) {
        return Err(format!("the results have no figure for {title:?}; measure again").into());
    }
    let figure = |place| find(place).map_or("–".into(), ToString::to_string);
    let figures: Vec<_> = places.iter().map(figure).collect();
    Ok(format!("| {title} | {} |\n", figures.join(" | ")))
}

/// What was measured, and where.
fn caption(table: &Table) -> String {
    let machine = table.machine.split(", load average").next().unwrap_or_default();
    format!("Version {} with {}.", table.versions.tree, machine.trim_end_matches('.'))
}

fn replace_block(page: &Path, name: &str, block: &str) -> Result<()> {
    let begin = format!("<!-- Written by scripts/bench --update: {name} -->\n");
    let text = fs::read_to_string(page)?;
    let missing = || format!("{} has no block for {name:?}", page.display());
    let (before, rest) = text.split_once(&begin).ok_or_else(missing)?;
    let (_, after) = rest.split_once(END).ok_or_else(missing)?;
    Ok(fs::write(page, format!("{before}{begin}\n{block}\n{END}{after}"))?)
}

/// rustdoc copies no files, so it gets the plots as definitions of links.
fn embed_plots(folder: &Path) -> Result<()> {
    let mut embedded = String::new();
    for name in plots::NAMES {
        let svg = BASE64_STANDARD.encode(fs::read(folder.join(format!("{name}.svg")))?);
        embedded += &format!("[{name}]: data:image/svg+xml;base64,{svg}\n");
    }
    Ok(fs::write(folder.join("embedded.md"), embedded)?)
}
