//! One turn with the lock of a job: find a tick to run, run it, and record how it has ended.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use leasehold_lua::job::{Outcome, Record, Run};
use leasehold_mutex::MutexGuard;
use leasehold_runtime::{BackendError, engine};
use tokio::time::timeout;

use super::ledger::{Ledger, Write};
use super::report::{Tick, TickError, time};
use super::rules::{Step, decide, ticks_in_doubt};
use super::watch::{RETRY_INTERVAL, Watch};
use crate::candidate::{Candidate, Closed};

pub(super) struct Turns<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) candidate: &'a Candidate,
    pub(super) watch: &'a Watch<'a>,
    pub(super) time_limit: Duration,
}

/// What a process does after a turn.
pub(super) enum Next {
    /// It takes another one, because there may be more to do than the record shows.
    Turn,
    /// It waits until the record shows something to do.
    Rest,
}

impl Turns<'_> {
    /// Waits for the lock, and runs at most one tick.
    pub(super) async fn take<F: Future<Output = ()>>(
        &self,
        work: &mut impl FnMut(Tick) -> F,
    ) -> Result<Next, Closed> {
        let guard = Box::pin(self.candidate.acquire()).await?;
        let beginning = guard.while_held(Box::pin(self.begin_run()));
        let Ok(begun) = self.candidate.unless_closed(beginning).await? else {
            return Ok(Next::Turn); // The lock was lost.
        };
        match begun {
            Ok(Some((record, run))) => {
                self.run(guard, record, run, work).await?;
                // After an unfinished tick, the latches of later ones have yet to be read.
                Ok(if run.attempts > 1 { Next::Turn } else { Next::Rest })
            }
            Ok(None) => self.release(guard).await.map(|()| Next::Rest),
            Err(error) => {
                self.release(guard).await?;
                self.candidate.report(&error);
                self.candidate.pause(RETRY_INTERVAL).await.map(|()| Next::Turn)
            }
        }
    }

    /// Brings the record up to date, and records the attempt that is to begin, if there is one.
    async fn begin_run(&self) -> Result<Option<(Record, Run)>, BackendError> {
        let (ledger, name) = (self.ledger, || self.ledger.name.clone());
        let _permit = ledger.holder_permit().await;
        let mut record = self.watch.look().await?;
        loop {
            let ticks = ticks_in_doubt(&record, &ledger.schedule);
            let latches = ledger.latches(&ticks).await?;
            let latches: Vec<_> = ticks.into_iter().zip(latches).collect();
            let step = decide(&record, &ledger.schedule, &latches);
            let (run, news) = match step {
                Step::Rest => return Ok(None),
                Step::Begin(run) => {
                    ledger.arm(run.tick_ms).await?;
                    let (tick, attempt) = (time(run.tick_ms), run.attempts);
                    let news = TickError::Repeated { name: name(), tick, attempt };
                    (run, (attempt > 1).then_some(news))
                }
                Step::Adopt(run) => (run, None),
                Step::GiveUp(run) => {
                    ledger.mark_done(run.tick_ms).await?;
                    (run, Some(TickError::GivenUp { name: name(), tick: time(run.tick_ms) }))
                }
                Step::Forget(run) => {
                    (run, Some(TickError::Forgotten { name: name(), tick: time(run.tick_ms) }))
                }
                Step::Ignore(run) => {
                    let news = TickError::FromTheFuture { name: name(), tick: time(run.tick_ms) };
                    (Run::default(), Some(news))
                }
            };
            record = match ledger.write(&record, run, false).await? {
                Write::Done(after) => after,
                Write::Overtaken(present) => {
                    record = present;
                    continue;
                }
            };
            if let Some(news) = news {
                self.candidate.report(&news);
            }
            if matches!(step, Step::Begin(_)) {
                return Ok(Some((record, run)));
            }
        }
    }

    async fn run<F: Future<Output = ()>>(
        &self,
        guard: MutexGuard,
        record: Record,
        run: Run,
        work: &mut impl FnMut(Tick) -> F,
    ) -> Result<(), Closed> {
        let tick =
            Tick { at_ms: run.tick_ms, token: guard.fencing_token(), is_repeat: run.attempts > 1 };
        // Dropping the work at its time limit may panic too.
        let working = AssertUnwindSafe(timeout(self.time_limit, async { work(tick).await }));
        // Unlike `while_held`, this keeps the result of work whose last step outlasted the lock: it must not run again.
        let ended = tokio::select! {
            biased;
            closed = self.candidate.closed() => return Err(closed),
            _ = guard.lost() => return Ok(()),
            ended = Box::pin(working.catch_unwind()) => ended,
        };
        let outcome = match &ended {
            // The shutdown began during its last step, and may have refused a call of the work.
            Ok(Ok(())) if self.candidate.closed().now_or_never().is_some() => return Ok(()),
            Ok(Ok(())) => Outcome::Completed,
            Ok(Err(_)) => Outcome::TimedOut,
            Err(_) => Outcome::Panicked,
        };
        let result = Entry { ledger: self.ledger.clone(), record, run: Run { outcome, ..run } };
        let mut ending = Ending(Some((guard, result)));
        if outcome == Outcome::TimedOut {
            let (name, tick) = (self.ledger.name.clone(), time(run.tick_ms));
            self.candidate.report(&TickError::TimedOut { name, tick, limit: self.time_limit });
        }
        let guard = Box::pin(ending.record(self.candidate)).await;
        if let Err(panic) = ended {
            resume_unwind(panic);
        }
        let Some(guard) = guard else { return Ok(()) };
        self.release(guard).await
    }

    /// If this fails, the lock is free when its lease ends. At a shutdown, the session goes on with it.
    async fn release(&self, guard: MutexGuard) -> Result<(), Closed> {
        self.candidate.unless_closed(Box::pin(guard.release())).await.map(drop)
    }
}

