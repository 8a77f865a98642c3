//! The top-level clap parser. Each subcommand's flags are defined in the module that implements it.

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use crate::connect::Connection;
use crate::doctor::Doctor;
use crate::hold::{Common, LockArgs, Semaphore};
use crate::job_queue::QueueVerb;
use crate::jobs::Job;
use crate::latch::Latch;
use crate::limit::Limit;
use crate::ls::Ls;
use crate::pause::{Pause, Resume};
use crate::release::{Cancel, ForceRelease};
use crate::show::Show;
use crate::top::Top;

/// Ends the help of each subcommand that shows or counts waiters.
const ONLY_IN_REDIS: &str = "Only the waiters in Redis are shown. Under overload, more callers wait inside\n\
    their processes, where the gauge leasehold_throttled counts them.";

/// Runs programs under distributed locks on Redis, and shows who holds them.
#[derive(Parser)]
#[command(name = "leasehold", version, after_help = EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) connection: Connection,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

const EXIT_CODES: &str = "\
Exit codes: that of the command, or 128 + N if signal N ended it; otherwise
  64  wrong arguments                     78  a limit or a certificate does not fit
  69  no reply from Redis, or an error    79  the lock was lost while the command ran
  70  internal error                     126  the command cannot be executed
  75  the lock was busy                  127  there is no such command
  76  a push has an unknown outcome        1  nothing was found, or a problem";

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// Run a command while holding a lock
    Lock(LockArgs),
    /// Run a command while holding permits of a semaphore
    Semaphore(Semaphore),
    /// Run a command while this process is the leader, and again each time that it becomes the leader
    Lead(Common),
    /// Wait for a number of jobs, or report that one has finished
    #[command(subcommand)]
    Latch(Latch),
    /// List the locks, permits and latches in use
    #[command(after_help = ONLY_IN_REDIS)]
    Ls(Ls),
    /// Show who holds a lock, and who waits for it
    #[command(after_help = ONLY_IN_REDIS)]
    Inspect(Show),
    /// Show who waits for a lock
    #[command(after_help = ONLY_IN_REDIS)]
    Queue(Show),
    /// Take a lock away from its holder
    ForceRelease(ForceRelease),
    /// Take waiters out of the queue of a fair lock
    Cancel(Cancel),
    /// Show the limit of a semaphore, set it, or take it back
    #[command(after_help = ONLY_IN_REDIS)]
    Limit(Limit),
    /// Grant no permits of a semaphore for a while; holders finish, and waiters keep their order
    Pause(Pause),
    /// End the pause of a semaphore
    Resume(Resume),
    /// Show the last and the next run of periodic jobs
    Job(Job),
    /// Show, fill and repair durable job queues
    #[command(subcommand)]
    JobQueue(QueueVerb),
    /// Check whether the server is fit for locks and job queues
    Doctor(Doctor),
    /// Watch all locks live
    #[command(after_help = ONLY_IN_REDIS)]
    Top(Top),
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print a manual page
    Man {
        /// The command that the page describes, such as `lock`
        command: Option<String>,
    },
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, CommandFactory};

    use super::*;

    /// Includes the defaults that only a help text names, unless they are descriptions.
    fn defaults(argument: &Arg) -> Vec<String> {
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let named = help.split("[default: ").skip(1).filter_map(|it| it.split([']', ',']).next());
        let declared = argument.get_default_values().iter().filter_map(|it| it.to_str());
        named.filter(|it| !it.contains(' ')).chain(declared).map(String::from).collect()
    }

    #[test]
    fn every_default_is_accepted_as_a_value() {
        let mut commands = vec![Arguments::command()];
        let mut checked = 0;
        while let Some(command) = commands.pop() {
            for argument in command.get_arguments() {
                let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
                for value in defaults(argument) {
                    let parsed = Command::new("x").arg(&alone).try_get_matches_from(["x", &value]);
                    assert!(
                        parsed.is_ok(),
                        "{} {}: {value}",
                        command.get_name(),
                        argument.get_id()
                    );
                    checked += 1;
                }
            }
            commands.extend(command.get_subcommands().cloned());
        }
        assert!(checked > 30, "only {checked} defaults");
    }
}
