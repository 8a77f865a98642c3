//! Pausing and resuming a semaphore.

use std::time::Duration;

use leasehold_semaphore::{AcquireError, PauseError};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{Pool, release_all};
use crate::client::{assert_after, call_twice, play};

const PAUSE_WEIGHT: u32 = 500_000_000;

#[test]
fn holders_finish_and_waiters_keep_their_order() {
    play(Kind::AllPermits, async |rig| {
        let [operator, service] = Pool::two(rig, 2).await;
        let held = service.take(2).await;
        let first = service.waiter(2).await;
        operator.pause(HOUR).await.unwrap();
        let second = service.waiter(1).await;
        sleep(2 * MINUTE).await;
        held.release().await.unwrap();
        sleep(2 * MINUTE).await;
        assert_eq!(operator.state().await, (2, 0, 2));

        let resumed = Instant::now();
        operator.resume().await.unwrap();
        let (permit, at) = first.await.unwrap();
        assert_after(resumed, at, Duration::ZERO);
        assert!(!second.is_finished());
        permit.release().await.unwrap();
        second.await.unwrap().0.release().await.unwrap();
    });
}

#[test]
fn latest_pause_ends_on_time_and_sets_no_limit() {
    play(Kind::AllPermits, async |rig| {
        let operator = Pool::new(rig, 1).await;
        let service = Pool::new(rig, 3).await;
        for _ in 0..3 {
            operator.pause(7 * 24 * HOUR).await.unwrap();
        }
        let waiter = service.waiter(3).await;
        let start = Instant::now();
        operator.pause(300 * MS).await.unwrap();
        let (permit, at) = waiter.await.unwrap();
        assert_after(start, at, 300 * MS);
        assert_eq!(operator.state().await, (3, 3, 0));
        permit.release().await.unwrap();
    });
}

#[test]
fn pause_is_reported_but_is_no_holder() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, 3).await;
        let _held = pool.take(1).await;
        pool.pause(10 * MINUTE + SECOND / 2).await.unwrap();
        let error = pool.acquire().await.unwrap_err();
        println!("{error}");
        assert!(error.to_string().ends_with("an operator has paused it for another 595s"));
        assert!(matches!(error, AcquireError::TimedOut { holder: Some(it), .. } if it.paused));

        assert_eq!(pool.holders().await.unwrap().len(), 1);
        assert_eq!(pool.force_release(|_| true).await.unwrap().len(), 1);
        let usage = pool.usage().await.unwrap();
        assert_eq!((usage.used, usage.available()), (0, 0));
        assert_eq!(usage.resumes_in.unwrap().as_secs(), 595);
        assert_eq!(pool.remaining().await.unwrap(), None);
        assert!(pool.is_locked().await.unwrap() && pool.try_acquire().await.unwrap().is_none());
        pool.resume().await.unwrap();
        assert_eq!(pool.usage().await.unwrap().available(), 3);
    });
}

#[test]
fn resent_pause_does_not_undo_a_resume() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = Pool::two(rig, 1).await;
        ours.client.run(ours.resume()).await.unwrap();
        theirs.resume().await.unwrap();
        let resume = async {
            assert!(theirs.is_locked().await.unwrap());
            theirs.resume().await.unwrap();
        };
        call_twice(rig, &ours.client, ours.pause(HOUR), resume).await.unwrap();
        assert!(!theirs.is_locked().await.unwrap());
    });
}

/// The permits in use and the pause must add up to less than 10⁹.
#[test]
fn pause_refuses_bad_durations_and_huge_semaphores() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, PAUSE_WEIGHT).await;
        for duration in [Duration::ZERO, MS / 2, 7 * 24 * HOUR + MS, Duration::MAX] {
            assert!(matches!(pool.pause(duration).await, Err(PauseError::Config(_))));
        }
        let one = pool.take(1).await;
        assert!(matches!(pool.pause(HOUR).await, Err(PauseError::TooManyPermits)), "the limit");
        let rest = pool.take(PAUSE_WEIGHT - 1).await;
        pool.set_limit(PAUSE_WEIGHT - 1).await.unwrap();
        assert!(matches!(pool.pause(HOUR).await, Err(PauseError::TooManyPermits)), "the usage");
        one.release().await.unwrap();
        pool.pause(HOUR).await.unwrap();
        pool.pause(HOUR).await.unwrap();
        assert_eq!(pool.state().await, (PAUSE_WEIGHT - 1, PAUSE_WEIGHT - 1, 0));
        pool.resume().await.unwrap();
        rest.release().await.unwrap();
    });
}

#[test]
fn huge_limit_is_refused_only_during_a_pause() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, PAUSE_WEIGHT).await;
        pool.pause(MINUTE).await.unwrap();
        for error in [
            pool.set_limit(PAUSE_WEIGHT).await.unwrap_err().to_string(),
            pool.reset_limit().await.unwrap_err().to_string(),
            pool.acquire().await.unwrap_err().to_string(),
            pool.semaphore.clone().acquire().await.unwrap_err().to_string(),
        ] {
            assert!(error.contains("paused semaphore must be below 500000000"), "{error}");
        }
        sleep(MINUTE).await;
        release_all([pool.take(PAUSE_WEIGHT).await]).await;
    });
}

#[test]
fn lowest_limit_from_a_pause_outlasts_it() {
    play(Kind::AllPermits, async |rig| {
        let pool = Pool::new(rig, 3).await;
        pool.pause(2 * HOUR).await.unwrap();
        let lowest = Pool::new(rig, 2).await;
        assert!(lowest.semaphore.clone().try_acquire().await.unwrap().is_none());
        pool.resume().await.unwrap();
        sleep(10 * MINUTE).await;
        assert_eq!(pool.state().await, (2, 0, 0));
    });
}

#[test]
fn pause_prolongs_no_limit_of_unknown_origin() {
    play(Kind::AllPermits, async |rig| {
        Pool::store_unknown_limit(rig, "2");
        let raised = Pool::new(rig, 5).await.semaphore.clone();
        raised.acquire().await.unwrap().release().await.unwrap();
        raised.pause(2 * HOUR).await.unwrap();
        raised.resume().await.unwrap();
        sleep(10 * MINUTE).await;
        raised.many(5).unwrap().acquire().await.unwrap().release().await.unwrap();
    });
}
