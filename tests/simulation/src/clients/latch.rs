//! Uses the latch: arms it, counts down, arrives, waits for it, keeps it alive, and resets it.

use std::time::Duration;

use leasehold_latch::{Arrival, Latch, LatchError, LatchOptions};
use tokio::time::Instant;

use super::Client;
use crate::lock_state::LOCK;
use crate::log::log;

impl Client {
    pub(super) async fn use_latch(&mut self) {
        let label = self.next_label();
        let options = LatchOptions::default().expires_after(self.one_of(&[2_000, 3_600_000]));
        let latch = Latch::with_options(&self.sessions[0], LOCK, options.allow_empty())
            .expect("legal options");
        match self.random.u32(0..48) {
            0 => {
                let reset = self.run_or_drop(latch.reset()).await;
                log!(self.world, "{label}: resets the latch: {reset:?}");
            }
            1..8 => {
                let count = self.random.u32(0..=5);
                let armed = self.run_or_drop(latch.arm(count)).await;
                log!(self.world, "{label}: arms the latch with {count}: {armed:?}");
            }
            8..16 => self.count_down(&latch, label).await,
            16..26 => self.arrive(&latch, &label).await,
            26..28 => self.keep_latch_alive(&latch, &label).await,
            _ => self.wait_for_latch(&latch, &label).await,
        }
        self.pause(100).await;
    }

    /// Counts down without a name, or with one of a few names. Each name counts only once.
    async fn count_down(&mut self, latch: &Latch, label: String) {
        let name = self.one_in(2).then(|| format!("job {}", self.random.u32(0..6)));
        let counter = name.clone().unwrap_or_else(|| label.clone());
        self.world.checker.count_down_sent(&counter);
        let counted = match name {
            Some(name) => self.run_or_drop(latch.count_down_as(name)).await,
            None => self.run_or_drop(latch.count_down()).await,
        };
        log!(self.world, "{label}: counts down as {counter}: {counted:?}");
        if let Some(Ok(_)) = counted {
            self.world.checker.count_down_answered(&counter);
        }
    }

    /// Arrives under its own label, or as one of a few jobs. The opener sometimes begins the next generation at once.
    async fn arrive(&mut self, latch: &Latch, label: &str) {
        let job = self.one_in(2).then(|| format!("job {}", self.random.u32(0..6)));
        let (id, since) = (job.as_deref().unwrap_or(label), Instant::now());
        self.world.checker.count_down_sent(id);
        let arrived = self.run_or_drop(latch.arrive(id)).await;
        let opened = arrived.as_ref().map(|it| it.as_ref().map(Arrival::opened));
        log!(self.world, "{label}: arrives as {id}, and has opened the latch: {opened:?}");
        let Some(Ok(arrival)) = arrived else { return };
        let call = since..=Instant::now();
        self.world.checker.count_down_answered(id);
        self.world.checker.arrived(id, job.is_none(), arrival.opened(), since);
        if arrival.opened() && self.one_in(2) {
            let armed = (latch.reset().await, latch.arm(self.random.u32(1..=5)).await);
            log!(self.world, "{label}: resets the latch and arms it again: {armed:?}");
        }
        self.pause(3_000).await;
        let (wait, since) = (self.one_of(&[0, 50, 2_000, 20_000]), Instant::now());
        let waited = self.run_or_drop(arrival.wait_within(wait)).await;
        log!(self.world, "{label}: has waited up to {wait:?} for its generation: {waited:?}");
        if let Some(waited) = waited {
            self.world.checker.arrival_waited(label, &call, since, &waited);
        }
    }

    async fn keep_latch_alive(&mut self, latch: &Latch, label: &str) {
        let since = Instant::now();
        if latch.keep_alive().await.is_err() {
            return;
        }
        log!(self.world, "{label}: keeps the latch alive");
        latch.keep_alive_during(self.pause(6_000)).await;
        let count = latch.count().await;
        log!(self.world, "{label}: no longer keeps the latch alive: {count:?}");
        if let Ok(_) | Err(LatchError::NotArmed { .. }) = count {
            self.world.checker.latch_kept(label, since, count.is_ok());
        }
    }

    async fn wait_for_latch(&mut self, latch: &Latch, label: &str) {
        let wait = self.one_of(&[0, 50, 2_000, 20_000]);
        log!(self.world, "{label}: waits up to {wait:?} for the latch to open");
        let since = Instant::now();
        let waited = self.run_or_drop(latch.wait_within(wait)).await;
        log!(self.world, "{label}: stops waiting: {waited:?}");
        match waited {
            Some(Ok(())) => self.world.checker.found_open(label, since),
            Some(Err(LatchError::TimedOut { .. })) if wait > Duration::ZERO => {
                self.world.checker.found_closed(label, since);
            }
            Some(Err(_)) | None => {}
        }
    }
}
