//! `lock`, `semaphore` and `lead`: run the user's command while holding a lock or permits.
//!
//! Each subcommand validates its flags, connects, acquires (`hold/acquire.rs`), runs the command and releases. The
//! [`Supervisor`] stops the command if the lock is lost. `lead` then waits for the lock again; the other two exit.

mod acquire;
mod nesting;

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use leasehold::{Any, Guard, LockOptions, LostReason, ReleaseError, Session};
use leasehold_lua::mutex::VERBS;
use leasehold_runtime::engine::{Spec, seen_token};

use self::acquire::{Acquirer, LockKind, Wanted};
use crate::connect::Connection;
use crate::failure::{BUSY, CONFIG, Failure, LOST};
use crate::messages::say;
use crate::pattern::name;
use crate::program::{self, Program};
use crate::supervisor::{DEFAULT_GRACE, End, Lease, Setup, SignalPolicy, Supervisor};
use crate::times::{self, FOREVER, uptime};

/// The default of `--ttl`, unless another flag needs a shorter or a longer one.
const DEFAULT_TTL: Duration = Duration::from_secs(30);

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(crate) struct LockArgs {
    /// The kind of lock. Different kinds don't exclude each other, so use the one that your services use
    #[arg(long, default_value = "mutex")]
    kind: LockKind,
    /// The flag of flock for what is the default here.
    #[arg(short = 'x', short_alias = 'e', long, hide = true, conflicts_with = "kind")]
    exclusive: bool,
    /// A flag of flock, which is only here to be refused with an explanation.
    #[arg(short, long, hide = true)]
    shared: bool,
    /// The flag of flock for what always holds here: the command does not inherit the lock.
    #[arg(short = 'o', long, hide = true)]
    close: bool,
    /// A flag of flock, which is only here to be refused with an explanation.
    #[arg(short = 'F', long, hide = true)]
    no_fork: bool,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Args)]
pub(crate) struct Semaphore {
    /// The number of permits. The lowest number of the live processes applies
    #[arg(short = 'N', long, value_parser = clap::value_parser!(u32).range(1..=999_999_999))]
    limit: u32,
    /// How many permits the command needs
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u32).range(1..=999_999_999))]
    permits: u32,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    wait: Wait,
}

/// The arguments that all these commands share.
#[derive(Args)]
pub(crate) struct Common {
    /// Name of the lock
    name: OsString,
    /// The lease: how long the lock stays taken after a crash. It is renewed after each third of this time [default: 30s]
    #[arg(short, long, value_name = "TIME", value_parser = times::parse)]
    ttl: Option<Duration>,
    /// Stop the command after this time: at most 7 days, or `forever`. `lead` then waits to become the leader again
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = times::parse_limit)]
    max_hold: Duration,
    /// Time between SIGTERM and SIGKILL: for the command and its children if the lock cannot be renewed, and for children
    /// that outlive the command after a stop [default: 5s, or a quarter of --ttl if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = times::parse)]
    grace: Option<Duration>,
    /// Name that others see as the holder [default: the name of the command]
    #[arg(long)]
    label: Option<String>,
    /// Print how long it took to get the lock, and which command starts
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    program: Program,
}

#[derive(Args)]
struct Wait {
    /// How long to wait for the lock. In every TIME, a number without a unit is seconds [default: forever]
    #[arg(short, long, visible_alias = "timeout", value_name = "TIME", value_parser = times::parse_limit)]
    wait: Option<Duration>,
    /// Do not wait
    #[arg(short, long, aliases = ["nb", "nonblocking"], conflicts_with = "wait")]
    nonblock: bool,
    /// Keep the lock closed for this long, even if the command ends earlier. Then only one of several machines runs a
    /// job that they start at slightly different times
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = times::parse)]
    at_least: Duration,
    /// Exit code if the lock was busy. With 0, a cron job that another machine runs is no failure, and prints nothing
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = BUSY)]
    conflict_exit_code: u8,
    /// Exit code if the lock was lost while the command ran
    #[arg(long, value_name = "CODE", default_value_t = LOST)]
    lost_exit_code: u8,
}

