//! Deployments that change the limit of a semaphore (I22).

use leasehold_multi_lock::MultiLock;
use leasehold_runtime::AcquireError;
use leasehold_semaphore::Semaphore;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::{Instant, sleep};

use super::{Pool, release_all};
use crate::client::{play, spawn};

impl Pool {
    /// How many permits it can get.
    async fn granted(&self) -> usize {
        let mut permits = Vec::new();
        while let Some(permit) = self.try_acquire().await.unwrap() {
            permits.push(permit);
        }
        let count = permits.len();
        release_all(permits).await;
        count
    }

    /// How many permits it can get every 5 s, in this many seconds, without repetitions.
    async fn granted_during(&self, seconds: u32) -> Vec<usize> {
        let mut counts = Vec::new();
        for _ in 0..seconds / 5 {
            counts.push(self.granted().await);
            sleep(5 * SECOND).await;
        }
        counts.dedup();
        counts
    }

    async fn shut_down(self) {
        self.client.session().shutdown(SECOND).await.unwrap();
    }
}

#[test]
fn lower_number_applies_at_once_and_stays() {
    play(Kind::AllPermits, async |rig| {
        let (old, new) = (Pool::new(rig, 10).await, Pool::new(rig, 2).await);
        assert_eq!(old.granted().await, 10);
        assert_eq!(new.granted().await, 2);
        assert_eq!(old.granted_during(300).await, [2], "the new process is idle");
        old.shut_down().await;
        assert_eq!(new.granted_during(300).await, [2]);
    });
}

/// This is also the rollback of a lower number.
#[test]
fn higher_number_applies_after_the_last_old_process() {
    play(Kind::AllPermits, async |rig| {
        let [ending, crashing] = [Pool::new(rig, 2).await, Pool::new(rig, 2).await];
        assert_eq!([crashing.granted().await, ending.granted().await], [2, 2]);
        let new = Pool::new(rig, 10).await;
        ending.shut_down().await;
        assert_eq!(new.granted_during(300).await, [2], "an old process is idle");
        rig.kill(&crashing.client);
        assert_eq!(new.granted_during(45).await, [2]);
        assert_eq!(new.granted_during(30).await, [2, 10]);
        assert_eq!(new.granted_during(300).await, [10]);
    });
}

#[test]
fn idle_process_counts_through_pauses_and_reconnections() {
    play(Kind::AllPermits, async |rig| {
        let (old, new) = (Pool::new(rig, 2).await, Pool::new(rig, 10).await);
        assert_eq!(old.granted().await, 2);
        sleep(59 * MINUTE).await;
        assert_eq!(new.granted().await, 2);
        let (_, server) = rig.simulation();
        server.refuse_connections(30 * SECOND);
        server.cut_process(old.client.process().name());
        assert_eq!(new.granted_during(300).await, [2]);
        sleep(HOUR + MINUTE).await;
        server.remove_expired();
        assert!(server.snapshot().is_empty(), "an unused semaphore leaves nothing");
    });
}

#[test]
fn only_calls_count_without_the_right_to_ask() {
    play(Kind::AllPermits, async |rig| {
        rig.simulation().1.forbid(Some("pubsub"));
        let (old, new) = (Pool::new(rig, 2).await, Pool::new(rig, 10).await);
        for _ in 0..5 {
            assert_eq!(old.granted().await, 2);
            assert_eq!(new.granted_during(40).await, [2]);
        }
        assert_eq!(new.granted_during(60).await, [2, 10]);
    });
}

#[test]
fn process_can_change_its_own_number() {
    play(Kind::AllPermits, async |rig| {
        let before = Pool::new(rig, 2).await;
        assert_eq!(before.granted().await, 2);
        let semaphore = Semaphore::new(before.client.session(), "pool", 10).unwrap();
        let after = Pool { semaphore, ..before };
        assert_eq!(after.granted_during(80).await, [2, 10]);
    });
}

/// Redis keeps track of fewer processes than these.
#[test]
fn large_fleet_changes_its_limit_once() {
    play(Kind::AllPermits, async |rig| {
        let mut fleet = Vec::new();
        for _ in 0..40 {
            fleet.push(Pool::new(rig, 2).await);
        }
        for replaced in 0..40 {
            for process in &fleet {
                assert_eq!(process.granted().await, 2, "after {replaced} processes");
            }
            fleet.remove(0).shut_down().await;
            fleet.push(Pool::new(rig, 3).await);
            sleep(20 * SECOND).await;
        }
        assert_eq!(fleet[0].granted_during(90).await, [2, 3]);
    });
}

