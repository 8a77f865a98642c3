//! `ls`: lists the locks in use, sorted by name. It finds all names first, and then prints each lock as it is read.

use std::io::{IsTerminal, Write, stderr, stdout};
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use leasehold::Session;
use leasehold_runtime::engine::Scan;

use crate::columns::Columns;
use crate::connect::Connection;
use crate::failure::Failure;
use crate::inventory::{Entry, Search, read};
use crate::messages::say;
use crate::pattern::Pattern;
use crate::report::{Lock, Output, json, print};
use crate::times::uptime;

/// How many locks are read before they are printed.
const MAX_PAGE_LENGTH: usize = 1000;

#[derive(Args)]
pub(crate) struct Ls {
    /// Only names that contain this text, or that match it as a pattern with * and ?
    #[arg(default_value = "", value_parser = OsStringValueParser::new().map(Pattern::from))]
    text: Pattern,
    /// List only the first N locks
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    #[command(flatten)]
    output: Output,
}

/// Lists the locks. If the scan fails midway, prints the locks found so far before returning the error.
pub(crate) async fn run(connection: &Connection, ls: Ls) -> Result<u8, Failure> {
    let session = connection.open_to_read().await?;
    let mut progress = Progress::new();
    let mut entries = Vec::new();
    let searched = search(&session, &ls.text, &mut entries, &mut progress).await;
    entries.sort_unstable_by(|one, other| one.order().cmp(&other.order()));
    let mut printer = Printer { is_json: ls.output.is_json(), columns: None, count: 0 };
    let limit = ls.limit.map_or(usize::MAX, |limit| limit as usize);
    let mut rest = &*entries;
    let mut has_more = false;
    while !rest.is_empty() && !has_more {
        let room = limit - printer.count;
        let page;
        (page, rest) = rest.split_at(rest.len().min(MAX_PAGE_LENGTH).min(room.max(100)));
        let mut locks: Vec<_> = read(&session, page).await?.into_iter().flatten().collect();
        locks.retain(Lock::is_in_use);
        has_more = locks.len() > room;
        locks.truncate(room);
        progress.clear_for_output();
        printer.page(&locks)?;
        progress.show(format_args!("{} of {} read", entries.len() - rest.len(), entries.len()));
    }
    drop(progress);
    // After a failed scan, leave the JSON unterminated, so that no program mistakes it for the complete list.
    searched?;
    printer.finish(has_more)
}

async fn search(
    session: &Session,
    pattern: &Pattern,
    entries: &mut Vec<Entry>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let mut search = Search::new(Scan::begin(session).await?, pattern);
    while let Some(found) = search.step().await? {
        entries.extend(found);
        progress.show(format_args!("searching the keys, {} locks so far", entries.len()));
    }
    Ok(())
}

struct Printer {
    is_json: bool,
    /// The column widths, computed from the first page and reused for later pages.
    columns: Option<Columns>,
    count: usize,
}

impl Printer {
    const JSON_BEGINS: &str = "{\n  \"version\": 1,\n  \"locks\": [";

    fn page(&mut self, locks: &[Lock]) -> Result<u8, Failure> {
        let mut text = String::new();
        if self.is_json {
            for (number, lock) in (self.count..).zip(locks) {
                text += if number == 0 { Self::JSON_BEGINS } else { "," };
                text += &format!("\n{}", json(lock)?).replace('\n', "\n    ");
            }
        } else if !locks.is_empty() {
            let rows: Vec<_> = locks.iter().map(Lock::summary).collect();
            let columns = self.columns.get_or_insert_with(|| {
                let columns = Columns::of(&rows);
                let columns = match terminal_width() {
                    Some(width) => columns.within(width),
                    None => columns,
                };
                text = columns.header() + "\n";
                columns
            });
            text.extend(rows.iter().map(|row| columns.line(row) + "\n"));
        }
        self.count += locks.len();
        print(text.as_bytes())
    }

    fn finish(&self, has_more: bool) -> Result<u8, Failure> {
        if self.is_json {
            let before = if self.count == 0 { Self::JSON_BEGINS } else { "\n  " };
            return print(format!("{before}],\n  \"more\": {has_more}\n}}\n").as_bytes());
        }
        if has_more {
            say(format!("there are more than {} locks (--limit)", self.count));
        }
        Ok(0)
    }
}

fn terminal_width() -> Option<usize> {
    let size = stdout().is_terminal().then(ratatui::crossterm::terminal::size)?;
    size.ok().map(|(width, _)| width.into()).filter(|width| *width > 0)
}

/// A progress line for slow listings, shown if standard error is a terminal.
struct Progress {
    /// The uptime of the next update.
    next: Duration,
    is_shown: bool,
}

impl Progress {
    const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

    fn new() -> Self {
        let next = if stderr().is_terminal() {
            uptime() + 2 * Self::REDRAW_INTERVAL
        } else {
            Duration::MAX
        };
        Self { next, is_shown: false }
    }

    fn show(&mut self, text: std::fmt::Arguments<'_>) {
        if uptime() >= self.next {
            self.next = uptime() + Self::REDRAW_INTERVAL;
            self.is_shown = true;
            drop(write!(stderr(), "\rleasehold: {text}\x1b[K"));
        }
    }

    /// Turns the progress line off, unless the output goes to a file. Rows in a terminal or a pager already show
    /// progress.
    fn clear_for_output(&mut self) {
        let output = std::fs::metadata("/dev/stdout");
        if !output.is_ok_and(|output| output.is_file()) {
            self.clear();
            self.next = Duration::MAX;
        }
    }

    fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            drop(write!(stderr(), "\r\x1b[K"));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
