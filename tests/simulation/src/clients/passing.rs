//! Uses a mutex that passes from task to task within a process.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Share;
use leasehold_mutex::{Mutex, PassingMutex, PassingMutexGuard};
use leasehold_runtime::AcquireError;
use tokio::time::{Instant, sleep};

use super::Client;
use super::request::{Acquire, Request};
use crate::checker::{Grant, Hold};
use crate::lock_state::LOCK;
use crate::log::log;
use crate::promises::Promise;
use crate::world::World;

/// Tasks that are not polled may delay the others of their process for this long.
const LONGEST_DELAY: Duration = Duration::from_millis(200);

impl Acquire for PassingMutex {
    type Guard = PassingMutexGuard;

    async fn acquire(
        &self,
        wait: Option<Duration>,
    ) -> Result<Option<PassingMutexGuard>, AcquireError> {
        match wait {
            Some(wait) => self.acquire_within(wait).await.map(Some),
            None => self.try_acquire().await,
        }
    }
}

impl Hold for PassingMutexGuard {
    fn is_held(&self) -> bool {
        Self::is_held(self)
    }
}

impl Client {
    /// Starts some tasks that share a mutex. Each of them acquires it a few times and holds it briefly.
    pub(super) async fn pass_mutex(&mut self) {
        let shared = self.draw_request();
        let options = shared.options.clone();
        let lock = Mutex::with_options(&self.sessions[0], LOCK, options).expect("legal options");
        let (lock, count) = (lock.passing(), self.random.usize(2..20));
        self.start_tasks(&shared.label, count, |mut task| {
            let (lock, shared) = (lock.clone(), shared.clone());
            async move {
                for _ in 0..task.random.u32(1..6) {
                    task.hold_briefly(&lock, &shared).await;
                }
            }
        })
        .await;
    }

    /// `shared` has the label and the options of the hold at the server, which stands for all tasks.
    async fn hold_briefly(&mut self, lock: &PassingMutex, shared: &Request) {
        let Request { is_fixed, waits_for_replicas, .. } = *shared;
        let request = Request { is_fixed, waits_for_replicas, ..self.draw_request() };
        let world = self.world.clone();
        let guard = tokio::select! {
            biased;
            guard = self.acquire(&request, "the lock with other tasks", lock) => guard,
            never = watch_waiting_task(&world, &request.label), if !request.stalls => match never {},
        };
        let Some(guard) = guard.map(Arc::new) else { return };
        let owner = request.label;
        log!(self.world, "{owner}: holds {guard:?}");
        let token = Some(guard.fencing_token().get());
        let weak = Arc::downgrade(&guard);
        let grant = Grant {
            label: shared.label.clone(),
            owner: owner.clone(),
            share: Share::Exclusive,
            token,
            guard: weak,
        };
        self.world.checker.granted(&grant);
        if self.one_in(2) {
            sleep(self.up_to(5)).await;
        }
        let guard = Arc::into_inner(guard).expect("the checker has only a weak reference");
        if self.one_in(10) {
            log!(self.world, "{owner}: drops its guard");
            return drop(guard);
        }
        let released = self.run_or_drop(guard.release()).await;
        log!(self.world, "{owner}: has released the lock: {released:?}");
    }
}

/// Checks that the lock is not free for a second. The server does not know the tasks that wait within a process, so the
/// checker cannot see them there.
async fn watch_waiting_task(world: &World, label: &str) -> Infallible {
    let mut since = Instant::now();
    loop {
        sleep(LONGEST_DELAY).await;
        let (lock, is_excused) = (world.lock_state(), world.checker.was_kept_out(label, since));
        if !lock.holds.is_empty() || lock.queue_length > 0 || is_excused {
            since = Instant::now();
        }
        world.checker.case(Promise::NoIdleTask).excused_if(is_excused).fails_if(
            since.elapsed() >= 5 * LONGEST_DELAY,
            format_args!("{label} waits although the lock is free"),
        );
    }
}