#[test]
fn higher_number_admits_waiters_without_a_release() {
    play(Kind::AllPermits, async |rig| {
        let (old, new) = (Pool::new(rig, 1).await, Pool::new(rig, 3).await);
        assert_eq!(old.granted().await, 1);
        let (held, waiter) = (new.take(1).await, new.waiter(1).await);
        old.shut_down().await;
        let ended = Instant::now();
        let (permit, granted) = waiter.await.unwrap();
        assert!((50 * SECOND..=72 * SECOND).contains(&(granted - ended)), "{:?}", granted - ended);
        release_all([held, permit]).await;
    });
}

#[test]
fn lower_number_refuses_only_waiters_that_never_fit() {
    play(Kind::AllPermits, async |rig| {
        let (old, new) = (Pool::new(rig, 10).await, Pool::new(rig, 2).await);
        let (held, five) = (old.take(10).await, old.many(5).unwrap());
        let large = spawn(&old.client, async move { five.acquire_within(HOUR).await });
        sleep(SECOND).await;
        let small = old.waiter(2).await;
        assert!(new.try_acquire().await.unwrap().is_none());
        assert!(matches!(large.await.unwrap(), Err(AcquireError::NeverFits { .. })));
        assert_eq!(new.state().await, (2, 10, 1), "no permit is revoked");
        held.release().await.unwrap();
        small.await.unwrap().0.release().await.unwrap();
    });
}

#[test]
fn limit_of_unknown_origin_is_never_exceeded() {
    play(Kind::AllPermits, async |rig| {
        Pool::store_unknown_limit(rig, "5");
        let (low, high) = (Pool::new(rig, 2).await, Pool::new(rig, 10).await);
        assert_eq!(high.granted_during(300).await, [5]);
        assert_eq!([low.granted().await, high.granted().await], [2, 2]);
        low.shut_down().await;
        assert_eq!(high.granted_during(300).await, [2, 5]);
        high.reset_limit().await.unwrap();
        assert_eq!(high.granted().await, 10);
    });
}

#[test]
fn limit_of_unknown_origin_ends_after_a_pause() {
    play(Kind::AllPermits, async |rig| {
        Pool::store_unknown_limit(rig, "5");
        let high = Pool::new(rig, 10).await;
        assert_eq!(high.granted().await, 5);
        sleep(76 * SECOND).await;
        assert_eq!(high.granted().await, 10);
    });
}

#[test]
fn set_limit_wins_until_it_is_taken_back() {
    play(Kind::AllPermits, async |rig| {
        let (operator, service) = (Pool::new(rig, 99).await, Pool::new(rig, 4).await);
        for limit in [7, 1] {
            operator.set_limit(limit).await.unwrap();
            assert_eq!(service.granted_during(300).await, [limit as usize]);
            sleep(2 * HOUR).await;
        }
        let (held, waiter) = (operator.take(1).await, operator.waiter(1).await);
        operator.reset_limit().await.unwrap();
        assert_eq!(operator.state().await, (4, 2, 0));
        release_all([held, waiter.await.unwrap().0]).await;
    });
}

#[test]
fn reset_restores_the_configured_limit() {
    play(Kind::AllPermits, async |rig| {
        let ((_, server), pool) = (rig.simulation(), Pool::new(rig, 3).await);
        pool.set_limit(7).await.unwrap();
        pool.reset_limit().await.unwrap();
        assert_eq!(pool.granted().await, 3);
        sleep(HOUR + SECOND).await;
        server.remove_expired();
        assert!(server.snapshot().is_empty());
    });
}

#[test]
fn member_of_a_multi_lock_brings_its_number() {
    play(Kind::AllPermits, async |rig| {
        let (old, new) = (Pool::new(rig, 10).await, Pool::new(rig, 2).await);
        assert_eq!(old.granted().await, 10);
        let other = Semaphore::new(new.client.session(), "other", 1).unwrap();
        let both = MultiLock::of(&*new).and(&other).acquire().await.unwrap();
        assert_eq!(old.granted().await, 1);
        both.release().await.unwrap();
    });
}
