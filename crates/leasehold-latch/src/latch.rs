//! The countdown latch.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_lua::latch::{
    self as scripts, ArmReply, CountReply, Counter, LookReply, ResetReply, State,
};
use leasehold_lua::{Call, DecodeError, Reply};
use leasehold_runtime::engine::{Answer, AskError, Ended, TopicLine, WaitError, new_id};
use leasehold_runtime::{BackendError, ConfigError, Name, Session};

use crate::attempts::Attempts;
use crate::error::LatchError;
use crate::options::LatchOptions;
use crate::topic::LatchTopic;

/// No server could reply in a shorter time, so a shorter wait only checks once whether the latch is open.
pub(crate) const MIN_WAIT: Duration = Duration::from_millis(1);

/// A countdown latch on Redis: tasks in many processes wait until a number of jobs have finished. By default,
/// [`wait`](Self::wait) gives up after 5 seconds, and a latch expires if nobody counts down for an hour. Both can be
/// changed with [`LatchOptions`].
///
/// [`arm`](Self::arm) sets the number, and each finished job [counts down](Self::count_down_as). At zero the latch
/// opens, and it stays open for latecomers until it is [reset](Self::reset) or expires. Then it can be armed again.
/// Nobody holds a latch, so there is no guard and no lease. Clones are cheap.
///
/// A worker that [arrives](Self::arrive) instead of counting down also learns whether it has opened the latch, and can
/// wait for the others. A long job can [keep the latch alive](Self::keep_alive_during).
///
/// # Guarantees
/// * A wait succeeds only if all jobs have counted down since the latch was armed. If the latch expires, or Redis loses
///   it, the wait fails.
/// * Each call counts once, even if it has to be sent again. With [`count_down_as`](Self::count_down_as), each job
///   counts once, even if it runs again.
/// * When the latch opens or is reset, one message per process wakes all waiters. If the message is lost, they find out
///   within a second, or [a few seconds](crate::SessionBuilder::check_every) if Redis is slow.
/// * You can drop the future of a wait at any time.
///
/// # Not guaranteed
/// * Counts are sure to survive a crash of Redis only with `appendonly yes` and `appendfsync always`. With `everysec`, a
///   crash can lose the latest counts or the whole latch, especially while the disk is busy.
/// * A failover can lose counts. The latch then expires instead of opening. A failover can also lose a reset, and the
///   latch then has its old count again.
/// * If the latch is reset and armed again while a worker is still busy with an old job, that job counts as one of the
///   new ones.
/// * A count gives up after about 2 seconds without Redis, and the latch then stays shut. Repeat the count, as below.
///
/// **Use a new name for each run.** A latch that is still open from the last run stays open, and lets its waiters pass
/// before any job has run. A new name also needs no reset.
///
/// # Examples
/// ```no_run
/// use std::time::Duration;
///
/// use leasehold::{Latch, LatchError, Session};
/// use tokio::time::{Instant, sleep};
///
/// /// Every process begins with this. Each run needs its own name, such as "2024-05-17T09".
/// async fn join(session: &Session, run: &str, shards: u32) -> Result<Latch, LatchError> {
///     let latch = Latch::new(session, format!("import:{run}"))?;
///     repeat(|| latch.arm(shards)).await?; // only the first call has an effect
///     Ok(latch)
/// }
///
/// /// A worker counts its finished shard. Each shard counts once.
/// async fn count(latch: &Latch, shard: &str) -> Result<u64, LatchError> {
///     repeat(|| latch.count_down_as(shard)).await
/// }
///
/// /// Repeats a call during an outage.
/// async fn repeat<T, F: Future<Output = Result<T, LatchError>>>(call: impl Fn() -> F) -> F::Output {
///     let deadline = Instant::now() + Duration::from_secs(300);
///     loop {
///         match call().await {
///             Err(LatchError::Backend { source, .. } | LatchError::Unknown { source, .. })
///                 if source.is_retryable() && Instant::now() < deadline => {}
///             result => return result,
///         }
///         sleep(Duration::from_secs(1)).await;
///     }
/// }
///
/// async fn report(latch: &Latch) -> Result<(), LatchError> {
///     latch.wait_within(Duration::from_secs(1800)).await?; // keeps waiting during an outage
///     println!("all shards are imported");
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Latch {
    pub(crate) topic: Arc<LatchTopic>,
    pub(crate) line: TopicLine,
    pub(crate) options: LatchOptions,
    pub(crate) attempts: Arc<Attempts>,
    /// The generation to count down in, or 0 if it is not known. A new one begins each time the latch is armed.
    generation: Arc<AtomicU64>,
}

