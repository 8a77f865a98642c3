//! Periodic jobs: one run for each time they are due.

use std::error::Error;
use std::time::{Duration, SystemTime};

use leasehold_latch::{Latch, LatchError, LatchOptions};
use leasehold_runtime::{ConfigError, FencingToken, LockOptions, Name, Session};
use tokio::time::{Instant, sleep};

use crate::candidate::{Candidate, Closed};
use crate::schedule::Schedule;

/// How long the record of a tick is kept at most: as long as a latch can last.
const LONGEST_RECORD: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long the record of a tick outlives the tick.
const MARGIN: Duration = Duration::from_secs(60);

/// The pause after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// A job that is due again and again, and that one process of all does each time.
///
/// Each time that the [`Schedule`] names is a tick. Start the same job in every process. At each tick, one of them runs
/// it, and the others find it done, however short the run was.
///
/// # Guarantees
/// * Exactly one run of each tick is completed. Ticks follow the clock of the Redis server, so the clocks of the
///   processes do not matter.
/// * Two runs never overlap. If a run takes longer than the schedule allows, the ticks that it covers have one run
///   together, directly after it.
/// * If a process dies during a run, another one **starts the tick again** when the lease has ended: after 30 seconds,
///   unless you set [`LockOptions::lease`]. The same happens if the lock is lost: then the run is dropped at its next
///   await point. To run a tick at most once, return at once if it [is a repeat](Tick::is_repeat).
/// * A tick at which no process was running is left out.
///
/// # Not guaranteed
/// A process that was frozen for longer than its lease may go on while another one repeats the tick. If that could
/// damage data, let your database check the [fencing token](Tick::fencing_token). If Redis loses its data, it may have
/// a tick run again that was done.
///
/// # Keys
/// A job is a [`Mutex`](leasehold_mutex::Mutex) of the same name, so do not use the name for a role or a lock. For each
/// tick, a [`Latch`] named `<name>@<milliseconds since 1970>` records that it was begun and done. It lasts for the
/// time between two ticks and another minute, but at most for a week.
///
/// # Examples
/// ```no_run
/// # async fn send_reminders(_token: leasehold_leader::FencingToken) -> Result<(), String> { Ok(()) }
/// # async fn run(session: leasehold_leader::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use leasehold_leader::{Job, Schedule};
///
/// let hourly = Schedule::every(Duration::from_secs(3600));
/// let job = Job::new(&session, "reminders", hourly)?.on_error(|error| eprintln!("reminders: {error}"));
/// job.run(async |tick| {
///     if let Err(error) = send_reminders(tick.fencing_token()).await {
///         eprintln!("no reminders this time: {error}");
///     }
/// })
/// .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Job {
    candidate: Candidate,
    schedule: Schedule,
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
    /// [`max_wait`](LockOptions::max_wait) and [`hold_at_most`](LockOptions::hold_at_most) have no effect: a run can
    /// take up to a week.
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
        record_name(&name, u64::MAX).validate()?;
        let candidate = Candidate::new(session, name, options)?;
        Ok(Self { candidate, schedule })
    }

    /// Calls `report` with every error after which [`run`](Self::run) tries again, for example because the Redis user
    /// lacks a right. Without it, such errors are only logged, and only with the feature `tracing`.
    #[must_use]
    pub fn on_error(self, report: impl Fn(&(dyn Error + 'static)) + Send + Sync + 'static) -> Self {
        Self { candidate: self.candidate.on_error(report), ..self }
    }

    /// Runs `work` at each tick that falls to this process, until the session is shut down.
    ///
    /// When `work` returns, the tick is done, so `work` handles its own errors. Each tick costs each process three round
    /// trips, and the one that runs it three more.
    ///
    /// # Errors
    /// [`Closed`] if the session was shut down. It never returns `Ok`.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. Then another process starts the tick again, at once.
    pub async fn run<F: Future<Output = ()>>(
        &self,
        mut work: impl FnMut(Tick) -> F,
    ) -> Result<(), Closed> {
        #[expect(clippy::disallowed_methods, reason = "only the age of this call is of interest")]
        let began = Instant::now();
        loop {
            let guard = self.candidate.acquire().await?;
            let token = guard.fencing_token();
            // I5: a token is the server's clock in microseconds, and never goes back.
            let now_ms = token.get() / 1000;
            let (tick_ms, next_ms) = self.schedule.around(now_ms);
            let next_tick = began.elapsed() + Duration::from_millis(next_ms - now_ms);
            let age = Duration::from_millis(now_ms - tick_ms);
            let is_new = age < began.elapsed().min(LONGEST_RECORD);

            let run_once = async {
                let record = self.record(tick_ms, next_ms)?;
                if let Some(is_repeat) = begin(&record, is_new).await? {
                    work(Tick { at_ms: tick_ms, token, is_repeat }).await;
                    self.finish(&record).await;
                }
                Ok::<_, LatchError>(())
            };
            let done = guard.while_held(run_once).await;
            drop(guard.release().await); // If this fails, the lock is free when its lease ends.
            match done {
                Ok(Ok(())) => {
                    self.candidate.pause(next_tick.saturating_sub(began.elapsed())).await?
                }
                Ok(Err(error)) => {
                    self.candidate.report(&error);
                    self.candidate.pause(PAUSE).await?;
                }
                Err(_lost) => {} // The next process that holds the lock starts the tick again.
            }
        }
    }

    /// The record of a tick: not armed before it is begun, and open when it is done.
    fn record(&self, tick_ms: u64, next_ms: u64) -> Result<Latch, ConfigError> {
        let lasts = Duration::from_millis(next_ms - tick_ms).saturating_add(MARGIN);
        let options = LatchOptions::default().expires_after(lasts.min(LONGEST_RECORD));
        let Candidate { session, name, .. } = &self.candidate;
        Latch::with_options(session, record_name(name, tick_ms), options)
    }

    /// Records that a tick is done. Without this record it would run again, so only the loss of the lock ends the
    /// attempts.
    async fn finish(&self, record: &Latch) {
        let done = async || {
            record.arm(1).await?; // It has expired if the run took very long.
            record.count_down_as("done").await
        };
        while let Err(error) = done().await {
            self.candidate.report(&error);
            sleep(PAUSE).await;
        }
    }
}

/// Records that a tick is begun, and returns whether it was begun before; `None` if there is nothing to do.
///
/// The caller holds the lock. So a tick that is begun but not done belonged to a process that has lost the lock.
async fn begin(record: &Latch, is_new: bool) -> Result<Option<bool>, LatchError> {
    match record.count().await {
        Ok(0) => Ok(None),
        Ok(_) => Ok(Some(true)),
        Err(LatchError::NotArmed { .. }) if is_new => {
            record.arm(1).await?;
            Ok(Some(false))
        }
        Err(LatchError::NotArmed { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn record_name(job: &Name, tick_ms: u64) -> Name {
    let name = [job.as_bytes(), format!("@{tick_ms}").as_bytes()].concat();
    match job.group() {
        Some(group) => Name::in_group(group, name),
        None => Name::new(name),
    }
}

/// A time at which a job is due, and its run by this process.
#[derive(Debug, Clone)]
pub struct Tick {
    at_ms: u64,
    token: FencingToken,
    is_repeat: bool,
}

impl Tick {
    /// When the job was due. The run may begin later.
    pub fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.at_ms)
    }

    /// A number larger than that of every earlier run. Store it with your data, and let the database reject smaller
    /// ones: see [`FencingToken`].
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// Whether a run of this tick was begun before and did not end.
    pub fn is_repeat(&self) -> bool {
        self.is_repeat
    }
}
