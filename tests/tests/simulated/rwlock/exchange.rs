//! Upgrades (a reader becomes the writer) and downgrades (the writer becomes a reader).

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use leasehold_rwlock::{Event, LockOptions, LostReason, ReadGuard, UpgradeError, WriteGuard};
use leasehold_testing::Value;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::is_loss;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::join;
use tokio::time::{Instant, sleep, timeout};

use super::Lock;
use crate::client::{assert_after, call_twice, play, stall_next_check};

fn refused(upgraded: Result<WriteGuard, UpgradeError>) -> ReadGuard {
    match upgraded {
        Err(UpgradeError::Refused(guard)) => guard,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn downgrade_admits_waiting_readers() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let writing = ours.write().acquire().await.unwrap();
        let token = writing.fencing_token();
        let readers = [theirs.waiter(theirs.read()).await, theirs.waiter(theirs.read()).await];
        let writer = theirs.waiter(theirs.write()).await;
        let start = Instant::now();
        let reading = ours.downgrade(writing).await.unwrap();
        assert_eq!(ours.last_token(&reading), Some(token));
        for reader in readers {
            let (guard, granted) = reader.await.unwrap();
            assert_after(start, granted, Duration::ZERO);
            guard.release().await.unwrap();
        }
        sleep(5 * MINUTE).await;
        assert!(reading.is_held() && !writer.is_finished(), "the read lock is renewed");
        reading.release().await.unwrap();
        writer.await.unwrap().0.release().await.unwrap();
    });
}

/// If two readers want to upgrade, both are refused. They never wait for each other.
#[test]
fn only_a_sole_reader_becomes_the_writer() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let (one, two) =
            (ours.read().acquire().await.unwrap(), theirs.read().acquire().await.unwrap());
        let writer = ours.waiter(ours.write()).await;
        let start = Instant::now();
        let (one, two) = join!(ours.try_upgrade(one), theirs.try_upgrade(two));
        assert_after(start, Instant::now(), Duration::ZERO);
        refused(one).release().await.unwrap();
        let writing = theirs.try_upgrade(refused(two)).await.unwrap();
        assert!(!writer.is_finished(), "the upgrade comes before waiting writers");
        let token = writing.fencing_token();
        writing.release().await.unwrap();
        let next = writer.await.unwrap().0;
        assert!(next.fencing_token() > token);
        next.release().await.unwrap();
    });
}

/// I6
#[test]
fn exchange_with_a_lost_reply_happens_once() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let reading = ours.read().acquire().await.unwrap();
        let upgrading = call_twice(rig, &ours.client, ours.try_upgrade(reading), async {
            assert_eq!(theirs.counts().await, (0, 1));
        });
        let writing = upgrading.await.unwrap();
        let token = writing.fencing_token();
        let downgrading = call_twice(rig, &ours.client, ours.downgrade(writing), async {
            assert_eq!(theirs.counts().await, (1, 0));
        });
        let reading = downgrading.await.unwrap();
        assert_eq!(ours.last_token(&reading), Some(token));
        assert_eq!(theirs.counts().await, (1, 0));
        reading.release().await.unwrap();
    });
}

/// The client does not know that the first copy of its call was refused.
#[test]
fn upgrade_succeeds_once_other_readers_left() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let reading = ours.read().acquire().await.unwrap();
        let other = theirs.read().acquire().await.unwrap();
        let upgrading = call_twice(rig, &ours.client, ours.try_upgrade(reading), async {
            assert_eq!(theirs.counts().await, (2, 0));
            other.release().await.unwrap();
        });
        upgrading.await.unwrap().release().await.unwrap();
    });
}

/// I2: the client cannot know whether it still reads or already writes. The late call reaches the server while another
/// client writes.
#[test]
fn unanswered_exchange_ends_with_its_lease() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let start = Instant::now();
        let reading = ours.read().acquire().await.unwrap();
        let next = theirs.waiter(theirs.write()).await;
        rig.silence(&ours.client, MINUTE);
        let upgraded = ours.client.run(ours.try_upgrade(reading)).await;
        let Err(UpgradeError::Lost(loss)) = upgraded else { panic!("{upgraded:?}") };
        assert_eq!(loss.reason, LostReason::Unreachable);
        assert!(start.elapsed() <= 30 * SECOND);
        let (next, granted) = next.await.unwrap();
        assert_after(start, granted, 30 * SECOND);
        sleep(MINUTE).await;
        assert_eq!(theirs.counts().await, (0, 1));
        next.release().await.unwrap();
    });
}

