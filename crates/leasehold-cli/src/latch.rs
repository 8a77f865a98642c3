//! `latch`: arms, counts down, awaits or resets a countdown latch, so that a script can wait for jobs on other
//! machines.

use std::ffi::OsString;
use std::time::Duration;

use clap::Subcommand;
use leasehold::latch::LONGEST_ID;
use leasehold::{Latch as Handle, LatchError, LatchOptions, Name};

use crate::connect::Connection;
use crate::failure::Failure;
use crate::messages::{CHECK_THE_NAME, say};
use crate::pattern::name;
use crate::program;
use crate::supervisor::{DEFAULT_GRACE, End, Setup, SignalPolicy, Supervisor};
use crate::times::{self, FOREVER};

#[derive(Subcommand)]
pub(crate) enum Latch {
    /// Arm a latch, so that it opens when COUNT jobs have finished
    Arm {
        /// Name of the latch. Use a new one for each run, because an open latch stays open
        name: OsString,
        /// How many jobs to wait for
        #[arg(value_parser = clap::value_parser!(u32).range(..=100_000))]
        count: u32,
        /// Accept a COUNT of 0, which opens the latch at once
        #[arg(long)]
        allow_empty: bool,
        /// The latch expires if no job is counted for this long
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = times::parse)]
        expires: Duration,
    },
    /// Count a job as finished. With a command, run it first, and count the job only if it succeeds
    CountDown {
        /// Name of the latch
        name: OsString,
        /// Name of the job. A job that is repeated under the same name counts only once
        #[arg(long)]
        job: Option<String>,
        /// Keep the latch from expiring while the command runs
        #[arg(long, requires = "command")]
        keep_alive: bool,
        /// The command and its arguments
        #[arg(trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Wait until the latch opens, and then run the command, if there is one
    Wait {
        /// Name of the latch
        name: OsString,
        /// How long to wait [default: forever]
        #[arg(short, long, alias = "timeout", value_name = "TIME", value_parser = times::parse_limit)]
        wait: Option<Duration>,
        /// The command and its arguments
        #[arg(trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Reset the latch, so that it can be armed again. Waiting processes get an error
    Reset {
        /// Name of the latch
        name: OsString,
    },
}

/// Returns the exit code.
pub(crate) async fn run(connection: &Connection, latch: Latch) -> Result<u8, Failure> {
    let options = LatchOptions::default().wait_forever();
    match latch {
        Latch::Arm { name: given, count, allow_empty, expires } => {
            let name = name(&given)?;
            if count == 0 && !allow_empty {
                return Err(Failure::usage("a COUNT of 0 needs --allow-empty"));
            }
            let options = options.expires_after(expires).allow_empty();
            let session = connection.open().await?;
            if !Handle::with_options(&session, name, options)?.arm(count).await? {
                say("the latch is already armed or open, and was not changed");
            }
            Ok(0)
        }
        Latch::CountDown { name: given, job, keep_alive, command } => {
            count_down(connection, name(&given)?, job.as_deref(), keep_alive, &command).await
        }
        Latch::Wait { name: given, wait, command } => {
            let name = name(&given)?;
            program::check(&command)?;
            let mut supervisor = Supervisor::new(SignalPolicy::ExitOnFatal)?;
            let session = supervisor.wait_for(connection.open()).await?;
            let latch = Handle::with_options(&session, name, options)?;
            let opening = async {
                match wait.filter(|it| *it != FOREVER) {
                    Some(wait) => latch.wait_within(wait).await,
                    None => latch.wait().await,
                }
            };
            supervisor.wait_for(opening).await?;
            run_command(&command, &mut supervisor).await
        }
        Latch::Reset { name: given } => {
            let name = name(&given)?;
            let session = connection.open().await?;
            if !Handle::new(&session, &name)?.reset().await? {
                say(format!("the latch \"{name}\" was not armed; {CHECK_THE_NAME}"));
            }
            Ok(0)
        }
    }
}

/// Runs the command, if there is one, and counts the job if it succeeds. Returns the exit code.
async fn count_down(
    connection: &Connection,
    name: Name,
    job: Option<&str>,
    keep_alive: bool,
    command: &[OsString],
) -> Result<u8, Failure> {
    // The library would refuse it only after the command has run.
    if let Some(bytes) = job.map(str::len).filter(|it| !(1..=LONGEST_ID).contains(it)) {
        return Err(Failure::usage(format!(
            "--job must be 1 to {LONGEST_ID} bytes, not {bytes} bytes"
        )));
    }
    program::check(command)?;
    let mut supervisor = Supervisor::new(SignalPolicy::ExitOnFatal)?;
    let session = supervisor.wait_for(connection.open()).await?;
    let latch = Handle::new(&session, name)?;
    let running = run_command(command, &mut supervisor);
    let code = if keep_alive { latch.keep_alive_during(running).await? } else { running.await? };
    if code != 0 {
        return Ok(code);
    }
    let counted = match job {
        Some(job) => latch.count_down_as(job).await,
        None => latch.count_down().await,
    };
    let Err(error) = counted else { return Ok(0) };
    if !command.is_empty() {
        let remedy = remedy(&error, job.is_some(), keep_alive);
        say(format!("the command has succeeded, but counting it has failed; {remedy}"));
    }
    Err(error.into())
}

/// How to count a finished job after this error.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others mean that the latch is gone")]
fn remedy(error: &LatchError, has_job: bool, keep_alive: bool) -> String {
    let flag = if keep_alive { " and --keep-alive" } else { "" };
    let condition = match error {
        LatchError::Unknown { .. } if !has_job => {
            ", but only if `leasehold ls` shows that its count is missing: without --job, it can count twice"
        }
        LatchError::Unknown { .. } | LatchError::Backend { .. } => "",
        _ => ", once the latch is armed for this run",
    };
    format!(
        "to count the job without running it again, repeat this call without the command{flag}{condition}"
    )
}

/// Runs the command without a lock, and returns its exit code, or 0 if `command` is empty.
///
/// Without a lease, `End::Lost` can only mean that the command's parent process, the warden, was killed.
async fn run_command(command: &[OsString], supervisor: &mut Supervisor) -> Result<u8, Failure> {
    if command.is_empty() {
        return Ok(0);
    }
    let setup = Setup { environment: Vec::new(), grace: DEFAULT_GRACE, lease: None };
    match supervisor.run(command, setup).await? {
        End::Exited(code) => Ok(code),
        End::Lost => Err(std::io::Error::other("the command was killed with its warden").into()),
    }
}
