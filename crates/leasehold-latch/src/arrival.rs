//! A count that remembers its generation.

use std::time::Duration;

use leasehold_lua::latch::{self as scripts, CountReply, LookReply, State};
use leasehold_runtime::engine::Answer;

use crate::error::LatchError;
use crate::latch::{Latch, MIN_WAIT, named};

impl Latch {
    /// Counts down once for each `id`, as [`count_down_as`](Self::count_down_as) does. The [`Arrival`] says whether
    /// this call has opened the latch, and can wait for the other workers. Two round trips.
    ///
    /// # Errors
    /// As [`count_down_as`](Self::count_down_as).
    ///
    /// # Cancel safety
    /// If the future is dropped, the call may or may not count. You can repeat it until the latch is armed again: see
    /// [`Arrival::opened`]. After that, a repeat counts in the new generation. So a member of a barrier must not repeat
    /// a call that has failed, because the others may have completed the round.
    pub async fn arrive(&self, id: impl AsRef<[u8]>) -> Result<Arrival, LatchError> {
        let id = id.as_ref();
        let counter = named(id)?;
        // A generation that this handle remembers may be long over, and its opening must not let this caller pass.
        let mut generation = self.look().await?.generation;
        loop {
            let attempt = self.attempts.begin(generation, id);
            let call = scripts::arrive(&self.topic.keys, generation, counter, attempt.uuid());
            let Answer { reply, doubtful, .. } = self.change(&call).await?;
            let doubtful = doubtful || attempt.is_repeat;
            let (counted, outcomes) = self.read(CountReply::decode(&reply))?;
            let outcome = outcomes.into_iter().find(|it| it.generation == generation);
            let opening = outcome.filter(|it| it.state == State::Open);
            let is_open = opening.is_some();
            // If an earlier copy may have counted and the generation has opened since, the caller has arrived in it.
            if matches!(counted, CountReply::Counted { .. }) || (doubtful && is_open) {
                let opened =
                    opening.and_then(|it| it.opener).is_some_and(|it| it == attempt.uuid());
                self.notify_of_count(&call, reply).await;
                attempt.finish();
                return Ok(Arrival { latch: self.clone(), generation, is_open, opened });
            }
            attempt.finish();
            generation = self.next_generation(counted, doubtful)?;
        }
    }
}

/// A worker's count in one generation of a latch. [`Latch::arrive`] returns it, and dropping it changes nothing.
///
/// A new generation begins each time the latch is armed. An arrival waits for the one in which it has counted, even if
/// the latch has been reset and armed again since.
///
/// # How long the outcome is known
/// A latch remembers how its last 32 generations have ended, until it expires: after
/// [`expires_after`](crate::LatchOptions::expires_after), or a minute after a reset unless it is armed again. Beyond
/// that, a wait fails with [`Forgotten`](LatchError::Forgotten). The outcome of another generation never ends it.
///
/// Versions without this type record no outcomes. If such a process arms the latch again, the previous generation is
/// remembered only if an arrival has opened it.
///
/// # Examples
/// The last worker of a batch runs the final step. This latch is armed only once, so a worker can retry during an
/// outage. It has to use the same `Latch` or a clone for that.
///
/// ```no_run
/// # use std::time::Duration;
/// # use leasehold_latch::{Latch, LatchError};
/// # use tokio::time::{Instant, sleep};
/// # async fn publish() {}
/// async fn finish(batch: &Latch, shard: &str) -> Result<(), LatchError> {
///     let deadline = Instant::now() + Duration::from_secs(300);
///     let arrival = loop {
///         match batch.arrive(shard).await {
///             Err(LatchError::Backend { source, .. } | LatchError::Unknown { source, .. })
///                 if source.is_retryable() && Instant::now() < deadline => {}
///             arrival => break arrival?,
///         }
///         sleep(Duration::from_secs(1)).await;
///     };
///     if arrival.opened() {
///         publish().await;
///     }
///     Ok(())
/// }
/// ```
///
/// A barrier at which four members meet again and again. It needs two latches, both armed with 4 at the start, that
/// take turns. With only one, a fast member could come back before the latch is armed again, and find it still open.
///
/// **A member must not repeat a failed `arrive`**, because it could count in a later round. After an error, start all
/// members again, with latches of new names.
///
/// ```no_run
/// # use leasehold_latch::{Latch, LatchError};
/// async fn meet(barriers: &[Latch; 2], round: usize, member: &str) -> Result<(), LatchError> {
///     let barrier = &barriers[round % 2];
///     let arrival = barrier.arrive(member).await?;
///     if arrival.opened() {
///         barrier.reset().await?;
///         barrier.arm(4).await?;
///     }
///     arrival.wait().await
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Arrival {
    latch: Latch,
    generation: u64,
    /// Whether the generation had opened when the call was answered.
    is_open: bool,
    opened: bool,
}

