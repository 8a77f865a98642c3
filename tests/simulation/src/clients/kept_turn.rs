//! Takes a place in the queue of a fair lock with `keep_turn`, and awaits it late, as a busy pool of workers does.

use std::time::Duration;

use leasehold_fair_lock::{AcquireError, FairLock};
use tokio::time::{Instant, sleep};

use super::Client;
use crate::lock_state::LOCK;
use crate::log::log;

const KEPT_FOR: Duration = Duration::from_secs(4);

impl Client {
    pub(super) async fn await_place_late(&mut self) {
        let request = self.draw_request();
        let label = &request.label;
        let delay = self.one_of(&[100, 3_000, 3_000, 6_000]);
        log!(self.world, "{label}: keeps its turn for {KEPT_FOR:?}, and awaits it after {delay:?}");
        let lock = FairLock::with_options(&self.sessions[0], LOCK, request.options.clone());
        let lock = lock.and_then(|lock| lock.keep_turn(KEPT_FOR)).expect("legal options");
        let since = Instant::now();
        let acquire = async {
            let place = lock.enqueue().await?;
            sleep(delay).await;
            place.acquire().await
        };
        let acquired = self.run_or_drop(acquire).await;
        if delay < KEPT_FOR {
            let has_missed = matches!(acquired, Some(Err(AcquireError::MissedTurn { .. })));
            self.world.checker.check_kept_turn(label, since, has_missed);
        }
        let Some(Ok(guard)) = acquired else {
            log!(self.world, "{label}: ends with {acquired:?}");
            return self.world.checker.gave_up(label);
        };
        let held = self.report_exclusive(&request, guard);
        self.work(&held).await;
        self.end_hold(held).await;
    }
}
