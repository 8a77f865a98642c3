//! Uses the read-write lock: reads, writes, upgrades and downgrades.

use leasehold_lua::Share;
use leasehold_runtime::Owner;
use leasehold_rwlock::{DowngradeError, ReadGuard, RwLock, UpgradeError};

use super::Client;
use super::hold::Held;
use super::request::Request;
use crate::lock_state::LOCK;
use crate::log::log;

impl Client {
    pub(super) async fn use_rwlock(&mut self) {
        let request = self.draw_request();
        let lock = RwLock::with_options(&self.sessions[0], LOCK, request.options.clone())
            .expect("legal options");
        match self.random.u32(0..100) {
            exclusive @ (0 | 1) => {
                let forcing = lock.force_release(|holder| holder.exclusive == (exclusive == 1));
                self.force_release(&request, forcing).await;
            }
            2..35 => self.write(&request, &lock).await,
            _ => self.read(&request, &lock).await,
        }
    }

    async fn read(&mut self, request: &Request, lock: &RwLock) {
        let guard = match self.take_detached() {
            Some(owner) => self.adopt(request, lock.adopt_read(&owner)).await,
            None => self.acquire(request, "a read lock", lock.read()).await,
        };
        let Some(guard) = guard else { return };
        let reading = self.report_read(request, lock, guard);
        self.work(&reading).await;
        if !self.one_in(4) {
            return self.end_hold(reading).await;
        }
        log!(self.world, "{}: tries to upgrade", request.label);
        let guard = reading.into_guard();
        let before = self.at_server(&guard);
        let upgraded = self.run_or_drop(lock.try_upgrade(guard)).await;
        match upgraded {
            Some(Ok(guard)) => {
                self.world.checker.exchanged(&request.label, before);
                let writing = self.report_exclusive(request, guard);
                self.work(&writing).await;
                self.end_hold(writing).await;
            }
            Some(Err(UpgradeError::Refused(guard))) => {
                let reading = self.report_read(request, lock, guard);
                self.end_hold(reading).await;
            }
            Some(Err(error)) => log!(self.world, "{}: {error}", request.label),
            None => log!(self.world, "{}: drops the call", request.label),
        }
    }

    async fn write(&mut self, request: &Request, lock: &RwLock) {
        let guard = match self.take_detached() {
            Some(owner) => self.adopt(request, lock.adopt_write(&owner)).await,
            None => self.acquire(request, "the write lock", lock.write()).await,
        };
        let Some(guard) = guard else { return };
        let owner = guard.owner().clone();
        let writing = self.report_exclusive(request, guard);
        self.work(&writing).await;
        if self.one_in(10) {
            self.read_as_writer(&owner).await;
        }
        if !self.one_in(4) {
            return self.end_hold(writing).await;
        }
        log!(self.world, "{}: downgrades", request.label);
        let guard = writing.into_guard();
        let before = self.at_server(&guard);
        let downgraded = self.run_or_drop(lock.downgrade(guard)).await;
        match downgraded {
            Some(Ok(guard)) => {
                self.world.checker.exchanged(&request.label, before);
                let reading = self.report_read(request, lock, guard);
                self.work(&reading).await;
                self.end_hold(reading).await;
            }
            Some(Err(DowngradeError::Backend { guard, .. })) => {
                let writing = self.report_exclusive(request, guard);
                self.end_hold(writing).await;
            }
            Some(Err(error)) => log!(self.world, "{}: {error}", request.label),
            None => log!(self.world, "{}: drops the call", request.label),
        }
    }

    /// A writer may also acquire the read lock.
    async fn read_as_writer(&mut self, owner: &Owner) {
        let request = self.draw_request();
        let lock = RwLock::with_options(&self.sessions[0], LOCK, request.options.clone())
            .expect("legal options");
        if let Some(guard) =
            self.acquire(&request, "a read lock as well", &lock.read().by(owner)).await
        {
            let reading = self.report_read(&request, &lock, guard);
            self.work(&reading).await;
            self.end_hold(reading).await;
        }
    }

    fn report_read(
        &self,
        request: &Request,
        lock: &RwLock,
        guard: ReadGuard,
    ) -> Held<leasehold_rwlock::Read> {
        let token = lock.last_token(&guard).map_or(0, |token| token.get());
        self.report_hold(request, Share::Read, Some(token), guard)
    }
}
