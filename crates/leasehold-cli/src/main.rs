//! The command `leasehold`: runs programs under locks, and shows operators who holds them.
//!
//! The contract of the commands that it runs is in the guide's `command_line.md` and in this crate's README. From the
//! top:
//! - `arguments` has all subcommands. `hold` and `latch` run commands; `ls`, `top`, `show`, `release`, `limit`, `pause`,
//!   `jobs`, `job_queue` and `doctor` are for operators.
//! - `supervisor` runs a command for as long as a lock is held, with the help of `signals`.
//! - `inventory` reads holders and waiters from Redis, and `report` prints them as JSON or, with `columns`, as tables.
//!   `spelling` escapes names, and reads them back. `resharding` finds open slots and stray keys.
//! - `connect` opens the session, `variables` reads the environment, `failure` has the exit codes, and `messages` writes to
//!   standard error.

mod arguments;
mod columns;
mod connect;
mod doctor;
mod failure;
mod hold;
mod inventory;
mod job_queue;
mod jobs;
mod kind;
mod latch;
mod limit;
mod ls;
mod messages;
mod pattern;
mod pause;
mod program;
mod release;
mod report;
mod resharding;
mod show;
mod signals;
mod spelling;
mod supervisor;
mod times;
mod top;
mod variables;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, Parser};
use leasehold_runtime::engine::excerpt;

use crate::arguments::{Arguments, Verb};
use crate::failure::{Failure, USAGE};
use crate::spelling::printable;

/// The parts of clap's errors that repeat an argument.
const USER_INPUT: [ContextKind; 3] =
    [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand];

/// Runs on a single-threaded runtime. The watchdog renews leases on the session's own thread.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    if supervisor::is_warden() {
        return supervisor::serve_as_warden().await;
    }
    let code = match Arguments::try_parse() {
        Ok(arguments) => run(arguments).await.unwrap_or_else(|failure| failure.report()),
        Err(error) if may_quote_a_password(&error) => Failure::misplaced_address().report(),
        Err(mut error) => {
            escape_arguments(&mut error);
            drop(error.print()); // There is nowhere to report a failed write.
            if error.use_stderr() { USAGE } else { 0 }
        }
    };
    messages::flush();
    signals::die_after_ctrl_c(code);
    code.into()
}

/// Whether clap's error quotes an argument that looks like part of an address or a key, and must not be printed (I19).
fn may_quote_a_password(error: &clap::Error) -> bool {
    USER_INPUT.iter().filter_map(|kind| error.get(*kind)).any(|value| {
        let value = value.to_string().to_lowercase();
        ["://", "@", "pass=", "password=", "-----begin"].iter().any(|it| value.contains(it))
    })
}

fn escape_arguments(error: &mut clap::Error) {
    for kind in USER_INPUT {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let shown = printable(&excerpt(text))
            && shown != *text
        {
            error.insert(kind, ContextValue::String(shown));
            error.remove(ContextKind::Suggested); // It repeats the argument.
        }
    }
}

/// Returns the exit code.
async fn run(Arguments { connection, verb }: Arguments) -> Result<u8, Failure> {
    match verb {
        Verb::Lock(lock) => Box::pin(hold::lock(&connection, lock)).await,
        Verb::Semaphore(semaphore) => Box::pin(hold::semaphore(&connection, semaphore)).await,
        Verb::Lead(common) => Box::pin(hold::lead(&connection, &common)).await,
        Verb::Latch(latch) => Box::pin(latch::run(&connection, latch)).await,
        Verb::Ls(ls) => ls::run(&connection, ls).await,
        Verb::Inspect(inspect) => show::inspect(&connection, inspect).await,
        Verb::Queue(queue) => show::queue(&connection, queue).await,
        Verb::ForceRelease(force) => release::force(&connection, force).await,
        Verb::Cancel(cancel) => release::cancel(&connection, cancel).await,
        Verb::Limit(limit) => limit::run(&connection, limit).await,
        Verb::Pause(it) => pause::pause(&connection, it).await,
        Verb::Resume(it) => pause::resume(&connection, it).await,
        Verb::Job(job) => jobs::run(&connection, job).await,
        Verb::JobQueue(verb) => job_queue::run(&connection, verb).await,
        Verb::Doctor(doctor) => doctor::run(&connection, doctor).await,
        Verb::Top(top) => Box::pin(top::run(&connection, top)).await,
        Verb::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "leasehold", &mut script);
            report::print(&script)
        }
        Verb::Man { command } => {
            let mut about = Arguments::command();
            let mut page = Vec::new();
            about.build();
            if let Some(name) = command {
                let found = about.find_subcommand(name).cloned();
                about = found.ok_or_else(|| Failure::usage("there is no such command"))?;
            }
            clap_mangen::Man::new(about).render(&mut page)?;
            report::print(&page)
        }
    }
}
