//! Uses a semaphore whose permits pass from task to task within a process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Share;
use leasehold_runtime::AcquireError;
use leasehold_semaphore::{PassingPermit, PassingSemaphore};
use tokio::time::{Instant, sleep};

use super::Client;
use super::request::{Acquire, Request};
use crate::checker::{AFTERMATH, Grant, Hold};
use crate::log::log;
use crate::promises::Promise;
use crate::shared::Shared;

/// A task may collect a permit for up to 100 ms after it was offered, and the session checks that every 25 ms.
const COLLECTION: Duration = Duration::from_millis(130);

/// An ask leaves the queue at most this long after the last request.
const LAST_ASK: Duration = Duration::from_millis(2_010);

impl Acquire for PassingSemaphore {
    type Guard = PassingPermit;

    async fn acquire(&self, wait: Option<Duration>) -> Result<Option<PassingPermit>, AcquireError> {
        match wait {
            Some(wait) => self.acquire_within(wait).await.map(Some),
            None => self.try_acquire().await,
        }
    }
}

impl Hold for PassingPermit {
    fn is_held(&self) -> bool {
        Self::is_held(self)
    }
}

/// What the tasks that pass permits have in common.
#[derive(Debug, Clone)]
struct Group {
    /// The label and the options of all their holds at the server.
    shared: Request,
    number: u32,
    turn: Duration,
    began: Instant,
    /// When each permit was first used, by its description, which has its trace.
    first_uses: Shared<BTreeMap<String, Instant>>,
}

impl Client {
    /// Starts some tasks that acquire permits a few times each, and hold them briefly.
    pub(super) async fn pass_permits(&mut self, number: u32) {
        let mut shared = self.draw_request();
        // No other group may get these permits, because the checker knows them by their label.
        let unique = Duration::from_secs(600) + Duration::from_nanos(self.random.u64(..1 << 30));
        shared.options = shared.options.hold_at_most(unique);
        self.world.checker.seeks_limit(&shared.label, number);
        let (label, count) = (shared.label.clone(), self.random.usize(2..12));
        let turn = self.one_of(&[5, 100, 100, 3_600_000]);
        let first_uses = Shared::default();
        let group = Group { shared, number, turn, began: Instant::now(), first_uses };
        self.start_tasks(&label, count, |mut task| {
            let group = group.clone();
            async move {
                for _ in 0..task.random.u32(1..8) {
                    task.use_passed_permits(&group).await;
                }
            }
        })
        .await;
        // Single asks may have given up in a long outage, well before the pool. A late check can bring those back.
        if self.one_in(2) && !self.world.checker.calls_hit(&label, group.began + AFTERMATH) {
            sleep(LAST_ASK).await;
            self.world.checker.gave_up(&label);
        }
    }

    async fn use_passed_permits(&mut self, group: &Group) {
        let Request { is_fixed, waits_for_replicas, ref label, .. } = group.shared;
        let request = Request { is_fixed, waits_for_replicas, ..self.draw_request() };
        let weight = if self.one_in(4) { self.random.u32(2..=3) } else { 1 };
        let semaphore = self.semaphore(&group.shared, group.number).passing(group.turn);
        let semaphore = semaphore.many(weight).expect("legal");
        let name = format!("{weight} passing permits");
        let Some(permit) = self.acquire(&request, &name, &semaphore).await else { return };
        let (permit, owner) = (Arc::new(permit), request.label);
        log!(self.world, "{owner}: holds {permit:?}");
        let (share, guard) = (Share::Weight(weight), Arc::downgrade(&permit));
        let grant = Grant { label: label.clone(), owner: owner.clone(), share, token: None, guard };
        self.world.checker.granted(&grant);
        self.check_turn(group, &owner, &permit);
        if !self.one_in(3) {
            let longest = self.one_of(&[5, 40, 40, 400]);
            sleep(self.part_of(longest)).await;
        }
        if !is_fixed && !request.stalls {
            self.world.checker.check_lasts(label, group.began, permit.is_held());
        }
        let permit = Arc::into_inner(permit).expect("the checker has only a weak reference");
        if self.one_in(2) {
            log!(self.world, "{owner}: drops its permits");
            return drop(permit);
        }
        let released = self.run_or_drop(permit.release()).await;
        log!(self.world, "{owner}: has released its permits: {released:?}");
    }

    /// Checks that a permit is passed on only during its turn, and only if its options allow that.
    fn check_turn(&self, group: &Group, owner: &str, permit: &PassingPermit) {
        let Group { shared, turn, first_uses, .. } = group;
        let description = format!("{permit:?}");
        let Some(first) = first_uses.lock().get(&description).copied() else {
            first_uses.lock().insert(description, Instant::now());
            return;
        };
        let may_pass = !shared.is_fixed && shared.at_least.is_zero() && !shared.waits_for_replicas;
        let turn = (*turn).min(shared.lease.min(Duration::from_secs(2)) / 4);
        let age = first.elapsed();
        self.world
            .checker
            .case(Promise::Turn)
            .excused_if(may_pass && self.world.checker.calls_hit(owner, first))
            .fails_if(
                !may_pass || age > turn + COLLECTION,
                format_args!("{owner} gets a permit that was first used {age:?} ago"),
            );
    }
}
