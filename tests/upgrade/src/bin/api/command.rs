//! Lists the command `leasehold` by running it: its flags, variables, exit codes and JSON fields.

use std::path::Path;
use std::process::{Command, Stdio};

use leasehold::redis;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Listing, Result, output_of};

/// Shell commands whose exit codes are API. They run in this order, in an empty folder. Each subcommand also appears
/// with no more arguments than it needs, so that no new argument can become required.
const EXITS: &[&str] = &[
    "leasehold --version",
    "leasehold completions bash",
    "leasehold man",
    "leasehold man lock",
    "leasehold man nonsense",
    "leasehold man >/dev/full",
    "leasehold nonsense",
    "leasehold doctor",
    "leasehold ls",
    "leasehold ls a",
    "leasehold ls --url nonsense",
    "leasehold ls --url redis+unix://$PWD/missing",
    "leasehold ls --url rediss${REDIS_URL#redis} --tls-ca missing",
    "leasehold top --url redis+unix://$PWD/missing",
    "leasehold inspect a",
    "leasehold queue a",
    "leasehold force-release a",
    "leasehold force-release a --all",
    "leasehold cancel a",
    "leasehold cancel a --all",
    "leasehold limit a",
    "leasehold job",
    "leasehold job a",
    "leasehold job-queue status",
    "leasehold job-queue keys a",
    "leasehold job-queue failed a",
    "leasehold job-queue retry a --all",
    "leasehold job-queue retry a b",
    "leasehold job-queue delete a b c",
    "leasehold job-queue clear a b",
    "leasehold job-queue jobs a b",
    "leasehold job-queue skip a b c",
    "leasehold job-queue retry a --suspects",
    "leasehold job-queue delete a --dead",
    "leasehold job-queue push e b c",
    "leasehold job-queue push e b c --wait-replicas 1",
    "leasehold job-queue partitions a 2",
    "leasehold job-queue partitions a 0",
    "leasehold job-queue purge a",
    "leasehold job-queue purge a --yes",
    "leasehold job-queue repair a",
    "leasehold job-queue repair a --from b",
    "leasehold job-queue pause f 1h && leasehold job-queue repair f",
    "leasehold job-queue resume a",
    "leasehold job-queue pause a 1",
    "leasehold lock a",
    "leasehold lock a -- true",
    "leasehold lock -w 2 a true",
    "leasehold lock a -c 'exit 3'",
    "leasehold lock a --quarantine 1,1h -n -- true",
    "leasehold lock a -- sh -c 'exit 3'",
    "leasehold lock a -- sh -c 'kill -TERM $$'",
    "leasehold lock a -- ./missing",
    "touch plain && leasehold lock a -- ./plain",
    "leasehold lock a -- leasehold lock a -n -- true",
    "leasehold lock a -- leasehold lock a -n -E 9 -- true",
    "leasehold lock a -- leasehold lock a -w 2s -- true",
    "leasehold lock a -- sh -c 'leasehold force-release a --all; sleep 60'",
    "leasehold lock a --lost-exit-code 9 -- sh -c 'leasehold force-release a --all; sleep 60'",
    "leasehold lead a -- sh -c 'exit 3'",
    "leasehold semaphore a -N 1 -- true",
    "leasehold semaphore a -N 1 -- leasehold semaphore a -N 1 -n -- true",
    "leasehold semaphore a -N 1 --permits 2 -- true",
    "leasehold limit a 2",
    "leasehold limit a --reset",
    "leasehold latch arm a 1",
    "leasehold latch wait a -w 2s",
    "leasehold latch count-down a -- sh -c 'exit 3'",
    "leasehold latch count-down a",
    "leasehold latch wait a",
    "leasehold latch reset a",
    "leasehold latch wait a -w 2s",
];

/// Subcommands that run a program, and may give it variables.
const RUNNERS: [&str; 6] = [
    "lock b",
    "lock b --kind fair",
    "lock b --kind read",
    "lock b --kind write",
    "semaphore b -N 1",
    "lead b",
];

/// Subcommands that print JSON.
const REPORTS: [&str; 13] = [
    "ls",
    "inspect c",
    "queue c",
    "force-release c --kind fair --all",
    "cancel c --all",
    "limit c",
    "job",
    "job-queue status c",
    "job-queue push e b c",
    "job-queue jobs e b",
    "job-queue repair f",
    "job-queue partitions a 2",
    "doctor",
];

/// The record of a job that has completed a run, because no subcommand writes one.
const JOB_RECORD: &str =
    "lh1:job:{d} tick 1000 attempts 1 outcome 1 began 1000 ended 2000 next 3000";

/// Runs `$0` while each kind of lock is in use under the name `c`, and the mutex and the fair lock have a waiter.
const WHILE_IN_USE: &str = r#"
    leasehold latch arm c 2
    leasehold lock c --kind fair --at-least 1m -- true
    leasehold lock c --kind read -- leasehold semaphore c -N 2 -- leasehold lock c -- sh -c '
        for kind in mutex fair; do
            leasehold lock c --kind $kind -- true >/dev/null 2>&1 &
            for _ in $(seq 600); do leasehold queue c --kind $kind 2>/dev/null | grep -q pid && break; sleep 0.1; done
        done
        $0' "$0"
    leasehold force-release c --kind fair --all >/dev/null 2>&1
    leasehold latch reset c
"#;

