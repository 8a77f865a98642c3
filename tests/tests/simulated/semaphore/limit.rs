//! The limit of a semaphore.

use std::time::Duration;

use leasehold_runtime::{AcquireError, Event};
use leasehold_semaphore::{LimitError, LockOptions, Semaphore};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::{Instant, sleep};

use super::{Pool, release_all};
use crate::client::{assert_after, play, silence_inbox, spawn};

/// Semaphores that were created with another limit report the difference.
#[test]
fn set_limit_holds_for_all_processes() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let old = [0; 3].map(|_| Pool::of(&client, 25, LockOptions::default()));
        let new = Pool::new(rig, 60).await;
        old[0].acquire().await.unwrap().release().await.unwrap();
        new.set_limit(60).await.unwrap();
        for _ in 0..3 {
            for old in &old {
                let permits = [old.take(20).await, old.take(20).await, old.take(20).await];
                release_all(permits).await;
            }
            sleep(HOUR).await;
            assert_eq!(new.state().await.0, 60);
        }
        let differs =
            |event: &Event| matches!(event, Event::LimitDiffers { ours: 25, server: 60, .. });
        assert_eq!(client.reported(differs), 1, "the session reports it once");
        assert_eq!(client.reported(|_| true), 1);
    });
}

#[test]
fn limit_changes_while_permits_are_held() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 10).await;
        let (mut held, mut waiters) = (Vec::new(), Vec::new());
        for _ in 0..10 {
            held.push(ours.take(1).await);
        }
        for _ in 0..4 {
            waiters.push(theirs.waiter(2).await);
        }
        ours.set_limit(5).await.unwrap();
        assert_eq!((ours.state().await, ours.usage().await.unwrap().available()), ((5, 10, 4), 0));
        assert!(held.iter().all(|permit| permit.is_held()), "no permit is revoked");
        release_all(held.split_off(4)).await;
        assert_eq!(ours.state().await, (5, 4, 4), "one is free, but each waiter needs two");
        let raised = Instant::now();
        ours.set_limit(9).await.unwrap();
        let last = waiters.split_off(2);
        for waiter in waiters {
            let (permit, granted) = waiter.await.unwrap();
            assert_after(raised, granted, Duration::ZERO);
            held.push(permit);
        }
        assert_eq!(ours.state().await, (9, 8, 2));
        release_all(held).await;
        for waiter in last {
            waiter.await.unwrap().0.release().await.unwrap();
        }
    });
}

/// A new request is refused immediately. A waiting request is refused when the limit becomes too low for it.
#[test]
fn request_above_the_limit_is_refused() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, 3).await;
        assert!(matches!(
            pool.many(4).expect("legal").acquire().await,
            Err(AcquireError::NeverFits { .. })
        ));
        assert!(matches!(
            pool.many(4).expect("legal").try_acquire().await,
            Err(AcquireError::NeverFits { .. })
        ));
        let held = pool.take(1).await;
        let many = pool.many(3).expect("legal");
        let refused = spawn(&pool.client, async move { many.acquire_within(HOUR).await });
        sleep(SECOND).await;
        let behind = pool.waiter(1).await;
        let lowered = Instant::now();
        pool.set_limit(1).await.unwrap();
        assert!(matches!(refused.await.unwrap(), Err(AcquireError::NeverFits { .. })));
        assert!(lowered.elapsed() <= SECOND);
        held.release().await.unwrap();
        behind.await.unwrap().0.release().await.unwrap();
    });
}

/// The limit is lowered and raised again. The refusal arrives after that, when the waiter is in the queue again.
#[test]
fn late_refusal_leaves_no_waiter_in_the_queue() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 3).await;
        let (held, many) = (ours.take(1).await, theirs.many(3).expect("legal"));
        let waiting = spawn(&theirs.client, async move { many.acquire_within(HOUR).await });
        sleep(SECOND).await;
        silence_inbox(rig, &theirs.client, 2 * SECOND);
        ours.set_limit(1).await.unwrap();
        ours.set_limit(3).await.unwrap();
        assert!(matches!(waiting.await.unwrap(), Err(AcquireError::NeverFits { .. })));
        sleep(SECOND).await;
        assert_eq!(ours.state().await, (3, 1, 0));
        held.release().await.unwrap();
    });
}

/// The limit is kept for an hour, or for 30 days if it was set with `set_limit`.
#[test]
fn unused_semaphore_leaves_nothing() {
    play(Kind::AllPermits, async |rig| {
        let (_, server) = rig.simulation();
        for (is_set, span) in [(false, HOUR), (true, 30 * 24 * HOUR)] {
            let pool = Pool::new(rig, 5).await;
            if is_set {
                pool.set_limit(6).await.unwrap();
            }
            release_all([pool.take(2).await, pool.take(1).await]).await;
            server.set_time(server.time() + span - SECOND);
            server.remove_expired();
            assert_eq!(server.snapshot().len(), 2, "the limit and its origin");
            server.set_time(server.time() + 2 * MINUTE);
            server.remove_expired();
            assert!(server.snapshot().is_empty());
        }
    });
}

/// The 30 days count from `set_limit`. After them, the limit lasts as long as any other.
#[test]
fn use_does_not_renew_the_thirty_days() {
    play(Kind::AllPermits, async |rig| {
        let ((_, server), pool) = (rig.simulation(), Pool::new(rig, 5).await);
        pool.set_limit(6).await.unwrap();
        server.set_time(server.time() + 30 * 24 * HOUR - MINUTE);
        for _ in 0..10 {
            pool.take(6).await.release().await.unwrap();
            sleep(30 * SECOND).await;
        }
        sleep(MINUTE).await;
        assert_eq!(pool.state().await.0, 5);
    });
}

/// Invalid values are refused before anything is sent.
#[test]
fn permits_and_limits_are_checked() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, 999_999_999).await;
        let before = rig.simulation().1.commands();
        for number in [0, 1_000_000_000, u32::MAX] {
            let made = Semaphore::new(pool.client.session(), "pool", number);
            assert_eq!(made.unwrap_err().setting(), "limit");
            assert_eq!(pool.many(number).unwrap_err().setting(), "permits");
            let set = pool.set_limit(number).await;
            assert!(matches!(set, Err(LimitError::Config(error)) if error.setting() == "limit"));
        }
        assert_eq!(rig.simulation().1.commands(), before);
        let all = pool.take(999_999_999).await;
        assert!(pool.try_acquire().await.unwrap().is_none());
        all.release().await.unwrap();
    });
}

/// A web service creates a semaphore for each request.
#[test]
fn lower_limit_of_a_rollout_is_reported_once() {
    play(Kind::OnePermit, async |rig| {
        let (old, new) = (rig.client().await, rig.client().await);
        for _ in 0..5 {
            for (client, limit) in [(&old, 10), (&new, 2)] {
                let semaphore = leasehold_semaphore::Semaphore::new(client.session(), "api", limit);
                let permit = client.run(semaphore.unwrap().acquire()).await;
                client.run(permit.unwrap().release()).await.unwrap();
            }
        }
        let differs = |event: &Event| matches!(event, Event::LimitDiffers { .. });
        assert_eq!((old.reported(differs), new.reported(differs)), (1, 0));
    });
}
