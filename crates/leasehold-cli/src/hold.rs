//! `lock`, `semaphore` and `lead`: run a command while something is held.

use std::ffi::OsString;
use std::io::{IsTerminal, stderr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use clap::{Args, ValueEnum};
use leasehold::{
    AcquireError, Any, FairLock, Guard, LockOptions, Mutex, Name, Owner, ReleaseError, Request,
    RwLock, Session,
};
use leasehold_lua::mutex::VERBS;
use leasehold_runtime::Mode;
use leasehold_runtime::engine::{Spec, seen_token};

use crate::connect::Connection;
use crate::failure::{BUSY, CONFIG, Failure, LOST};
use crate::job::{self, Ended, Lease};
use crate::signals::Signals;

const SHUTDOWN: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(crate) struct Lock {
    /// Which lock of this name: services that use `FairLock` or `RwLock` exclude only commands that use the same
    #[arg(long, default_value = "mutex")]
    kind: LockKind,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Args)]
pub(crate) struct Semaphore {
    /// How many permits there are. Without --lowest-limit, the first use sets this, and later ones do not change it
    #[arg(short = 'N', long, value_parser = clap::value_parser!(u32).range(1..=999_999_999))]
    limit: u32,
    /// Let the lowest --limit of the live processes apply, so that a new number takes effect
    #[arg(long)]
    lowest_limit: bool,
    /// How many permits the command needs
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u32).range(1..=999_999_999))]
    permits: u32,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Args)]
pub(crate) struct Lead {
    #[command(flatten)]
    common: Common,
}

/// The arguments that all these commands share.
#[derive(Args)]
struct Common {
    /// Name of the lock
    name: OsString,
    /// How long the lock outlives this machine. It is renewed after each third
    #[arg(short, long, value_name = "TIME", default_value = "30s", value_parser = humantime::parse_duration)]
    ttl: Duration,
    /// Stop the command after this time
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = humantime::parse_duration)]
    max_hold: Duration,
    /// How long the command has between SIGTERM and SIGKILL if the lock cannot be renewed [default: 5s, or a quarter
    /// of --ttl if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    grace: Option<Duration>,
    /// Name that others see as the holder [default: the name of the command]
    #[arg(long)]
    label: Option<String>,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Args)]
struct Wait {
    /// How long to wait for the lock [default: forever]
    #[arg(short, long, value_name = "TIME", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Do not wait
    #[arg(short, long, conflicts_with = "wait")]
    nonblock: bool,
    /// Keep the lock closed for this long, even if the command ends earlier. Then only one of several machines runs a
    /// job that they start at slightly different times
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = humantime::parse_duration)]
    at_least: Duration,
    /// Exit code if the lock was busy. With 0, a cron job that another machine runs is no failure
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = BUSY)]
    conflict_exit_code: u8,
    /// Exit code if the lock was lost while the command ran
    #[arg(long, value_name = "CODE", default_value_t = LOST)]
    lost_exit_code: u8,
}

#[derive(Clone, Copy, ValueEnum)]
enum LockKind {
    Mutex,
    Fair,
    Read,
    Write,
}

/// The object to hold.
#[derive(Clone, Copy)]
enum Wanted {
    Lock(LockKind),
    Permits { limit: u32, lowest_limit: bool, permits: u32 },
}

/// Runs a command under a lock, and returns the exit code.
pub(crate) async fn lock(connection: &Connection, lock: Lock) -> Result<u8, Failure> {
    once(connection, &lock.common, &lock.wait, Wanted::Lock(lock.kind)).await
}

/// Runs a command with permits of a semaphore, and returns the exit code.
pub(crate) async fn semaphore(connection: &Connection, it: Semaphore) -> Result<u8, Failure> {
    let Semaphore { limit, lowest_limit, permits, common, wait } = it;
    if permits > limit {
        return Err(Failure::new(CONFIG, "--permits is larger than --limit"));
    }
    once(connection, &common, &wait, Wanted::Permits { limit, lowest_limit, permits }).await
}

/// Runs a command in each term as the leader, and returns its exit code as soon as it ends by itself.
pub(crate) async fn lead(connection: &Connection, lead: Lead) -> Result<u8, Failure> {
    let mut work = Work::prepare(connection, &lead.common, lead.common.options()).await?;
    let ended = loop {
        match work.run(Wanted::Lock(LockKind::Mutex), None).await {
            Ok(Ended::Stopped) => eprintln!("leasehold: no longer the leader"),
            ended => break ended,
        }
    };
    work.finish(ended, LOST).await
}

async fn once(
    connection: &Connection,
    common: &Common,
    wait: &Wait,
    wanted: Wanted,
) -> Result<u8, Failure> {
    let options = common.options().hold_at_least(wait.at_least);
    let mut work = Work::prepare(connection, common, options).await?;
    let limit = if wait.nonblock { Some(Duration::ZERO) } else { wait.wait };
    let ended = work.run(wanted, limit).await;
    let ended = ended.map_err(|failure| failure.with_busy_code(wait.conflict_exit_code));
    work.finish(ended, wait.lost_exit_code).await
}

impl Common {
    fn options(&self) -> LockOptions {
        // The label does not contain the arguments, which may contain secrets.
        let program = self.command.first().and_then(|it| Path::new(it).file_name());
        let program = program.unwrap_or_default().to_string_lossy();
        let label = self.label.clone().unwrap_or_else(|| program.chars().take(32).collect());
        LockOptions::default().lease(self.ttl).hold_at_most(self.max_hold).label(label)
    }
}

