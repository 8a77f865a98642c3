//! Semaphores: the number of held permits, their holders, and the order of the waiters (I14).

mod limit;
mod passing;
mod pause;
mod rollout;

use std::ops::Deref;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_runtime::{AcquireError, LostReason, Owner};
use leasehold_semaphore::{
    AdoptError, ExtendError, LockOptions, Lost, Permit, ReleaseError, Semaphore,
};
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::join;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{HAND_OVER, assert_after, play, spawn};

/// A semaphore and the client that uses it.
struct Pool {
    client: Client,
    semaphore: Semaphore,
}

impl Pool {
    fn of(client: &Client, limit: u32, options: LockOptions) -> Self {
        let semaphore = Semaphore::with_options(client.session(), "pool", limit, options).unwrap();
        Self { client: client.clone(), semaphore }
    }

    async fn new(rig: &Rig, limit: u32) -> Self {
        Self::of(&rig.client().await, limit, LockOptions::default())
    }

    async fn two(rig: &Rig, limit: u32) -> [Self; 2] {
        [Self::new(rig, limit).await, Self::new(rig, limit).await]
    }

    /// Stores a limit as releases up to 0.1.8 did at a first use.
    fn store_unknown_limit(rig: &Rig, limit: &str) {
        let server = rig.simulation().1;
        server.run(&["ZADD", "lh1:semaphore:{pool}", limit, "#l"]);
        server.run(&["PEXPIRE", "lh1:semaphore:{pool}", "75000"]);
    }

    /// The limit, the number of used permits, and the number of waiters.
    async fn state(&self) -> (u32, u32, u64) {
        let usage = self.usage().await.unwrap();
        (usage.limit, usage.used, usage.waiting)
    }

    async fn take(&self, permits: u32) -> Permit {
        self.many(permits).expect("legal").try_acquire().await.unwrap().expect("they are free")
    }

    /// Adopts the permits of these owners. Returns the adopted ones, and the errors of the others.
    async fn adopt_all(&self, owners: &[Owner]) -> (Vec<Permit>, Vec<Lost>) {
        let (mut adopted, mut lost) = (Vec::new(), Vec::new());
        for result in join_all(owners.iter().map(|owner| self.adopt(owner))).await {
            match result {
                Ok(permit) => adopted.push(permit),
                Err(AdoptError::Lost(reason)) => lost.push(reason),
                Err(error) => panic!("{error}"),
            }
        }
        (adopted, lost)
    }

    /// Spawns a task that acquires permits, and waits until it is in the queue. The task returns the permits and the
    /// time.
    async fn waiter(&self, permits: u32) -> JoinHandle<(Permit, Instant)> {
        let before = self.state().await.2;
        let many = self.many(permits).expect("legal");
        let waiting = async move { (many.acquire_within(HOUR).await.unwrap(), Instant::now()) };
        let waiting = spawn(&self.client, waiting);
        while self.state().await.2 == before {
            assert!(!waiting.is_finished(), "it does not have to wait");
            sleep(MS).await;
        }
        waiting
    }
}

impl Deref for Pool {
    type Target = Semaphore;

    fn deref(&self) -> &Semaphore {
        &self.semaphore
    }
}

/// Releases all permits at the same time. All of them must still be held.
async fn release_all(permits: impl IntoIterator<Item = Permit>) {
    let released = join_all(permits.into_iter().map(Permit::release)).await;
    assert!(released.iter().all(Result::is_ok), "{released:?}");
}

/// Smaller requests wait behind it.
#[test]
fn request_waits_until_all_permits_are_free() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 5).await;
        let (one, two) = (ours.take(1).await, ours.take(2).await);
        let free = ours.usage().await.unwrap().available();
        let rest = ours.take(free).await;
        let (heavy, light) = (theirs.waiter(4).await, theirs.waiter(1).await);
        rest.release().await.unwrap();
        one.release().await.unwrap();
        assert_eq!(ours.state().await, (5, 2, 2), "three are free, but nobody gets them");
        assert!(ours.try_acquire().await.unwrap().is_none());
        let released = Instant::now();
        two.release().await.unwrap();
        for waiter in [heavy, light] {
            let (permit, granted) = waiter.await.unwrap();
            assert_after(released, granted, Duration::ZERO);
            permit.release().await.unwrap();
        }
    });
}