/// I9: the lock is free long before the lease ends, or when `hold_at_least` is over. No loss is reported.
#[test]
fn dropped_exchange_releases_the_lock() {
    play(Kind::Write, async |rig| {
        let client = rig.client().await;
        let theirs = Lock::new(rig).await;
        let (network, _) = rig.simulation();
        for least in [Duration::ZERO, MINUTE] {
            let ours = Lock::of(&client, LockOptions::default().hold_at_least(least));
            let least = least.max(5 * SECOND);
            for moment in 0..40 {
                let start = Instant::now();
                let writing = ours.write().acquire().await.unwrap();
                sleep(5 * SECOND).await;
                network.slow_down(1000, 20 * MS);
                let span = moment * MS;
                if moment % 2 == 0 {
                    drop(timeout(span, ours.downgrade(writing)).await);
                } else if let Ok(reading) = ours.downgrade(writing).await {
                    drop(timeout(span, ours.try_upgrade(reading)).await);
                }
                network.slow_down(0, Duration::ZERO);
                let next = theirs.write().acquire_within(HOUR).await.unwrap();
                let took = start.elapsed();
                assert!(took >= least && took <= least + SECOND, "{moment}: {took:?}");
                next.release().await.unwrap();
            }
        }
        assert_eq!(client.reported(is_loss), 0);
    });
}

/// The session has to renew the lock, and to report that it is held for long, while upgrades are in progress.
#[test]
fn refused_upgrades_delay_no_renewals_or_events() {
    play(Kind::Write, async |rig| {
        let client = rig.client_with(|builder| builder.held_long_after(MINUTE)).await;
        let ours = Lock::of(&client, LockOptions::default());
        let other = Lock::new(rig).await.read().acquire().await.unwrap();
        let (start, mut reading) = (Instant::now(), ours.read().acquire().await.unwrap());
        rig.simulation().0.slow_down(1000, 100 * MS);
        while start.elapsed() < 2 * MINUTE {
            reading = refused(ours.try_upgrade(reading).await);
        }
        assert_eq!(client.reported(|event| matches!(event, Event::HeldLong { .. })), 1);
        other.release().await.unwrap();
        reading.release().await.unwrap();
    });
}

/// I6: a check from the time when the writer waited arrives just after its downgrade, and is answered first.
#[test]
fn late_check_brings_back_no_downgraded_writer() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let first = theirs.write().acquire().await.unwrap();
        let waiting = ours.waiter(ours.write()).await;
        stall_next_check(rig, &ours.client).await;
        first.release().await.unwrap();
        let (writing, _) = waiting.await.unwrap();
        let mut downgrading = pin!(ours.downgrade(writing));
        // Once the server has run the downgrade, nobody polls it until the check is answered.
        while theirs.counts().await != (1, 0) {
            assert!(downgrading.as_mut().now_or_never().is_none());
            sleep(20 * MS).await;
        }
        rig.simulation().1.heal();
        sleep(20 * MS).await;
        let reading = downgrading.await.unwrap();
        assert_eq!(theirs.counts().await, (1, 0));
        reading.release().await.unwrap();
    });
}

#[test]
fn marks_of_exchanges_do_not_pile_up() {
    play(Kind::Write, async |rig| {
        let [lock, _] = Lock::two(rig).await;
        for _ in 0..200 {
            let writing = lock.write().acquire().await.unwrap();
            lock.downgrade(writing).await.unwrap().release().await.unwrap();
            sleep(5 * SECOND).await;
        }
        let snapshot = rig.simulation().1.snapshot();
        let (_, gone) = snapshot.iter().find(|(key, _)| key.0.ends_with(b":gone")).unwrap();
        let Value::SortedSet(marks) = &gone.value else { panic!("{gone:?}") };
        assert_eq!(marks.len(), 12, "those of the last minute");
    });
}

#[test]
fn upgrade_that_is_refused_for_a_lease_reports_the_loss() {
    play(Kind::Read, async |rig| {
        let [lock, _] = Lock::two(rig).await;
        let reading = lock.read().acquire().await.unwrap();
        let server = rig.simulation().1;
        server.answer_scripts(Some("-READONLY You can't write against a read only replica."));
        let upgraded = lock.try_upgrade(reading).await;
        assert!(matches!(upgraded, Err(UpgradeError::Lost(_))), "{upgraded:?}");
        server.answer_scripts(None);
    });
}

#[test]
fn lost_follows_an_upgrade_and_a_downgrade() {
    play(Kind::Read, async |rig| {
        let [lock, _] = Lock::two(rig).await;
        let reading = lock.read().acquire().await.unwrap();
        let mut lost = pin!(reading.lost());
        let writing = lock.try_upgrade(reading).await.unwrap();
        let reading = lock.downgrade(writing).await.unwrap();
        assert!(timeout(MINUTE, &mut lost).await.is_err());
        rig.lose_data().await;
        assert_eq!(timeout(MINUTE, lost).await.unwrap(), reading.lost().await);
    });
}
