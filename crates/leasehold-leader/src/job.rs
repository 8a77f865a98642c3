//! Periodic jobs: one run for each time they are due.

mod ledger;
mod report;
mod rules;
mod turn;
mod watch;

use std::error::Error;
use std::time::{Duration, SystemTime};

use leasehold_runtime::{BackendError, ConfigError, LockOptions, Name, Session};

use self::ledger::{Ledger, latch_name};
pub use self::report::{Run, Tick, TickError};
use self::rules::MAX_LATCH_LIFETIME_MS;
use self::turn::{Next, Turns};
use self::watch::Watch;
use crate::candidate::{Candidate, Closed};
use crate::schedule::Schedule;

/// A run that hangs loses the job's lock after this time.
const RUN_TIMEOUT: Duration = Duration::from_hours(7 * 24);

/// Long enough for a restart or a deployment.
const DEFAULT_CATCH_UP: Duration = Duration::from_mins(10);

/// A periodic job that runs in only one process each time it is due.
///
/// A *tick* is a time at which the [`Schedule`] is due. Start the same job in every process. At each tick, one of them
/// runs it, and the others find it done, however short the run was.
///
/// A name stands for one periodic job with one schedule. If you use a name twice, say every 2 seconds and every 6 seconds,
/// the two silently take ticks from each other. The same happens if two services choose the same name, so give each
/// service a prefix for its names, as in `billing:cleanup`. To keep two periodic jobs from overlapping, give them
/// different names, and acquire a mutex with a third name inside both. The guide's page *Run something once* has the code.
///
/// # Guarantees
/// * At most one run of each tick is completed. Ticks follow the clock of the Redis server, so the clocks of the
///   processes do not matter.
/// * A tick runs if any process has seen it come, even if that process ends before its turn. A tick that nobody
///   has seen runs if a process starts within [10 minutes](Self::catch_up).
/// * Runs don't overlap, as long as the job's mutex has one holder. The ticks that come during a long run, an outage or the
///   lease of a crashed process get one run together, afterwards.
/// * If a run is interrupted, another process **starts the tick again**, before any later one: at once after a
///   shutdown, and after a crash when the lease has ended (30 seconds, unless you set [`LockOptions::lease`]). The same
///   happens if the lock is lost: then the run is dropped at its next await point. To run a tick at most once, return at
///   once if it [is a repeat](Tick::is_repeat).
/// * A tick is begun at most ten times. [`on_error`](Self::on_error) reports each repeat, and each tick that is given
///   up.
/// * If the server's clock was ahead and is corrected, the job goes on. A tick that ran early doesn't run again while
///   Redis remembers it.
///
/// # Not guaranteed
/// A process that was frozen for longer than its lease may go on while another one repeats the tick. If that could
/// damage data, let your database check the [fencing token](Tick::fencing_token). A tick that was done may run again if
/// its process dies or is cut off before Redis has recorded that, if Redis loses its data, or if its clock is set back by
/// more than a minute.
///
/// If all processes stay down for one period plus a minute (at most a week), a tick that was due or interrupted before that
/// is reported and skipped. Redis may have forgotten by then whether it was done.
///
/// # Keys
/// A job is a [`Mutex`](leasehold_mutex::Mutex) of the same name, so do not use the name for a role or a lock. Its
/// record lasts until 30 days after the next tick. For each tick, a latch named `<name>@<milliseconds since 1970>` also
/// shows that it was begun and done. It lasts for the time between two ticks and another minute, but at most for a week.
///
/// # Examples
/// ```no_run
/// # async fn send_reminders(_token: leasehold_leader::FencingToken) -> Result<(), String> { Ok(()) }
/// use std::time::Duration;
/// use leasehold::{Job, Schedule, Session};
///
/// async fn remind(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
///     let job = Job::new(session, "reminders", Schedule::every(Duration::from_secs(3600)))?
///         .on_error(|error| eprintln!("reminders: {error}"));
///     let reminding = job.run(async |tick| {
///         if let Err(error) = send_reminders(tick.fencing_token()).await {
///             eprintln!("no reminders this time: {error}");
///         }
///     });
///     Ok(reminding.await?)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Job {
    candidate: Candidate,
    ledger: Ledger,
    catch_up: Duration,
    time_limit: Duration,
}

impl Job {
    /// The job with this name, with default options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 491 bytes, or the schedule is not valid.
    pub fn new(
        session: &Session,
        name: impl Into<Name>,
        schedule: Schedule,
    ) -> Result<Self, ConfigError> {
        Self::with_options(session, name, schedule, LockOptions::default())
    }

