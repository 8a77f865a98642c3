//! A request without a permit learns the same cause as without `passing`.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_semaphore::{AcquireError, Semaphore};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{GRACE, HOUR, MINUTE, MS, SECOND};
use leasehold_tower::LimitError;
use tokio::time::{Instant, sleep};

use super::{calls, options, passing, plain};
use crate::client::{HAND_OVER, lose_only_replica, play, spawn};

async fn refusal(client: &Client) -> AcquireError {
    client.run(passing(client, 1).acquire()).await.unwrap_err()
}

fn retry_after(error: AcquireError) -> Duration {
    let LimitError::Overloaded { retry_after, .. } = error.into() else { panic!("no overload") };
    retry_after
}

#[test]
fn timeout_names_a_holder_or_the_pause() {
    play(Kind::AllPermits, async |rig| {
        let (client, operator) = (rig.client().await, rig.client().await);
        let held = operator.run(plain(&operator, 1).acquire()).await.unwrap();
        let assert_busy = async || {
            let error = refusal(&client).await;
            let text = error.to_string();
            assert!(text.contains("1 of 1 permits") && text.contains(&held.trace().to_string()));
            assert!((SECOND..=3 * SECOND).contains(&retry_after(error)), "{text}");
        };
        assert_busy().await;
        operator.run(plain(&operator, 1).pause(MINUTE)).await.unwrap();
        for error in join_all((0..20).map(|_| refusal(&client))).await {
            assert!(error.to_string().contains("paused"), "{error}");
            assert!((MINUTE - SECOND..=MINUTE).contains(&retry_after(error)));
        }
        operator.run(plain(&operator, 1).resume()).await.unwrap();
        assert_busy().await;
    });
}

#[test]
fn flood_of_refusals_costs_few_calls() {
    play(Kind::AllPermits, async |rig| {
        let (client, operator) = (rig.client().await, rig.client().await);
        operator.run(plain(&operator, 1).pause(MINUTE)).await.unwrap();
        let (before, mut requests) = (calls(rig), Vec::new());
        for _ in 0..2000 {
            requests.extend((0..5).map(|_| spawn(&client, passing(&client, 1).acquire())));
            sleep(MS).await;
        }
        for request in requests {
            assert!(retry_after(request.await.unwrap().unwrap_err()) > 50 * SECOND);
        }
        assert!(calls(rig) - before < 25, "{}", calls(rig) - before);
        operator.run(plain(&operator, 1).resume()).await.unwrap();
        sleep(MS).await;
        drop(client.run(passing(&client, 1).acquire()).await.unwrap());
    });
}

/// The outage begins at an idle pool, or while its ask is queued.
#[test]
fn outage_is_no_overload() {
    play(Kind::AllPermits, async |rig| {
        let server = rig.simulation().1;
        for (outage, is_queued) in (0..3).flat_map(|it| [(it, false), (it, true)]) {
            let (client, other) = (rig.client().await, rig.client().await);
            let held = other.run(plain(&other, 1).acquire()).await.unwrap();
            if is_queued {
                retry_after(refusal(&client).await);
            }
            match outage {
                0 => server.restart(HOUR),
                1 => rig.silence(&client, HOUR),
                _ => server.answer_scripts(Some("-LOADING later")),
            }
            for _ in 0..30 {
                let (start, error) = (Instant::now(), refusal(&client).await);
                assert!(matches!(error, AcquireError::Backend { .. }), "{outage}: {error}");
                assert!(start.elapsed() <= 450 * MS + HAND_OVER);
            }
            drop(held);
            server.heal();
            server.answer_scripts(None);
            sleep(5 * SECOND).await;
            drop(client.run(passing(&client, 1).acquire_within(5 * SECOND)).await.unwrap());
            sleep(3 * SECOND).await;
        }
    });
}

/// The server has no replica, so the other lock waits for a second without a reply.
#[test]
fn wait_for_replicas_is_no_outage() {
    play(Kind::AllPermits, async |rig| {
        lose_only_replica(rig);
        let client = rig.client().await;
        let _held = client.run(passing(&client, 1).acquire()).await.unwrap();
        retry_after(refusal(&client).await);
        let options = options().wait_replicas(1, SECOND);
        let other = Semaphore::with_options(client.session(), "b", 1, options).unwrap();
        let other = spawn(&client, other.acquire());
        for _ in 0..4 {
            retry_after(refusal(&client).await);
        }
        other.await.unwrap().unwrap_err();
    });
}

#[test]
fn waiter_outlasts_an_outage() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        rig.simulation().1.restart(10 * SECOND);
        let start = Instant::now();
        drop(client.run(passing(&client, 1).acquire_within(MINUTE)).await.unwrap());
        assert!(start.elapsed() < 11 * SECOND + GRACE, "{:?}", start.elapsed());
    });
}

#[test]
fn refusals_of_redis_reach_every_waiter_at_once() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let errors = async |weight| {
            let (semaphore, start) = (passing(&client, 2).many(weight).unwrap(), Instant::now());
            let results = client.run(join_all((0..30).map(|_| semaphore.acquire()))).await;
            assert!(start.elapsed() < 5 * HAND_OVER, "{:?}", start.elapsed());
            results.into_iter().map(Result::unwrap_err)
        };
        assert!(errors(3).await.all(|it| matches!(it, AcquireError::NeverFits { .. })));
        rig.simulation().1.answer_scripts(Some("-NOPERM no"));
        assert!(errors(1).await.all(|it| it.to_string().contains("NOPERM")));
        rig.simulation().1.answer_scripts(None);
        drop(client.run(passing(&client, 2).acquire()).await.unwrap());
    });
}