#[test]
fn requests_that_do_not_fit_together_take_turns() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 2).await;
        let work = async |permits: &Pool, count| {
            let permit =
                permits.many(count).expect("legal").acquire_within(2 * SECOND).await.unwrap();
            sleep(SECOND).await;
            permit.release().await.unwrap();
        };
        for (our_count, their_count, turns) in [(1, 2, 2), (2, 2, 2), (1, 1, 1)] {
            let start = Instant::now();
            join!(work(&ours, our_count), work(&theirs, their_count));
            assert_eq!(start.elapsed().as_secs(), turns, "{our_count} and {their_count}");
        }
    });
}

/// At any time, somebody holds a permit.
#[test]
fn small_requests_do_not_starve_a_large_one() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 10).await;
        let mut small = JoinSet::new();
        for number in 0..20 {
            let pool = ours.semaphore.clone();
            small.spawn(async move {
                sleep(number * 3 * MS).await;
                loop {
                    let permit = pool.acquire().await.unwrap();
                    sleep(50 * MS).await;
                    permit.release().await.unwrap();
                }
            });
        }
        for _ in 0..5 {
            sleep(SECOND).await;
            let start = Instant::now();
            // There are ten holders and ten waiters before this request.
            let all = theirs.many(10).expect("legal").acquire().await.unwrap();
            assert!(start.elapsed() <= 100 * MS + 4 * HAND_OVER, "{:?}", start.elapsed());
            assert_eq!(ours.state().await.1, 10);
            all.release().await.unwrap();
        }
        small.shutdown().await;
    });
}

/// Each waiter gets one message, when permits are released and when the limit is raised.
#[test]
fn one_call_grants_to_all_that_fit() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 100).await;
        for adds in [false, true] {
            let all = ours.take(100).await;
            let mut waiters = Vec::new();
            for _ in 0..120 {
                waiters.push(theirs.waiter(1).await);
            }
            let (before, start) = (theirs.client.session().statistics(), Instant::now());
            let rest = if adds {
                ours.set_limit(200).await.unwrap();
                Some(all)
            } else {
                all.release().await.unwrap();
                None
            };
            let behind = waiters.split_off(100);
            let mut permits = Vec::new();
            for waiter in waiters {
                let (permit, granted) = waiter.await.unwrap();
                assert_after(start, granted, Duration::ZERO);
                permits.push(permit);
            }
            let after = theirs.client.session().statistics();
            assert_eq!(after.pushed_grants - before.pushed_grants, 100);
            assert!(behind.iter().all(|waiter| !waiter.is_finished()));
            release_all(permits).await;
            for waiter in behind {
                waiter.await.unwrap().0.release().await.unwrap();
            }
            drop(rest);
        }
    });
}

/// Before the kill, the permits are renewed.
#[test]
fn permits_of_a_dead_process_return_after_their_lease() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 3).await;
        let dying = Pool::of(&rig.client().await, 3, LockOptions::default());
        let permits = (dying.take(1).await, dying.take(1).await);
        let held = ours.take(1).await;
        let dead = dying.waiter(3).await;
        let (next, last) = (theirs.waiter(2).await, theirs.waiter(1).await);
        sleep(5 * MINUTE).await;
        assert_eq!(ours.state().await, (3, 3, 3));
        rig.kill(&dying.client);
        let killed = Instant::now();
        held.release().await.unwrap();
        let (next, last) = (next.await.unwrap().0, last.await.unwrap().0);
        assert!(killed.elapsed() <= 30 * SECOND + HAND_OVER, "{:?}", killed.elapsed());
        assert_eq!(ours.state().await, (3, 3, 0));
        assert!(!dead.is_finished());
        release_all([next, last]).await;
        drop(permits);
    });
}

#[test]
fn expired_permits_are_free_unless_they_were_extended() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 2).await;
        let fixed = Pool::of(&ours.client, 2, LockOptions::default().fixed(MINUTE));
        let start = Instant::now();
        let (expiring, extended) = (fixed.take(1).await, fixed.take(1).await);
        extended.extend(3 * MINUTE).await.unwrap();
        sleep_until(start + MINUTE + HAND_OVER).await;
        assert_eq!(theirs.state().await, (2, 1, 0));
        assert_eq!(expiring.lost().await, LostReason::Expired);
        assert!(matches!(expiring.extend(MINUTE).await, Err(ExtendError::Lost(_))));
        sleep_until(start + 170 * SECOND).await;
        assert!(extended.is_held());
        sleep_until(start + 3 * MINUTE + HAND_OVER).await;
        assert_eq!(theirs.state().await, (2, 0, 0));
        assert!(theirs.holders().await.unwrap().is_empty());
    });
}