pub(crate) fn list(program: &Path) -> Result<Listing> {
    let shell = Shell::with(program)?;
    let mut listing = Listing::new();
    add_flags(&shell, "leasehold", &mut listing)?;
    for line in EXITS {
        let status = shell.run(line).stdout(Stdio::null()).stderr(Stdio::null()).status()?;
        listing.insert(format!("{line}: {status}"));
    }
    for runner in RUNNERS {
        let variables = output_of(&mut shell.run(&format!("leasehold {runner} -- env")))?;
        let ours = variables.lines().filter(|line| line.starts_with("LEASEHOLD_"));
        let names = ours.filter_map(|line| line.split('=').next());
        listing.extend(names.map(|name| format!("leasehold {runner}: sets {name}")));
    }
    let mut connection = redis::Client::open(&*shell.url)?.get_connection()?;
    redis::cmd("HSET").arg(JOB_RECORD.split(' ').collect::<Vec<_>>()).exec(&mut connection)?;
    for report in REPORTS {
        let report = format!("leasehold {report} -o json");
        let json = output_of(shell.run(WHILE_IN_USE).arg(&report))?;
        add_fields(&format!("{report}: $"), &serde_json::from_str(&json)?, &mut listing);
    }
    Ok(listing)
}

/// A shell that finds the program as `leasehold`. Of our environment, it gets only `PATH` and `REDIS_URL`.
struct Shell {
    folder: TempDir,
    path: String,
    url: String,
}

impl Shell {
    fn with(program: &Path) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        std::os::unix::fs::symlink(program.canonicalize()?, folder.path().join("leasehold"))?;
        let path = format!("{}:{}", folder.path().display(), std::env::var("PATH")?);
        let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
        Ok(Self { folder, path, url })
    }

    fn run(&self, line: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(self.folder.path()).stdin(Stdio::null());
        shell.env_clear().env("PATH", &self.path).env("REDIS_URL", &self.url);
        shell
    }
}

/// Adds the flags that the help of this command shows, and those of its subcommands.
fn add_flags(shell: &Shell, command: &str, listing: &mut Listing) -> Result<()> {
    let help = output_of(&mut shell.run(&format!("{command} --help")))?;
    listing.insert(command.to_owned());
    for (section, entry) in entries(&help) {
        let name = entry.split(' ').next().unwrap_or_default();
        if section == "Commands:" && name != "help" {
            add_flags(shell, &format!("{command} {name}"), listing)?;
        } else if name.starts_with(['-', '<', '[']) {
            listing.extend(facts(&entry).iter().map(|fact| format!("{command} {fact}")));
        }
    }
    Ok(())
}

/// The entries of a help text with the titles of their sections. Each entry becomes one line.
fn entries(help: &str) -> Vec<(&str, String)> {
    /// Flags without a short form are indented this far, and the further lines of an entry more.
    const INDENT: usize = 6;
    let (mut section, mut entries) = ("", Vec::<(&str, String)>::new());
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
        match (line.len() - line.trim_start().len(), entries.last_mut()) {
            (0, _) => section = line,
            (indent, Some((_, entry))) if indent > INDENT => *entry += &format!(" {words}"),
            _ => entries.push((section, words)),
        }
    }
    entries
}

/// What an entry such as `-t, --ttl <TIME> The lease [default: 30s]` promises.
fn facts(entry: &str) -> Vec<String> {
    let mut words = entry.split(' ').peekable();
    let short = words.next_if(|word| word.ends_with(',')).map(|it| it.trim_end_matches(','));
    let Some(name) = words.next() else { return Vec::new() };
    let mut facts = Vec::new();
    // The placeholder of a value is only text, so it may change.
    let name = if name.starts_with('-') {
        let value = if words.next().is_some_and(|it| it.starts_with('<')) { " VALUE" } else { "" };
        facts.push(format!("{name}{value}"));
        name
    } else {
        "ARGUMENT"
    };
    facts.extend(short.map(|short| format!("{name}: also {short}")));
    let note = |title: &str| Some(entry.split_once(title)?.1.split_once(']')?.0);
    facts.extend(note("[default: ").map(|value| format!("{name}: default {value}")));
    facts.extend(note("[env: ").map(|it| format!("{name}: reads {}", it.trim_end_matches('='))));
    // Values are listed in brackets, or one by one if they have descriptions.
    let plain = note("[possible values: ").into_iter().flat_map(|values| values.split(", "));
    let described = entry.split_once("Possible values:").into_iter();
    let described = described.flat_map(|(_, values)| values.split(" - ").skip(1));
    let values = plain.chain(described.filter_map(|value| value.split([':', ' ']).next()));
    facts.extend(values.map(|value| format!("{name}: accepts {value}")));
    facts
}

/// Adds the path and the type of every field. Programs branch on `version` and `kind`, so their values count too.
fn add_fields(path: &str, value: &Value, listing: &mut Listing) {
    let kind = match value {
        _ if path.ends_with(".version") || path.ends_with(".kind") => &value.to_string(),
        Value::Object(fields) => {
            for (name, field) in fields {
                add_fields(&format!("{path}.{name}"), field, listing);
            }
            "an object"
        }
        Value::Array(elements) => {
            for element in elements {
                add_fields(&format!("{path}[]"), element, listing);
            }
            "an array"
        }
        Value::String(_) => "a string",
        Value::Number(number) if number.is_f64() => "a fraction",
        Value::Number(_) => "an integer",
        Value::Bool(_) => "a boolean",
        Value::Null => "null",
    };
    listing.insert(format!("{path} can be {kind}"));
}