/// A session, and what to do with it.
struct Work<'a> {
    session: Session,
    signals: Signals,
    common: &'a Common,
    options: LockOptions,
    grace: Duration,
}

impl<'a> Work<'a> {
    /// Checks everything, and connects.
    async fn prepare(
        connection: &Connection,
        common: &'a Common,
        options: LockOptions,
    ) -> Result<Self, Failure> {
        let grace = common.grace.unwrap_or(Duration::from_secs(5).min(common.ttl / 4));
        if grace > common.ttl / 2 {
            return Err(Failure::usage("--grace is longer than half of --ttl"));
        }
        Spec::new(&VERBS, b"", name(&common.name)?, options.clone())?;
        let signals = Signals::receive()?;
        Ok(Self { session: connection.open().await?, signals, common, options, grace })
    }

    /// Acquires, runs the command, and releases.
    async fn run(&mut self, wanted: Wanted, wait: Option<Duration>) -> Result<Ended, Failure> {
        let acquiring = acquire(&self.session, &self.common.name, wanted, &self.options, wait);
        let guard = tokio::select! {
            guard = acquiring => guard?,
            signal = self.signals.next() => return Err(Failure::of_signal(signal)),
        };
        // A lock that was handed over has only a short lease at first.
        guard.extend(self.common.ttl).await?;
        let environment = environment(&guard, self.common, wanted);
        let reserve = self.common.ttl / 20;
        let lease = Lease { guard: &guard, grace: self.grace, reserve };
        let command = &self.common.command;
        let ended = job::run(command, &environment, Some(lease), &mut self.signals).await;
        match guard.release().await {
            Err(ReleaseError::Lost(lost)) => {
                eprintln!("leasehold: {lost}");
                ended.map(|_| Ended::Stopped)
            }
            Err(error) => {
                eprintln!("leasehold: {error}");
                ended
            }
            Ok(()) => ended,
        }
    }

    /// Closes the session, and returns the exit code.
    async fn finish(self, ended: Result<Ended, Failure>, lost: u8) -> Result<u8, Failure> {
        drop(self.session.shutdown(SHUTDOWN).await); // What is not confirmed ends with its lease.
        Ok(match ended? {
            Ended::Itself(code) => code,
            Ended::Stopped => lost,
        })
    }
}

fn environment(
    guard: &Guard<Any>,
    common: &Common,
    wanted: Wanted,
) -> Vec<(&'static str, OsString)> {
    let mut variables = vec![
        ("LEASEHOLD_KEY", common.name.clone()),
        ("LEASEHOLD_TOKEN", guard.owner().as_str().into()),
        ("LEASEHOLD_TTL_MS", common.ttl.as_millis().to_string().into()),
    ];
    // A reader would get the token of the last writer.
    let is_exclusive = matches!(wanted, Wanted::Lock(kind) if !matches!(kind, LockKind::Read));
    if let Some(token) = seen_token(guard).filter(|_| is_exclusive) {
        variables.push(("LEASEHOLD_FENCE", token.to_string().into()));
    }
    variables
}

async fn acquire(
    session: &Session,
    given: &OsString,
    wanted: Wanted,
    options: &LockOptions,
    wait: Option<Duration>,
) -> Result<Guard<Any>, Failure> {
    let (name, options, owner) = (name(given)?, options.clone().wait_forever(), Owner::new());
    match wanted {
        Wanted::Lock(LockKind::Mutex) => {
            hold(&Mutex::with_options(session, name, options)?.by(&owner), wait).await
        }
        Wanted::Lock(LockKind::Fair) => {
            hold(&FairLock::with_options(session, name, options)?.by(&owner), wait).await
        }
        Wanted::Lock(LockKind::Read) => {
            hold(RwLock::with_options(session, name, options)?.read(), wait).await
        }
        Wanted::Lock(LockKind::Write) => {
            hold(RwLock::with_options(session, name, options)?.write(), wait).await
        }
        Wanted::Permits { limit, lowest_limit, permits } => {
            let semaphore = leasehold::Semaphore::with_options(session, name, limit, options)?;
            let semaphore = if lowest_limit { semaphore.with_lowest_limit() } else { semaphore };
            hold(&semaphore.many(permits)?, wait).await
        }
    }
}

/// Acquires. If somebody looks at the terminal, it shows how long the queue is.
async fn hold<M: Mode>(
    request: &Request<M>,
    wait: Option<Duration>,
) -> Result<Guard<Any>, Failure> {
    let (request, mut position) = request.with_position();
    let mut acquiring = pin!(async {
        match wait {
            Some(wait) => request.acquire_within(wait).await,
            None => request.acquire().await,
        }
    });
    loop {
        tokio::select! {
            guard = &mut acquiring => return Ok(guard.map_err(busy)?.into_any()),
            Some(ahead) = position.next(), if stderr().is_terminal() => {
                eprintln!("leasehold: waiting for the holder; {ahead} ahead in the queue");
            }
        }
    }
}

/// "After 0 s" would be a strange thing to say.
fn busy(error: AcquireError) -> Failure {
    if let AcquireError::TimedOut { name, waited: Duration::ZERO, .. } = &error {
        return Failure::new(BUSY, format!("\"{name}\" is busy"));
    }
    error.into()
}

/// Names are bytes, and need not be text.
pub(crate) fn name(given: &OsString) -> Result<Name, Failure> {
    let name = Name::new(given.as_bytes());
    name.validate()?;
    Ok(name)
}