/// The permits are released by their guards, or by another process that knows their IDs.
#[test]
fn release_of_many_reports_each() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 400).await;
        let brief = Pool::of(&ours.client, 400, LockOptions::default().fixed(10 * SECOND));
        for by_id in [false, true] {
            let mut permits = vec![brief.take(1).await, brief.take(2).await];
            for _ in 0..300 {
                permits.push(ours.take(1).await);
            }
            let mut owners: Vec<_> = permits.iter().map(|permit| permit.owner().clone()).collect();
            let id = owners[0].as_str();
            assert!(id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
            sleep(20 * SECOND).await;
            let lost = if by_id {
                owners.push(Owner::new());
                let (adopted, lost) = theirs.adopt_all(&owners).await;
                release_all(adopted).await;
                lost
            } else {
                let released = join_all(permits.into_iter().map(Permit::release)).await;
                let lost = released.into_iter().filter_map(Result::err).map(|error| {
                    let ReleaseError::Lost(lost) = error else { panic!("{error}") };
                    lost
                });
                lost.collect()
            };
            assert_eq!(lost.len(), if by_id { 3 } else { 2 });
            assert!(lost.iter().all(|lost| lost.reason == LostReason::Expired));
            let (adopted, lost) = theirs.adopt_all(&owners).await;
            assert_eq!((adopted.len(), lost.len()), (0, owners.len()));
            assert_eq!(theirs.state().await, (400, 0, 0), "no permits were created");
        }
    });
}

/// I14: a script fails halfway because of the foreign key. The number of used permits must still be right.
#[test]
fn foreign_keys_do_not_add_permits() {
    play(Kind::AllPermits, async |rig| {
        let (pool, (_, server)) = (Pool::new(rig, 3).await, rig.simulation());
        let brief = Pool::of(&pool.client, 3, LockOptions::default().fixed(10 * SECOND));
        let (expiring, permit) = (brief.take(1).await, pool.take(2).await);
        assert_eq!(expiring.lost().await, LostReason::Expired);
        server.run(&["SET", "lh1:semaphore:{pool}:notes", "foreign"]);
        sleep(SECOND).await;
        for _ in 0..5 {
            let refused = pool.try_acquire().await;
            assert!(matches!(refused, Err(AcquireError::Backend { .. })), "{refused:?}");
        }
        server.run(&["DEL", "lh1:semaphore:{pool}:notes"]);
        assert_eq!(pool.state().await, (3, 2, 0));
        permit.release().await.unwrap();
    });
}

/// The rate does not depend on the length of the work or the number of workers.
#[test]
fn hold_at_least_limits_the_rate() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, 3).await;
        let pool = Pool::of(&pool.client, 3, LockOptions::default().hold_at_least(SECOND));
        let (end, mut workers) = (Instant::now() + 20 * SECOND, JoinSet::new());
        for _ in 0..10 {
            let pool = pool.semaphore.clone();
            workers.spawn(async move {
                let mut runs = 0;
                while Instant::now() < end {
                    pool.acquire_within(HOUR).await.unwrap().release().await.unwrap();
                    runs += 1;
                }
                runs
            });
        }
        let runs: u32 = workers.join_all().await.into_iter().sum();
        assert!((57..=60 + 10).contains(&runs), "{runs}");
        sleep(MINUTE).await; // until the keys have expired
    });
}

#[test]
fn operator_ends_one_permit() {
    play(Kind::AllPermits, async |rig| {
        let [ours, operator] = Pool::two(rig, 3).await;
        let options = LockOptions::default().label("worker").hold_at_least(5 * MINUTE);
        let slow = Pool::of(&ours.client, 3, options);
        let (first, second) = (slow.take(2).await, ours.take(1).await);
        let holders = operator.holders().await.unwrap();
        let found = holders.iter().find(|holder| holder.trace == first.trace()).unwrap();
        assert_eq!((&*found.label, found.permits, found.cooling), ("worker", 2, false));
        // Because of `hold_at_least`, the released permits are not free for five minutes.
        first.release().await.unwrap();
        assert_eq!(operator.state().await, (3, 3, 0));
        let ended = operator.force_release(|holder| holder.cooling).await.unwrap();
        assert!(ended.len() == 1 && ended[0].trace == found.trace);
        assert_eq!(operator.state().await, (3, 1, 0));
        assert_eq!(operator.force_release(|_| true).await.unwrap().len(), 1);
        assert_eq!(second.lost().await, LostReason::ForceReleased);
    });
}