impl Arrival {
    /// Whether this call has opened the latch. No round trip.
    ///
    /// # Guarantees
    /// * In each generation, at most one call of [`arrive`](Latch::arrive) returns an arrival for which this is true:
    ///   the one that made the last count. A job that runs again, in any process, gets `false`.
    /// * That call learns it even if its reply is lost and it is sent again, and even if the latch is reset and armed
    ///   again meanwhile.
    /// * If that call fails or is dropped, the next call with the same id on the same `Latch` or a clone learns it
    ///   instead, unless the latch was reset before.
    ///
    /// # Not guaranteed
    /// * Nobody learns it if the process of the last count dies, or if the last count was a
    ///   [`count_down`](Latch::count_down) or [`count_down_as`](Latch::count_down_as). If the final step has to survive
    ///   a crash, make it safe to repeat, and run it whenever `count_down_as` returns 0.
    /// * An empty batch has no last count. To give it one, arm the latch with one more than there are jobs, and let the
    ///   process that submits them arrive too.
    /// * If a failover loses the last count, a repeat of that job opens the latch a second time.
    pub fn opened(&self) -> bool {
        self.opened
    }

    /// Waits until this generation opens, for up to [`max_wait`](crate::LatchOptions::max_wait): 5 seconds by default.
    ///
    /// No round trip if it was open at the arrival. Otherwise it costs the same as [`Latch::wait`].
    ///
    /// # Errors
    /// * [`Reset`](LatchError::Reset): this generation was reset before it opened.
    /// * [`Forgotten`](LatchError::Forgotten): the latch has expired, or no longer remembers this generation.
    /// * [`TimedOut`](LatchError::TimedOut): it did not open in time. You can wait again.
    /// * [`Closed`](LatchError::Closed): the session was shut down.
    /// * [`Backend`](LatchError::Backend): Redis was unreachable for the whole wait, or refused the call.
    ///
    /// # Cancel safety
    /// Dropping the future ends the wait and changes nothing.
    pub async fn wait(&self) -> Result<(), LatchError> {
        self.wait_up_to(self.latch.options.max_wait).await
    }

    /// Waits until this generation opens, for up to `wait`. Otherwise the same as [`wait`](Self::wait).
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn wait_within(&self, wait: Duration) -> Result<(), LatchError> {
        self.wait_up_to(Some(wait)).await
    }

    async fn wait_up_to(&self, wait: Option<Duration>) -> Result<(), LatchError> {
        if self.is_open {
            return Ok(());
        }
        let state = match wait {
            Some(wait) if wait < MIN_WAIT => self.look().await?,
            Some(_) | None => self.watch(wait).await?,
        };
        let name = self.latch.name();
        match state {
            Some(State::Open) => Ok(()),
            Some(State::Reset) => Err(LatchError::Reset { name }),
            Some(State::Waits) => {
                Err(LatchError::TimedOut { name, waited: wait.unwrap_or_default() })
            }
            Some(State::NotArmed) | None => Err(LatchError::Forgotten { name }),
        }
    }

    /// The state of this generation, if the latch knows it.
    async fn look(&self) -> Result<Option<State>, LatchError> {
        let Self { latch, generation, .. } = self;
        let reply = latch.ask(&scripts::look(&latch.topic.keys)).await?;
        let found = latch.read(LookReply::decode(&reply))?;
        let present = (found.generation == *generation).then_some(found.state);
        let outcome = found.outcomes.iter().find(|it| it.generation == *generation);
        Ok(outcome.map(|it| it.state).or(present))
    }

    /// Waits until this generation has ended. Returns how, if the latch knows it.
    async fn watch(&self, wait: Option<Duration>) -> Result<Option<State>, LatchError> {
        let ended = self.latch.line.wait_for(self.generation, wait).await;
        let news = ended.map_err(|error| self.latch.wait_failed(error))?.news;
        Ok(State::of(news.state).filter(|_| news.round == self.generation))
    }
}
