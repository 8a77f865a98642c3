//! Uses the semaphore: acquires permits, changes the limit, and pauses it.

use leasehold_lua::Share;
use leasehold_semaphore::{Permits, Semaphore};

use super::Client;
use super::hold::Held;
use super::request::Request;
use crate::lock_state::LOCK;
use crate::log::log;

impl Client {
    pub(super) async fn use_semaphore(&mut self) {
        let number = self.own_limit();
        if self.one_in(8) {
            return Box::pin(self.pass_permits(number)).await;
        }
        let request = self.draw_request();
        let semaphore = self.semaphore(&request, number);
        if self.one_in(20) {
            return self.change_limit(&semaphore).await;
        }
        if self.one_in(50) {
            return self.pause_grants(&semaphore).await;
        }
        if self.one_in(50) {
            return self.force_release(&request, semaphore.force_release(|_| true)).await;
        }
        if self.one_in(20) {
            return self.release_together(number).await;
        }
        let permits = self.random.u32(1..=3);
        let guard = match self.take_detached() {
            Some(owner) => self.adopt(&request, semaphore.adopt(&owner)).await,
            None => {
                self.world.checker.seeks_limit(&request.label, number);
                self.acquire(
                    &request,
                    &format!("{permits} permits"),
                    &semaphore.many(permits).expect("legal"),
                )
                .await
            }
        };
        let Some(guard) = guard else { return };
        let held = self.report_hold(&request, Share::Weight(guard.weight()), None, guard);
        self.work(&held).await;
        self.end_hold(held).await;
    }

    /// Ends two holds at the same moment. An acquire is on its way, so the releases travel as a group.
    async fn release_together(&mut self, number: u32) {
        let Some(first) = self.hold_one_permit(number).await else { return };
        let Some(second) = self.hold_one_permit(number).await else {
            return self.end_hold(first).await;
        };
        self.work(&second).await;
        let label = self.next_label();
        let [ahead, mut other] = [(); 2].map(|()| self.fork(self.name.clone()));
        let acquire = async { drop(ahead.acquire_new_lock(&label).await) };
        tokio::join!(biased; acquire, self.end_hold(first), other.end_hold(second));
    }

    async fn hold_one_permit(&mut self, number: u32) -> Option<Held<Permits>> {
        let request = self.draw_request();
        let semaphore = self.semaphore(&request, number);
        self.world.checker.seeks_limit(&request.label, number);
        let guard = self.acquire(&request, "1 permit", &semaphore.many(1).expect("legal")).await?;
        Some(self.report_hold(&request, Share::Weight(1), None, guard))
    }

    /// The number of this client. For three of four, it changes now and then.
    fn own_limit(&self) -> u32 {
        let process: u32 = self.process.name().bytes().map(u32::from).sum();
        if process.is_multiple_of(4) { 3 } else { 2 + (process + self.attempts / 15) % 4 }
    }

    pub(super) fn semaphore(&self, request: &Request, limit: u32) -> Semaphore {
        let options = request.options.clone();
        let semaphore = Semaphore::with_options(&self.sessions[0], LOCK, limit, options);
        semaphore.expect("legal options")
    }

    /// Pauses the semaphore. Half of the pauses end by themselves.
    async fn pause_grants(&mut self, semaphore: &Semaphore) {
        let duration = self.one_of(&[50, 500, 4_000]);
        let paused = self.run_or_drop(semaphore.pause(duration)).await;
        log!(self.world, "{} pauses the semaphore for {duration:?}: {paused:?}", self.name);
        if self.one_in(2) {
            self.pause(1_000).await;
            let resumed = self.run_or_drop(semaphore.resume()).await;
            log!(self.world, "{} resumes the semaphore: {resumed:?}", self.name);
        }
    }

    /// Sets the limit, or takes it back. Clients keep the permits that they hold.
    async fn change_limit(&mut self, semaphore: &Semaphore) {
        if self.one_in(2) {
            let reset = self.run_or_drop(semaphore.reset_limit()).await;
            return log!(self.world, "{} resets the limit: {reset:?}", self.process.name());
        }
        let limit = self.random.u32(1..=6);
        let set = self.run_or_drop(semaphore.set_limit(limit)).await;
        log!(self.world, "{} sets the limit to {limit}: {set:?}", self.process.name());
    }
}