/// Runs a command under a lock, and returns the exit code.
pub(crate) async fn lock(connection: &Connection, lock: LockArgs) -> Result<u8, Failure> {
    if lock.shared {
        return Err(Failure::usage(
            "there is no --shared, because a reader would not exclude a plain `lock`; \
             use --kind read here, and --kind write for the commands that need the lock alone",
        ));
    }
    if lock.no_fork {
        return Err(Failure::usage(
            "there is no --no-fork (-F), because this process has to stay to renew the lock; \
             leave it out, and signals and the exit code are passed on",
        ));
    }
    once(connection, &lock.common, &lock.wait, Wanted::Lock(lock.kind)).await
}

/// Runs a command with permits of a semaphore, and returns the exit code.
pub(crate) async fn semaphore(connection: &Connection, it: Semaphore) -> Result<u8, Failure> {
    let Semaphore { limit, permits, common, wait } = it;
    if permits > limit {
        return Err(Failure::new(CONFIG, "--permits is larger than --limit"));
    }
    once(connection, &common, &wait, Wanted::Permits { limit, permits }).await
}

/// Runs a command in each term as the leader, and returns its exit code as soon as it ends by itself.
pub(crate) async fn lead(connection: &Connection, common: &Common) -> Result<u8, Failure> {
    let mut locked = LockedCommand::new(connection, common, Duration::ZERO, SignalPolicy::Standby)?;
    let session = locked.supervisor.wait_for(connection.open_for_locks()).await?;
    let acquirer = locked.acquirer(&session, Wanted::Lock(LockKind::Mutex))?;
    let ended = loop {
        match locked.run(acquirer.as_standby(), &acquirer).await {
            Ok(End::Lost) if !locked.supervisor.is_stopped() => say("no longer the leader"),
            ended => break ended,
        }
    };
    finish(&session, ended, LOST).await
}

async fn once(
    connection: &Connection,
    common: &Common,
    wait: &Wait,
    wanted: Wanted,
) -> Result<u8, Failure> {
    let mut locked =
        LockedCommand::new(connection, common, wait.at_least, SignalPolicy::ExitOnFatal)?;
    let session = locked.supervisor.wait_for(connection.open_for_locks()).await?;
    let acquirer = locked.acquirer(&session, wanted)?;
    let limit =
        if wait.nonblock { Some(Duration::ZERO) } else { wait.wait.filter(|it| *it != FOREVER) };
    let ended = locked.run(acquirer.within(limit), &acquirer).await;
    let ended = ended.map_err(|failure| failure.with_busy_code(wait.conflict_exit_code));
    finish(&session, ended, wait.lost_exit_code).await
}

/// Closes the session, and returns the command's exit code, or `lost` if the lock was lost.
async fn finish(session: &Session, ended: Result<End, Failure>, lost: u8) -> Result<u8, Failure> {
    drop(session.shutdown(SHUTDOWN_TIMEOUT).await); // A hold whose release gets no reply ends with its lease.
    Ok(match ended? {
        End::Exited(code) => code,
        End::Lost => lost,
    })
}

/// A command, with the validated settings of the lock that it runs under.
struct LockedCommand<'a> {
    supervisor: Supervisor,
    common: &'a Common,
    command: Vec<OsString>,
    options: LockOptions,
    ttl: Duration,
    grace: Duration,
}

