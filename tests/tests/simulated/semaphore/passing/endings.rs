//! Dropped and stalled requests, losses, drains and shutdowns leave no permit behind.

use futures_util::FutureExt;
use leasehold_semaphore::{AcquireError, Event, ReleaseError};
use leasehold_simulation::drop_after;
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{TURN, passing, plain, used};
use crate::client::{HAND_OVER, play, spawn};

fn losses(client: &Client) -> usize {
    client.reported(|event| matches!(event, Event::Lost { .. }))
}

#[test]
fn acquire_can_be_dropped_at_any_moment() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = passing(&client, 1);
        for polls in 1..4 {
            drop(client.run(drop_after(polls, semaphore.acquire())).await);
            sleep(TURN / 10 + 2 * HAND_OVER).await;
            assert_eq!(used(&client).await, 0);
        }
        // The permit is offered to a request that is then dropped.
        let held = client.run(semaphore.acquire()).await.unwrap();
        let mut dropped = semaphore.acquire().boxed();
        assert!(client.run(drop_after(1, &mut dropped)).await.is_none());
        let next = spawn(&client, semaphore.acquire());
        sleep(HAND_OVER).await;
        drop((held, dropped));
        let start = Instant::now();
        drop(next.await.unwrap().unwrap());
        assert!(start.elapsed() < MS);
    });
}

#[test]
fn request_that_is_not_polled_strands_nothing_and_is_served_later() {
    play(Kind::AllPermits, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let mut stalled = passing(&client, 1).acquire_within(MINUTE).boxed();
        assert!(client.run(drop_after(1, &mut stalled)).await.is_none());
        sleep(HAND_OVER).await;
        drop(other.run(plain(&other, 1).acquire_within(120 * MS)).await.unwrap());
        // It is polled too rarely to collect any offer.
        for _ in 0..10 {
            sleep(300 * MS).await;
            if let Some(acquired) = client.run(drop_after(1, &mut stalled)).await {
                return assert!(acquired.unwrap().is_held());
            }
        }
        panic!("it starves");
    });
}

#[test]
fn large_request_that_gives_up_blocks_others_for_one_turn() {
    play(Kind::AllPermits, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let _held = other.run(plain(&other, 3).acquire()).await.unwrap();
        client.run(passing(&client, 3).many(3).unwrap().acquire()).await.unwrap_err();
        drop(other.run(plain(&other, 3).acquire_within(TURN + HAND_OVER)).await.unwrap());
    });
}

#[test]
fn lost_permit_is_reported_and_not_passed_on() {
    play(Kind::AllPermits, async |rig| {
        let (client, operator) = (rig.client().await, rig.client().await);
        let semaphore = passing(&client, 1);
        let permit = client.run(semaphore.acquire()).await.unwrap();
        operator.run(plain(&operator, 1).force_release(|_| true)).await.unwrap();
        let _taken = operator.run(plain(&operator, 1).acquire()).await.unwrap();
        client.run(permit.while_held(sleep(MINUTE))).await.unwrap_err();
        assert!(!permit.is_held());
        assert!(matches!(client.run(permit.release()).await, Err(ReleaseError::Lost(_))));
        assert!(client.run(semaphore.try_acquire()).await.unwrap().is_none());
        assert_eq!(losses(&client), 1);
    });
}

#[test]
fn drain_and_shutdown_neither_await_nor_report_idle_permits() {
    play(Kind::AllPermits, async |rig| {
        let observer = rig.client().await;
        for drains in [true, false] {
            let client = rig.client().await;
            let semaphore = plain(&client, 2).passing(500 * MS);
            drop(client.run(semaphore.acquire()).await.unwrap());
            let (session, start) = (client.session(), Instant::now());
            if drains {
                client.run(session.drain(MINUTE)).await.unwrap();
            } else {
                client.run(session.shutdown(MINUTE)).await.unwrap();
            }
            assert!(start.elapsed() < HAND_OVER);
            assert_eq!((used(&observer).await, losses(&client)), (0, 0));
            let error = client.run(semaphore.acquire()).await.unwrap_err();
            assert!(matches!(error, AcquireError::Closed { .. }), "{error}");
        }
    });
}

#[test]
fn drain_ends_the_waits_and_lets_running_requests_finish() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = passing(&client, 1);
        let running = client.run(semaphore.acquire()).await.unwrap();
        let waiters = [(); 5].map(|()| spawn(&client, semaphore.acquire_within(MINUTE)));
        sleep(HAND_OVER).await;
        let session = client.session().clone();
        let drain = spawn(&client, async move { session.drain(SECOND).await });
        for waiter in waiters {
            assert!(matches!(waiter.await.unwrap(), Err(AcquireError::Closed { .. })));
        }
        sleep(HAND_OVER).await;
        assert!(running.is_held() && !drain.is_finished());
        let start = Instant::now();
        drop(running);
        assert!(client.run(semaphore.try_acquire()).await.is_err());
        drain.await.unwrap().unwrap();
        assert!(start.elapsed() < HAND_OVER && losses(&client) == 0);
    });
}
