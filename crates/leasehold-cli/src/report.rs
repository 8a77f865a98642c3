//! The output for operators: JSON for programs, tables for people.
//!
//! The README documents the JSON, so its fields keep their names and meanings. Later versions may add some.

use std::io::{Write, stdout};

use clap::{Args, ValueEnum};
use comfy_table::{Table, presets};
use leasehold::Name;
use serde::Serialize;

use crate::failure::Failure;
use crate::kind::Kind;
use crate::spelling::{printable, shown_name, with_hidden_as};
use crate::times::{millis, short};

#[derive(Args)]
pub(crate) struct Output {
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    format: Format,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Table,
    Json,
}

/// The outermost object of all JSON output.
#[derive(Serialize)]
struct Document<T: Serialize> {
    version: u8,
    #[serde(flatten)]
    content: T,
}

/// The JSON output of the commands that show or change a lock.
#[derive(Serialize)]
pub(crate) struct Locks {
    pub(crate) locks: Vec<Lock>,
}

/// A lock, semaphore or latch.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Lock {
    pub(crate) kind: Kind,
    pub(crate) group: Option<String>,
    pub(crate) name: String,
    /// The permits in use, and how many there are. `None` unless this is a semaphore.
    pub(crate) used: Option<u32>,
    pub(crate) limit: Option<u32>,
    /// The time until a paused semaphore resumes.
    pub(crate) resumes_in_ms: Option<u64>,
    /// How many jobs the latch still waits for. `None` unless this is a latch.
    pub(crate) count: Option<u64>,
    pub(crate) holders: Vec<Holder>,
    pub(crate) waiting: u64,
    pub(crate) waiters: Vec<Waiter>,
    /// How many entries were left out of the two lists to keep them short.
    pub(crate) holders_omitted: u64,
    pub(crate) waiters_omitted: u64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Holder {
    label: String,
    host: String,
    pid: u32,
    trace: String,
    held_ms: u64,
    remaining_ms: u64,
    exclusive: bool,
    permits: u32,
    cooling: bool,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Waiter {
    position: u64,
    label: String,
    host: String,
    pid: u32,
    trace: String,
    waiting_ms: u64,
    alive: bool,
    exclusive: bool,
    permits: u32,
}

impl Output {
    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints `content` as JSON or as a `table`, and returns the exit code 0.
    pub(crate) fn print<T: Serialize>(
        &self,
        content: T,
        table: impl FnOnce(&T) -> String,
    ) -> Result<u8, Failure> {
        let text = match self.format {
            Format::Table => table(&content),
            Format::Json => json(&Document { version: 1, content })?,
        };
        if text.is_empty() { Ok(0) } else { print(format!("{text}\n").as_bytes()) }
    }
}

/// Prints `bytes`, and returns the exit code 0.
pub(crate) fn print(bytes: &[u8]) -> Result<u8, Failure> {
    let mut output = stdout().lock();
    output.write_all(bytes)?;
    output.flush()?;
    Ok(0)
}

/// Formats a table. The text is empty if there are no rows.
pub(crate) fn table<const COLUMNS: usize>(
    header: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    table.add_rows(rows.into_iter().map(|row| row.map(|cell| printable(&cell))));
    if table.is_empty() {
        return String::new();
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}

/// The titles of the columns of [`Lock::summary`].
pub(crate) const SUMMARY: [&str; 7] =
    ["KIND", "NAME", "HOLDER", "HELD FOR", "LEASE", "QUEUE", "OLDEST WAIT"];

impl Lock {
    pub(crate) fn new(kind: Kind, name: &Name) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            kind,
            group: name.group().map(text),
            name: text(name.as_bytes()),
            used: None,
            limit: None,
            resumes_in_ms: None,
            count: None,
            holders: Vec::new(),
            waiting: 0,
            waiters: Vec::new(),
            holders_omitted: 0,
            waiters_omitted: 0,
        }
    }

    /// Whether `ls` and `top` list the lock. An idle semaphore is not in use, although Redis still stores its limit.
    pub(crate) fn is_in_use(&self) -> bool {
        self.kind == Kind::Latch
            || !self.holders.is_empty()
            || self.waiting > 0
            || self.resumes_in_ms.is_some()
    }

    pub(crate) fn title(&self) -> String {
        full_name(self.group.as_deref(), &self.name)
    }

    /// The lock as a row of a table. [`SUMMARY`] has the titles of the columns.
    pub(crate) fn summary(&self) -> [String; 7] {
        let time = |ms: Option<u64>| ms.map(short).unwrap_or_default();
        [
            self.kind.as_str().to_owned(),
            self.title(),
            self.state(),
            time(self.longest_hold()),
            time(self.holders.iter().map(|holder| holder.remaining_ms).min()),
            self.waiting.to_string(),
            time(self.oldest_wait()),
        ]
    }

    /// The longest time that a waiter has waited, in milliseconds.
    pub(crate) fn oldest_wait(&self) -> Option<u64> {
        self.waiters.iter().map(|waiter| waiter.waiting_ms).max()
    }

    /// The longest time that a holder has held the lock, in milliseconds.
    pub(crate) fn longest_hold(&self) -> Option<u64> {
        self.holders.iter().map(|holder| holder.held_ms).max()
    }

    /// The HOLDER cell. A semaphore's pause comes first, because a narrow terminal truncates the text.
    fn state(&self) -> String {
        let held_by = self.held_by();
        let Some(left) = self.resumes_in_ms.map(short) else { return held_by };
        let separator = if held_by.is_empty() { "" } else { "; " };
        format!("paused, {left} left{separator}{held_by}")
    }

    fn held_by(&self) -> String {
        match (self.count, self.used.zip(self.limit), &*self.holders) {
            (Some(0), ..) => "open".into(),
            (Some(count), ..) => format!("{count} to go"),
            (None, Some((used, limit)), _) => format!("{used} of {limit} permits"),
            (None, None, []) => String::new(),
            (None, None, [one]) => one.title(),
            (None, None, [first, others @ ..]) => {
                format!("{} and {} more", first.title(), others.len() as u64 + self.holders_omitted)
            }
        }
    }
}

