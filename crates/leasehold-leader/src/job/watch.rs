//! Follows the server's clock, and notes the ticks that come while this process takes part.
//!
//! It goes on while the process waits for the lock or runs the work. So the record shows that somebody was there for a
//! tick, even if that process ends before its turn.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_lua::job::{NEVER, Outcome, Record};
use leasehold_runtime::{BackendError, engine};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::ledger::Ledger;
use super::rules::needs_holder;
use crate::candidate::Candidate;

/// The pause after an error.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A step of the server's clock is noticed within this time. A latch lasts longer, so each look can keep it alive.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Watch<'a> {
    ledger: &'a Ledger,
    candidate: &'a Candidate,
    /// The tick that this process waits for.
    awaited_ms: AtomicU64,
    /// The record shows something to do for a holder of the lock.
    alarm: Notify,
}

impl<'a> Watch<'a> {
    /// Begins to take part. A tick that nobody was there for counts if it is at most `catch_up` old.
    pub(super) async fn begin(
        ledger: &'a Ledger,
        candidate: &'a Candidate,
        catch_up: Duration,
    ) -> Self {
        #[expect(clippy::disallowed_methods, reason = "only the age of this call is of interest")]
        let began = Instant::now();
        let mut reported = None;
        let record = loop {
            let permit = ledger.watcher_permit().await;
            let read = ledger.read().await;
            drop(permit);
            match read {
                Ok(record) => break record,
                Err(error) if reported.replace(error.kind()) != Some(error.kind()) => {
                    candidate.report(&error)
                }
                Err(_) => {}
            }
            sleep(RETRY_INTERVAL).await;
        };
        let (tick_ms, next_ms) = ledger.schedule.around(record.now_ms);
        let age = Duration::from_millis(record.now_ms.saturating_sub(tick_ms));
        // Nobody has waited for a tick from before the job, or its present schedule, was deployed.
        let was_missed = (1..=tick_ms).contains(&record.next_ms) && age < catch_up;
        let awaited_ms = if was_missed || age < began.elapsed() { tick_ms } else { next_ms };
        Self { ledger, candidate, awaited_ms: awaited_ms.into(), alarm: Notify::new() }
    }

    /// Reads the record, after it has marked the latest tick as due if that has come since the last look.
    pub(super) async fn look(&self) -> Result<Record, BackendError> {
        let awaited_ms = self.awaited_ms.load(Ordering::Relaxed);
        let mut record = self.ledger.look(awaited_ms).await?;
        let (tick_ms, next_ms) = self.ledger.schedule.around(record.now_ms);
        if record.next_ms != next_ms.min(NEVER) {
            // Several ticks have come, or the clock was set back.
            record =
                self.ledger.look(if awaited_ms <= tick_ms { tick_ms } else { next_ms }).await?;
        }
        self.awaited_ms.store(next_ms, Ordering::Relaxed);
        Ok(record)
    }

    /// Returns when the record shows something to do for a holder of the lock, or cannot be read.
    pub(super) async fn holder_needed(&self) {
        while self.is_idle().await {
            self.alarm.notified().await;
        }
    }

    async fn is_idle(&self) -> bool {
        let _permit = self.ledger.watcher_permit().await;
        self.look().await.is_ok_and(|record| !needs_holder(&record, &self.ledger.schedule))
    }

    /// Looks at every tick, and in between.
    pub(super) async fn follow(&self) -> Infallible {
        let mut has_failed = false;
        loop {
            let reconnected = engine::reconnected(&self.ledger.session);
            let looked = self.look_and_alarm().await;
            if let Some(error) = looked.as_ref().err().filter(|_| !has_failed) {
                self.candidate.report(error);
            }
            has_failed = looked.is_err();
            timeout(looked.unwrap_or(RETRY_INTERVAL), reconnected).await.unwrap_or_default();
        }
    }

    /// Returns how long to sleep.
    async fn look_and_alarm(&self) -> Result<Duration, BackendError> {
        let _permit = self.ledger.watcher_permit().await;
        let record = self.look().await?;
        if needs_holder(&record, &self.ledger.schedule) {
            self.alarm.notify_one();
        }
        // If the tick is completed but the record is not written, only this latch will show it.
        if let Some(run) = record.last.filter(|run| run.outcome == Outcome::Unfinished) {
            self.ledger.keep_alive(run.tick_ms).await?;
        }
        let left_ms = self.awaited_ms.load(Ordering::Relaxed).saturating_sub(record.now_ms);
        Ok(Duration::from_millis(left_ms).min(MAX_POLL_INTERVAL))
    }
}
