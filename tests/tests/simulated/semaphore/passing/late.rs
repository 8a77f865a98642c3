//! Requests that are polled late, because their task or thread does something else meanwhile.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use leasehold_semaphore::AcquireError;
use leasehold_simulation::drop_after;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{TURN, passing, plain};
use crate::client::{HAND_OVER, play};

/// The holder computes between its acquires, so the waiter doesn't run before the next one.
#[test]
fn waiter_is_overtaken_only_once() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = passing(&client, 1);
        let mut held = client.run(semaphore.acquire()).await.unwrap();
        let mut waiter = semaphore.acquire_within(MINUTE).boxed();
        let mut overtaken = 0;
        while client.run(drop_after(1, &mut waiter)).await.is_none() {
            drop(held);
            sleep(5 * MS).await;
            let Some(again) = client.run(drop_after(1, semaphore.acquire())).await else { break };
            held = again.unwrap();
            overtaken += 1;
        }
        assert_eq!(overtaken, 1);
        assert!(client.run(drop_after(1, &mut waiter)).await.unwrap().unwrap().is_held());
    });
}

/// The poll comes before, near or after the end of the wait of 200 ms.
#[test]
fn free_semaphore_serves_a_request_however_late_it_is_polled() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        drop(client.run(plain(&client, 10).acquire()).await.unwrap());
        rig.simulation().0.set_round_trip(20 * MS);
        for late in (100..260).step_by(5).chain([1000, 10_000]) {
            let mut request = passing(&client, 10).acquire().boxed();
            assert!(client.run(drop_after(1, &mut request)).await.is_none());
            sleep(late * MS).await;
            let acquired = client.run(request).await;
            assert!(acquired.as_ref().is_ok_and(|it| it.is_held()), "{late} ms: {acquired:?}");
            drop(acquired);
            sleep(SECOND).await;
        }
    });
}

/// A stream is not polled while its consumer works. Every third item needs no permit.
#[test]
fn buffered_stream_is_not_refused() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = passing(&client, 100);
        for (wait, work, round_trip) in [(200, 300, 1), (50, 60, 1), (50, 60, 20), (50, 40, 20)] {
            rig.simulation().0.set_round_trip(round_trip * MS);
            let fetch = async |number: u32| {
                if !number.is_multiple_of(3) {
                    let _permit = semaphore.acquire_within(wait * MS).await.unwrap();
                    sleep(10 * MS).await;
                }
            };
            let consumed =
                stream::iter(0..30).map(fetch).buffer_unordered(4).then(|()| sleep(work * MS));
            assert_eq!(client.run(consumed.count()).await, 30);
            sleep(SECOND).await;
        }
    });
}

#[test]
fn request_that_has_yielded_for_its_whole_wait_is_served() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let mut request = passing(&client, 1).acquire().boxed();
        client.run(poll_without_budget(&mut request)).await;
        sleep(SECOND).await;
        assert!(client.run(request).await.unwrap().is_held());
    });
}

#[test]
fn requests_that_have_yielded_do_not_try_a_busy_semaphore() {
    play(Kind::AllPermits, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let _held = other.run(plain(&other, 1).acquire()).await.unwrap();
        let semaphore = passing(&client, 1);
        client.run(semaphore.acquire()).await.unwrap_err();
        let mut requests = Vec::from_iter((0..100).map(|_| semaphore.acquire().boxed()));
        for request in &mut requests {
            client.run(poll_without_budget(request)).await;
        }
        sleep(250 * MS).await;
        let server = rig.simulation().1;
        let before = server.calls();
        for refused in client.run(join_all(requests)).await {
            assert!(matches!(refused, Err(AcquireError::TimedOut { .. })), "{refused:?}");
        }
        let calls = server.calls() - before;
        assert!(calls <= 1, "{calls} calls, not just the inspection that names a holder");
    });
}

/// Makes a request yield to its runtime before it has asked for a permit.
async fn poll_without_budget(request: impl Future) {
    while tokio::task::coop::has_budget_remaining() {
        tokio::task::coop::consume_budget().await;
    }
    assert!(request.now_or_never().is_none());
}

#[test]
fn late_request_times_out_at_a_busy_semaphore() {
    play(Kind::AllPermits, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let mut request = passing(&client, 1).acquire().boxed();
        assert!(client.run(drop_after(1, &mut request)).await.is_none());
        sleep(HAND_OVER).await;
        let _held = other.run(plain(&other, 1).acquire()).await.unwrap();
        sleep(SECOND).await;
        let start = Instant::now();
        let error = client.run(request).await.unwrap_err();
        assert!(
            matches!(error, AcquireError::TimedOut { option: Some("max_wait"), .. }),
            "{error}"
        );
        assert!(start.elapsed() <= HAND_OVER);
    });
}

/// The plain request has a place in Redis, so it tries to leave the queue.
#[test]
fn late_try_at_a_silent_server_ends_as_soon_as_a_plain_request() {
    play(Kind::AllPermits, async |rig| {
        let mut took = Vec::new();
        for turn in [Duration::ZERO, TURN] {
            let client = rig.client().await;
            let semaphore = plain(&client, 1).passing(turn);
            let held = client.run(semaphore.acquire()).await.unwrap();
            let mut request = semaphore.acquire().boxed();
            for _ in 0..3 {
                assert!(client.run(drop_after(1, &mut request)).await.is_none());
                sleep(HAND_OVER).await;
            }
            rig.silence(&client, 5 * SECOND);
            drop(held);
            sleep(300 * MS).await;
            let start = Instant::now();
            client.run(request).await.unwrap_err();
            took.push(start.elapsed());
            sleep(MINUTE).await;
        }
        assert!(took[1] > Duration::ZERO && took[1] <= took[0], "{took:?}");
    });
}

#[test]
fn late_request_with_time_left_needs_one_round_trip() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        drop(client.run(plain(&client, 10).acquire()).await.unwrap());
        drop(client.run(passing(&client, 10).acquire()).await.unwrap());
        sleep(SECOND).await;
        rig.simulation().0.set_round_trip(300 * MS);
        for wait in [MINUTE, 2500 * MS] {
            let mut request = passing(&client, 10).acquire_within(wait).boxed();
            assert!(client.run(drop_after(1, &mut request)).await.is_none());
            sleep(2 * SECOND).await;
            let start = Instant::now();
            drop(client.run(request).await.unwrap());
            assert!(start.elapsed() <= 300 * MS + HAND_OVER, "{:?}", start.elapsed());
            sleep(2 * SECOND).await;
        }
    });
}

/// The try and its confirmation each take a round trip. Together they exceed the 250 ms that a request may end late.
#[test]
fn late_try_shares_its_time_with_the_confirmation() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client_with(|builder| builder.quarantine(1, MINUTE)).await;
        let semaphore = passing(&client, 1);
        let held = client.run(semaphore.acquire_within(10 * MINUTE)).await.unwrap();
        let mut request = semaphore.acquire_within(200 * MS).boxed();
        for _ in 0..3 {
            assert!(client.run(drop_after(1, &mut request)).await.is_none());
            sleep(HAND_OVER).await;
        }
        drop(held);
        sleep(5 * SECOND).await;
        rig.simulation().0.set_round_trip(200 * MS);
        let start = Instant::now();
        client.run(request).await.unwrap_err();
        assert!((200 * MS..255 * MS).contains(&start.elapsed()), "{:?}", start.elapsed());
        sleep(MINUTE).await;
        rig.lose_data().await;
    });
}