impl Holder {
    pub(crate) fn title(&self) -> String {
        title(&self.label, &self.host, self.pid)
    }

    /// The columns HOLDER, TRACE, HELD FOR, LEASE and PERMITS.
    pub(crate) fn row(&self, kind: Kind) -> [String; 5] {
        let permits = match self.cooling {
            true => "released, still closed".into(),
            false => share(kind, self.exclusive, self.permits),
        };
        let held = short(self.held_ms);
        let lease = short(self.remaining_ms);
        [self.title(), self.trace.clone(), held, lease, permits]
    }
}

impl Waiter {
    pub(crate) fn title(&self) -> String {
        title(&self.label, &self.host, self.pid)
    }

    /// The columns AHEAD, WAITER, TRACE, WAITING FOR and WANTS, and one without a title that marks silent waiters.
    pub(crate) fn row(&self, kind: Kind) -> [String; 6] {
        let state = if self.alive { "" } else { "silent" };
        [
            self.position.to_string(),
            self.title(),
            self.trace.clone(),
            short(self.waiting_ms),
            share(kind, self.exclusive, self.permits),
            state.into(),
        ]
    }
}

#[cfg(test)]
impl Waiter {
    pub(crate) fn of_age(waiting_ms: u64) -> Self {
        let label = String::new();
        let host = String::new();
        let trace = String::new();
        Self {
            position: 0,
            label,
            host,
            pid: 1,
            trace,
            waiting_ms,
            alive: true,
            exclusive: true,
            permits: 1,
        }
    }
}

impl From<leasehold::Holder> for Holder {
    fn from(holder: leasehold::Holder) -> Self {
        Self {
            trace: holder.trace.to_string(),
            held_ms: millis(holder.held_for),
            remaining_ms: millis(holder.remaining),
            label: holder.label,
            host: holder.host,
            pid: holder.pid,
            exclusive: holder.exclusive,
            permits: holder.permits,
            cooling: holder.cooling,
        }
    }
}

impl From<leasehold::Waiter> for Waiter {
    fn from(waiter: leasehold::Waiter) -> Self {
        Self {
            position: waiter.position,
            trace: waiter.trace.to_string(),
            waiting_ms: millis(waiter.waiting_for),
            label: waiter.label,
            host: waiter.host,
            pid: waiter.pid,
            alive: waiter.alive,
            exclusive: waiter.exclusive,
            permits: waiter.permits,
        }
    }
}

/// How much of a lock somebody holds or wants.
fn share(kind: Kind, exclusive: bool, permits: u32) -> String {
    match exclusive {
        true => "exclusive".into(),
        false if kind == Kind::Rwlock => "shared".into(),
        false => permits.to_string(),
    }
}

fn title(label: &str, host: &str, pid: u32) -> String {
    let label = if label.is_empty() { String::new() } else { format!("{label} on ") };
    printable(&format!("{label}{host}, pid {pid}"))
}

/// A name as tables show it: `group/name` if it is in a group.
pub(crate) fn full_name(group: Option<&str>, name: &str) -> String {
    Vec::from_iter(group.into_iter().chain([name]).map(shown_name)).join("/")
}

/// Serializes to JSON, with the same characters escaped as in tables. JSON itself requires that only below U+0020.
pub(crate) fn json(content: &impl Serialize) -> std::io::Result<String> {
    let spell = |it: char| match it {
        '\n' => it.to_string(), // Those in strings are escaped already.
        _ => it.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect(),
    };
    Ok(with_hidden_as(&serde_json::to_string_pretty(content)?, spell))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_never_reach_the_terminal() {
        assert_eq!(title("a\x1b[2J", "b\n", 7), r"a\u{1b}[2J on b\n, pid 7");
        assert_eq!(Lock::new(Kind::Mutex, &Name::in_group("g", "a\rb")).title(), r"g/a\rb");
        assert_eq!(table(["A"], [["a\x1b\u{202e}".to_owned()]]), "A\na\\u{1b}\\u{202e}");
        assert_eq!(json(&"ü\x1b\u{9b}\u{200f}\u{202e}").unwrap(), r#""ü\u001b\u009b\u200f\u202e""#);
        let name = "a\n\u{2028}\u{2066}\u{e0001}🔒";
        assert_eq!(json(&[name]).unwrap(), "[\n  \"a\\n\\u2028\\u2066\\udb40\\udc01🔒\"\n]");
    }
}