/// How a run has ended, and the record with which it began.
struct Entry {
    ledger: Ledger,
    record: Record,
    run: Run,
}

impl Entry {
    async fn write(&self) -> Result<(), BackendError> {
        self.ledger.mark_done(self.run.tick_ms).await?;
        self.ledger.write(&self.record, self.run, true).await.map(drop)
    }

    /// Tries at least once, and then until it has worked or `end` has come.
    async fn write_until(&self, end: impl Future, report: impl Fn(&BackendError)) {
        let mut end = pin!(maybe_done(end.map(drop)));
        loop {
            // The last attempt goes without a permit, or each job of a dead master would add its timeout to a shutdown.
            let permit = tokio::select! {
                biased;
                permit = self.ledger.holder_permit() => Some(permit),
                () = &mut end => None,
            };
            let Err(error) = self.write().await else { break };
            drop(permit);
            report(&error);
            if timeout(RETRY_INTERVAL, &mut end).await.is_ok() {
                break;
            }
        }
    }
}

/// A run that has ended, until that is recorded. If the job's future is dropped in between, the session's thread takes
/// over, because the tick would otherwise be completed twice.
struct Ending(Option<(MutexGuard, Entry)>);

impl Ending {
    /// Tries until it has worked or the lock is lost, and returns the guard.
    async fn record(&mut self, candidate: &Candidate) -> Option<MutexGuard> {
        let (guard, entry) = self.0.as_ref()?;
        entry.write_until(guard.lost(), |error| candidate.report(error)).await;
        self.0.take().map(|(guard, _)| guard)
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        if let Some((guard, entry)) = self.0.take() {
            // Nobody hears of a refusal any more, so it must not keep the lock for good.
            let (lost, left) = (guard.lost(), guard.remaining());
            let last = async move { entry.write_until(timeout(left, lost), |_| ()).await };
            engine::release_after(guard, last);
        }
    }
}