impl Latch {
    /// Returns the latch with this name, with default options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is empty or longer than 512 bytes.
    pub fn new(session: &Session, name: impl Into<Name>) -> Result<Self, ConfigError> {
        Self::with_options(session, name, LatchOptions::default())
    }

    /// Returns the latch with this name and these options. No round trip.
    ///
    /// # Errors
    /// [`ConfigError`] if the name or an option is not valid.
    pub fn with_options(
        session: &Session,
        name: impl Into<Name>,
        options: LatchOptions,
    ) -> Result<Self, ConfigError> {
        options.validate()?;
        let topic = Arc::new(LatchTopic::new(session.prefix(), name.into())?);
        let line = TopicLine::new(session, topic.clone());
        Ok(Self { topic, line, options, attempts: Arc::default(), generation: Arc::default() })
    }

    /// Arms the latch, so that it opens after `count` jobs. Returns `false`, and changes nothing, if it is armed or
    /// open already. One round trip.
    ///
    /// # Errors
    /// * [`Config`](LatchError::Config): `count` is not 1 to 100 000. With [`LatchOptions::allow_empty`], it may be 0.
    /// * [`OtherCount`](LatchError::OtherCount): it is armed or open with another count.
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Unknown`](LatchError::Unknown): no reply. The latch may be armed, and then a second call returns `false`.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable, or refused the call. If it is saturated, counts go first,
    ///   and this call gives up after 2 seconds without its turn.
    ///
    /// # Cancel safety
    /// If the future is dropped, the latch may or may not be armed.
    pub async fn arm(&self, count: u32) -> Result<bool, LatchError> {
        if (count == 0 && !self.options.allows_empty) || count > scripts::LARGEST_COUNT {
            return Err(
                ConfigError::new("count", "1 to 100 000, or 0 with allow_empty", count).into()
            );
        }
        let uuid = new_id();
        let call = scripts::arm(&self.topic.keys, &uuid, count, self.options.expires_ms());
        let reply = self.changed(self.line.begin_round(&call).await)?.reply;
        let ArmReply { armed, generation, count: stored } = self.read(ArmReply::decode(&reply))?;
        if stored != u64::from(count) {
            return Err(LatchError::OtherCount { name: self.name().clone(), count, stored });
        }
        self.generation.store(generation, Ordering::Relaxed);
        Ok(armed)
    }

    /// Counts down by one, and returns how many jobs are left. One round trip, or two on the first call.
    ///
    /// At 0 the latch is open, and further calls change nothing. Don't repeat a call that failed with
    /// [`Unknown`](LatchError::Unknown), because it may have counted. If you want to repeat calls, use
    /// [`count_down_as`](Self::count_down_as).
    ///
    /// # Errors
    /// * [`NotArmed`](LatchError::NotArmed): the latch is not armed.
    /// * [`Reset`](LatchError::Reset), [`Expired`](LatchError::Expired): the latch was reset or expired during the
    ///   call. The call may have counted before that.
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Unknown`](LatchError::Unknown): no reply. The call may have counted.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// If the future is dropped, the call may or may not count.
    pub async fn count_down(&self) -> Result<u64, LatchError> {
        let uuid = new_id();
        self.count_as(Counter::Call(&uuid)).await
    }

    /// Counts down once for each `id`, and returns how many jobs are left. One round trip, or two on the first call.
    ///
    /// The `id` names the job, in 1 to 128 bytes. If several calls use the same `id`, in any process, only the first
    /// one counts, and the others return the same number. So several calls may return 0. To choose one worker for a
    /// final step, use [`arrive`](Self::arrive).
    ///
    /// # Errors
    /// As [`count_down`](Self::count_down), and [`Config`](LatchError::Config) if the `id` is not 1 to 128 bytes long.
    ///
    /// # Cancel safety
    /// If the future is dropped, the call may or may not count. You can repeat it.
    pub async fn count_down_as(&self, id: impl AsRef<[u8]>) -> Result<u64, LatchError> {
        self.count_as(named(id.as_ref())?).await
    }

    /// Returns how many jobs are left; 0 if the latch is open. One round trip.
    ///
    /// # Errors
    /// * [`NotArmed`](LatchError::NotArmed): the latch is not armed.
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable, or refused the call.
    pub async fn count(&self) -> Result<u64, LatchError> {
        Ok(self.look().await?.left)
    }

    /// Waits until the latch opens, for up to [`LatchOptions::max_wait`]: 5 seconds by default.
    ///
    /// All tasks of the session that begin to wait at the same time share one round trip. After that, Redis sends a
    /// message when the latch opens. If Redis is slow, a wait may take one more round trip before it times out.
    ///
    /// It waits for the latch as it is armed now. A worker that has counted in a latch that others may reset should
    /// wait with its [`Arrival`](crate::Arrival) instead.
    ///
    /// # Errors
    /// * [`NotArmed`](LatchError::NotArmed): the latch is not armed.
    /// * [`Reset`](LatchError::Reset), [`Expired`](LatchError::Expired): the latch was reset or expired during the
    ///   wait, before it opened.
    /// * [`TimedOut`](LatchError::TimedOut): the latch did not open in time.
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable for the whole wait, or refused the call.
    ///
    /// # Cancel safety
    /// Dropping the future ends the wait and changes nothing.
    pub async fn wait(&self) -> Result<(), LatchError> {
        match self.options.max_wait {
            Some(wait) => self.wait_within(wait).await,
            None => self.ended(self.line.wait(None).await),
        }
    }

    /// Waits until the latch opens, for up to `wait`. Otherwise the same as [`wait`](Self::wait).
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn wait_within(&self, wait: Duration) -> Result<(), LatchError> {
        if wait >= MIN_WAIT {
            return self.ended(self.line.wait(Some(wait)).await);
        }
        if self.look().await?.state == State::Open {
            return Ok(());
        }
        Err(LatchError::TimedOut { name: self.name(), waited: wait })
    }

    /// Resets the latch, armed or open, so that it can be armed again. Returns `false` if it was not armed, or if
    /// another call has already reset it. Two round trips.
    ///
    /// Unless it has opened, its waiters get the error [`Reset`](LatchError::Reset). If the latch is armed again during
    /// this call, it stays armed.
    ///
    /// # Errors
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Unknown`](LatchError::Unknown): no reply. The latch may be reset.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable, or refused the call.
    ///
    /// # Cancel safety
    /// If the future is dropped, the latch may or may not be reset.
    pub async fn reset(&self) -> Result<bool, LatchError> {
        let generation = match self.look().await {
            Err(LatchError::NotArmed { .. }) => return Ok(false),
            found => found?.generation,
        };
        let call = scripts::reset(&self.topic.keys, generation);
        let Answer { reply, doubtful, .. } = self.change(&call).await?;
        let reset = match self.read(ResetReply::decode(&reply))? {
            ResetReply::Reset { .. } => true,
            // If an earlier copy of this call got no reply, that copy may have reset the latch.
            ResetReply::Before { .. } | ResetReply::Other => doubtful,
        };
        let more = |reply: &Reply| {
            let reply = ResetReply::decode(reply);
            matches!(reply, Ok(ResetReply::Reset { again } | ResetReply::Before { again }) if again)
        };
        self.notify_others(&call, reply, more).await;
        Ok(reset)
    }

    async fn count_as(&self, counter: Counter<'_>) -> Result<u64, LatchError> {
        let mut generation = match self.generation.load(Ordering::Relaxed) {
            0 => self.look().await?.generation,
            known => known,
        };
        loop {
            let call = scripts::count_down(&self.topic.keys, generation, counter);
            let Answer { reply, doubtful, .. } = self.change(&call).await?;
            match self.read(CountReply::decode(&reply))?.0 {
                CountReply::Counted { left, .. } => {
                    self.generation.store(generation, Ordering::Relaxed);
                    self.notify_of_count(&call, reply).await;
                    return Ok(left);
                }
                missed @ (CountReply::Other { .. } | CountReply::Reset | CountReply::NotArmed) => {
                    self.generation.store(0, Ordering::Relaxed);
                    generation = self.next_generation(missed, doubtful)?;
                }
            }
        }
    }

    /// The generation to count in after a count has `missed` its own.
    pub(crate) fn next_generation(
        &self,
        missed: CountReply,
        doubtful: bool,
    ) -> Result<u64, LatchError> {
        match (missed, doubtful) {
            (CountReply::Other { generation }, false) => Ok(generation),
            (_, false) => Err(self.not_armed()),
            (CountReply::NotArmed, true) => Err(LatchError::Expired { name: self.name() }),
            // I6: an earlier copy may have counted in the old generation, so don't count again in the new one.
            (_, true) => Err(LatchError::Reset { name: self.name() }),
        }
    }

    pub(crate) async fn notify_of_count(&self, call: &Call, reply: Reply) {
        let more = |reply: &Reply| {
            matches!(CountReply::decode(reply), Ok((CountReply::Counted { again: true, .. }, _)))
        };
        self.notify_others(call, reply, more).await;
    }

    /// Repeats the call while there are `more` processes to notify, because each call notifies only a limited number.
    /// Ignores errors: the latch has already changed, and processes that get no message find out at their next poll.
    async fn notify_others(&self, call: &Call, mut reply: Reply, more: impl Fn(&Reply) -> bool) {
        while more(&reply) {
            let Ok(answer) = self.line.ask(call).await else { return };
            reply = answer.reply;
        }
    }

    /// Reads the latch's state. Fails if it is neither armed nor open.
    pub(crate) async fn look(&self) -> Result<LookReply, LatchError> {
        let reply = self.ask(&scripts::look(&self.topic.keys)).await?;
        let found = self.read(LookReply::decode(&reply))?;
        match found.state {
            State::Waits | State::Open => Ok(found),
            State::Reset | State::NotArmed => Err(self.not_armed()),
        }
    }

    /// Sends a call that changes neither the count nor the generation.
    pub(crate) async fn ask(&self, call: &Call) -> Result<Reply, LatchError> {
        self.line.ask(call).await.map(|answer| answer.reply).map_err(|error| self.unchanged(error))
    }

    /// Sends a call that changes the latch.
    pub(crate) async fn change(&self, call: &Call) -> Result<Answer, LatchError> {
        self.changed(self.line.ask(call).await)
    }

    /// If such a call got no reply, but may have run, the error is `Unknown`.
    fn changed(&self, answer: Result<Answer, AskError>) -> Result<Answer, LatchError> {
        match answer {
            Err(AskError::Failed { error: source, doubtful: true }) => {
                Err(LatchError::Unknown { name: self.name(), source })
            }
            answer => answer.map_err(|error| self.unchanged(error)),
        }
    }

    fn ended(&self, waited: Result<Ended, WaitError>) -> Result<(), LatchError> {
        self.topic.verdict(waited.map_err(|error| self.wait_failed(error))?)
    }

    pub(crate) fn wait_failed(&self, error: WaitError) -> LatchError {
        match error {
            WaitError::TimedOut { waited } => LatchError::TimedOut { name: self.name(), waited },
            WaitError::Backend(error) => self.failed(error),
            WaitError::Closed => LatchError::Closed,
        }
    }

    /// The error for a call that has changed nothing.
    fn unchanged(&self, error: AskError) -> LatchError {
        match error {
            AskError::Failed { error, .. } => self.failed(error),
            AskError::Closed => LatchError::Closed,
        }
    }

    pub(crate) fn read<T>(&self, decoded: Result<T, DecodeError>) -> Result<T, LatchError> {
        decoded.map_err(|error| self.failed(error.into()))
    }

    fn failed(&self, source: BackendError) -> LatchError {
        LatchError::Backend { name: self.name(), source }
    }

    pub(crate) fn not_armed(&self) -> LatchError {
        LatchError::NotArmed { name: self.name() }
    }

    pub(crate) fn name(&self) -> Name {
        self.topic.name.clone()
    }
}

/// The counter with an id that the user chose.
pub(crate) fn named(id: &[u8]) -> Result<Counter<'_>, ConfigError> {
    if id.is_empty() || id.len() > scripts::LONGEST_ID {
        return Err(ConfigError::new("id", "1 to 128 bytes", format!("{} bytes", id.len())));
    }
    Ok(Counter::Named(id))
}

impl fmt::Debug for Latch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Latch")
            .field("name", &self.topic.name)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