    /// The job with this name and these options. No round trip.
    ///
    /// A job has no `acquire`, so [`max_wait`](LockOptions::max_wait) doesn't apply. A run can take up to a week, unless you set
    /// a [`time_limit`](Self::time_limit). [`hold_at_most`](LockOptions::hold_at_most) is refused.
    ///
    /// # Errors
    /// [`ConfigError`] if the name, the schedule or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: impl Into<Name>,
        schedule: Schedule,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        let name = name.into();
        schedule.validate()?;
        let bytes = name.as_bytes().len();
        if bytes == 0 || Name::new(latch_name(&name, u64::MAX)).validate().is_err() {
            return Err(ConfigError::new("name", "1 to 491 bytes", format!("{bytes} bytes")));
        }
        options.check_without_limit("left out for a job, which has time_limit")?;
        let candidate = Candidate::new(session, name.clone(), options.hold_at_most(RUN_TIMEOUT))?;
        let ledger = Ledger { session: session.clone(), name, schedule };
        Ok(Self { candidate, ledger, catch_up: DEFAULT_CATCH_UP, time_limit: Duration::MAX })
    }

    /// Runs a tick that came while no process was there, if one starts less than `within` after it. The default is 10
    /// minutes, so a restart skips no tick.
    ///
    /// Pass zero for a job that must not start late. If several ticks were missed,
    /// only the latest one runs. A job that is deployed for the first time has missed nothing.
    ///
    /// # Errors
    /// [`ConfigError`] if `within` is longer than a week.
    pub fn catch_up(self, within: Duration) -> Result<Self, ConfigError> {
        if within > Duration::from_millis(MAX_LATCH_LIFETIME_MS) {
            return Err(ConfigError::new("catch_up", "at most 7 days", format!("{within:?}")));
        }
        Ok(Self { catch_up: within, ..self })
    }

    /// Drops a run that takes longer than `limit`, at its next await point, so that it does not block later ticks.
    /// [`TickError::TimedOut`] reports that, and the tick is not repeated. By default, a run may take a week.
    ///
    /// # Errors
    /// [`ConfigError`] if `limit` is shorter than 1 ms or longer than a week.
    pub fn time_limit(self, limit: Duration) -> Result<Self, ConfigError> {
        if !(Duration::from_millis(1)..=RUN_TIMEOUT).contains(&limit) {
            return Err(ConfigError::new("time_limit", "1 ms to 7 days", format!("{limit:?}")));
        }
        Ok(Self { time_limit: limit, ..self })
    }

    /// Calls `report` with the errors after which [`run`](Self::run) goes on: each [`TickError`], and errors of Redis, for
    /// example because its user lacks a permission. It does not get every error of an outage. If neither a callback nor a log
    /// takes these errors, they go to standard error.
    #[must_use]
    pub fn on_error(self, report: impl Fn(&(dyn Error + 'static)) + Send + Sync + 'static) -> Self {
        Self { candidate: self.candidate.on_error(report), ..self }
    }

    /// Runs `work` at each tick that falls to this process, until the session is shut down.
    ///
    /// When `work` returns, the tick is done, so `work` handles its own errors. But if it returns after a shutdown has
    /// begun, the tick counts as interrupted, because the session may have refused a call of the work.
    ///
    /// **A [drain](Session::drain) does not let a run finish.** Like a shutdown, it drops the work at once, and another
    /// process starts the tick again.
    ///
    /// Each tick costs each process about seven round trips, and the one that runs it five more. Between ticks, it
    /// reads the server's clock once a minute, and after each reconnection.
    ///
    /// Of a session's jobs on one runtime, 64 call a master at a time, or 256 if it never replies within 10 ms. So while
    /// thousands are due together, any job can start seconds late, and its ticks in that time get one run together. Don't
    /// block a task that runs many jobs, because their calls keep counting towards that limit.
    ///
    /// Each session has its own limit. So if hundreds of periodic jobs are due together, give an urgent one its own session.
    ///
    /// # Errors
    /// [`Closed`] if the session was drained or shut down. That drops the work, and then releases the lock. It never
    /// returns `Ok`.
    ///
    /// # Panics
    /// If `work` does. A panic that unwinds is recorded before it reaches the caller. So that tick is not repeated, and the
    /// other processes run the later ones.
    ///
    /// With `panic = "abort"`, the process dies as in a crash, and records nothing. The next process repeats the tick when
    /// the lease has ended, so one tick can end up to ten processes. To prevent that, return at once if the tick
    /// [is a repeat](Tick::is_repeat). Then a run that a deployment has interrupted is not finished either.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. Then another process starts the tick again, at once. If the work had just
    /// returned, the session records that in the background, and a [shutdown](Session::shutdown) waits for it.
    pub async fn run<F: Future<Output = ()>>(
        &self,
        mut work: impl FnMut(Tick) -> F,
    ) -> Result<(), Closed> {
        let Self { candidate, ledger, catch_up, time_limit } = self;
        let watch = candidate.unless_closed(Watch::begin(ledger, candidate, *catch_up)).await?;
        let turns = Turns { ledger, candidate, watch: &watch, time_limit: *time_limit };
        let taking_turns = async {
            // The first turn needs no alarm: the record may not show a tick that only its latch marks as begun.
            loop {
                while let Next::Turn = turns.take(&mut work).await? {}
                candidate.unless_closed(Box::pin(watch.holder_needed())).await?;
            }
        };
        tokio::select! {
            biased;
            closed = taking_turns => closed,
            never = watch.follow() => match never {},
        }
    }

    /// The latest tick that any process has begun; `None` if there is none. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn last_run(&self) -> Result<Option<Run>, BackendError> {
        let record = self.ledger.read().await?;
        Ok(record.last.filter(|run| run.tick_ms <= record.now_ms).map(Run::of))
    }

    /// When the job is due next, by its schedule and the server's clock; `None` if never. One round trip.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused the call or did not answer.
    pub async fn next_run(&self) -> Result<Option<SystemTime>, BackendError> {
        let (_, next_ms) = self.ledger.schedule.around(self.ledger.read().await?.now_ms);
        Ok((next_ms < u64::MAX).then(|| report::time(next_ms)))
    }
}