impl<'a> LockedCommand<'a> {
    /// Validates the flags and derives their defaults, without contacting Redis.
    fn new(
        connection: &Connection,
        common: &'a Common,
        at_least: Duration,
        policy: SignalPolicy,
    ) -> Result<Self, Failure> {
        let command = common.program.words()?;
        let fitting = DEFAULT_TTL
            .max(common.grace.unwrap_or_default().saturating_mul(2))
            .min(common.max_hold);
        let longest = connection.longest_lease();
        let ttl = common.ttl.unwrap_or(fitting.min(longest).max(Duration::from_millis(1)));
        if common.ttl.is_some_and(|ttl| ttl > longest) {
            return Err(Failure::usage("--ttl is longer than the lease of --quarantine"));
        }
        let label = common.label.clone().unwrap_or_else(|| program::label(&command));
        let options = options(ttl, common.max_hold).hold_at_least(at_least).label(label);
        Spec::new(&VERBS, b"", name(&common.name)?, options.clone())?;
        let grace = common.grace.unwrap_or(DEFAULT_GRACE.min(ttl / 4));
        if grace > ttl / 2 {
            let flag = match common.ttl {
                Some(_) => "--ttl",
                None if ttl == longest => "the lease of --quarantine",
                None => "--max-hold",
            };
            return Err(Failure::usage(format!("--grace is longer than half of {flag}")));
        }
        Ok(Self { supervisor: Supervisor::new(policy)?, common, command, options, ttl, grace })
    }

    fn acquirer(&self, session: &Session, wanted: Wanted) -> Result<Acquirer, Failure> {
        Ok(Acquirer::new(session, name(&self.common.name)?, wanted, self.options.clone(), self.ttl))
    }

    /// Acquires, runs the command, and releases.
    async fn run(
        &mut self,
        acquiring: impl Future<Output = Result<Guard<Any>, Failure>>,
        acquirer: &Acquirer,
    ) -> Result<End, Failure> {
        let began = uptime();
        let guard = self.supervisor.wait_for(acquiring).await?;
        if self.common.verbose {
            say(format!("getting the lock took {:.6} seconds", (uptime() - began).as_secs_f64()));
            say(format!("executing {}", program::label(&self.command)));
        }
        let limit = uptime().saturating_add(self.common.max_hold);
        let lease = Lease { guard: &guard, reserve: self.ttl / 20, limit };
        let environment = self.environment(&guard, acquirer);
        let setup = Setup { environment, grace: self.grace, lease: Some(lease) };
        let ended = self.supervisor.run(&self.command, setup).await;
        match guard.release().await {
            Err(ReleaseError::Lost(lost)) if lost.reason == LostReason::HoldLimit => {
                say(format!("\"{}\" was held for as long as --max-hold allows", lost.name));
            }
            Err(ReleaseError::Lost(lost)) => say(lost),
            released => {
                released.unwrap_or_else(say);
                return ended;
            }
        }
        ended.map(|_| End::Lost)
    }

    fn environment(&self, guard: &Guard<Any>, acquirer: &Acquirer) -> Vec<(String, OsString)> {
        // Only exclusive holders export a fencing token. A reader would see the token of the last writer.
        let fence = seen_token(guard).filter(|_| acquirer.is_exclusive());
        let variables = [
            ("LEASEHOLD_KEY", Some(self.common.name.clone())),
            ("LEASEHOLD_TOKEN", Some(guard.owner().as_str().into())),
            ("LEASEHOLD_TTL_MS", Some(self.ttl.as_millis().to_string().into())),
            (nesting::TRACES, Some(nesting::traces_with(guard.trace()).into())),
            ("LEASEHOLD_FENCE", fence.map(|token| token.to_string().into())),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

fn options(ttl: Duration, max_hold: Duration) -> LockOptions {
    let options = LockOptions::default().lease(ttl);
    if max_hold == FOREVER { options.hold_forever() } else { options.hold_at_most(max_hold) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The simulation tests show that a hold with `hold_forever` outlasts a week.
    #[test]
    fn forever_removes_the_limit_of_the_hold() {
        let options = options(DEFAULT_TTL, times::parse_limit("forever").unwrap());
        assert_eq!(options, LockOptions::default().lease(DEFAULT_TTL).hold_forever());
    }
}
