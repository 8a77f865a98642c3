//! Only equal requests share permits.

use std::convert::Infallible;
use std::time::Duration;

use leasehold_semaphore::{LockOptions, Owner, Permits, Request, Semaphore};
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use leasehold_tower::PermitLayer;
use tokio::time::{Instant, sleep};
use tower::{Layer, ServiceExt, service_fn};

use super::{TURN, options, passing, used};
use crate::client::play;

/// A request, and the turn of its layer.
type Way = (Request<Permits>, Duration);

fn way(client: &Client, options: LockOptions) -> Way {
    (Semaphore::with_options(client.session(), "a", 9, options).unwrap().many(1).unwrap(), TURN)
}

/// Sends a request through a new layer, and returns whether it was served without a round trip.
async fn is_served_at_once(client: &Client, (request, turn): Way) -> bool {
    let layer = PermitLayer::new(move |(): &()| Ok(request.clone())).passing(turn);
    let start = Instant::now();
    let service = layer.layer(service_fn(async |()| Ok::<_, Infallible>(Instant::now())));
    client.run(service.oneshot(())).await.unwrap() == start
}

/// Whether the second request gets the permit of the first.
async fn shares(rig: &Rig, client: &Client, first: Way, second: Way) -> bool {
    rig.simulation().0.set_round_trip(2 * MS);
    assert!(!is_served_at_once(client, first).await);
    let is_shared = is_served_at_once(client, second).await;
    sleep(5 * SECOND).await;
    is_shared
}

#[test]
fn labels_and_waits_may_differ() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let base = options();
        let others = [base.clone().label("b"), base.clone().max_wait(MINUTE), base.wait_forever()];
        for other in others.into_iter().chain([options()]) {
            assert!(shares(rig, &client, way(&client, options()), way(&client, other)).await);
        }
    });
}

#[test]
fn other_differences_keep_requests_apart() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = |name, limit| {
            Semaphore::with_options(client.session(), name, limit, options()).unwrap()
        };
        let others = [
            way(&client, options().lease(4 * SECOND)),
            way(&client, options().class("other")),
            way(&client, options().hold_at_most(MINUTE)),
            way(&client, options().hold_forever()),
            (semaphore("b", 9).many(1).unwrap(), TURN),
            (semaphore("a", 8).many(1).unwrap(), TURN),
            (semaphore("a", 9).many(2).unwrap(), TURN),
            (semaphore("a", 9).many(1).unwrap(), 2 * TURN),
        ];
        for (number, other) in others.into_iter().enumerate() {
            assert!(
                !shares(rig, &client, way(&client, options()), other.clone()).await,
                "{number}"
            );
            assert!(shares(rig, &client, other.clone(), other).await, "{number}");
        }
    });
}

/// The server has no replica.
#[test]
fn request_for_replicas_gets_no_unconfirmed_permit() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        drop(client.run(passing(&client, 9).acquire()).await.unwrap());
        let options = options().wait_replicas(1, 20 * MS);
        let confirmed = Semaphore::with_options(client.session(), "a", 9, options).unwrap();
        let error = client.run(confirmed.passing(TURN).acquire_within(10 * MS)).await.unwrap_err();
        assert!(error.to_string().contains("replicas"), "{error}");
    });
}

#[test]
fn some_options_take_the_plain_path() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let (request, _) = way(&client, options());
        let ways = [
            way(&client, options().max_wait(Duration::ZERO)),
            way(&client, options().max_waiters(50)),
            way(&client, options().hold_at_least(MS)),
            way(&client, options().fixed(3 * SECOND)),
            (request.by(&Owner::new()), TURN),
            (request.with_position().0, TURN),
            (request, Duration::ZERO),
        ];
        for (number, own) in ways.into_iter().enumerate() {
            assert!(!shares(rig, &client, own.clone(), own.clone()).await, "{number}");
            assert!(!shares(rig, &client, way(&client, options()), own).await, "{number}");
        }
    });
}

#[test]
fn sessions_and_prefixes_share_nothing() {
    play(Kind::AllPermits, async |rig| {
        let (first, second) = (rig.client().await, rig.client().await);
        let prefixed = rig.client_with(|builder| builder.prefix("other:")).await;
        drop(first.run(passing(&first, 1).acquire()).await.unwrap());
        assert!(second.run(passing(&second, 1).try_acquire()).await.unwrap().is_none());
        let own = prefixed.run(passing(&prefixed, 1).acquire()).await.unwrap();
        let passed = first.run(passing(&first, 1).try_acquire()).await.unwrap().unwrap();
        assert!(own.is_held() && passed.is_held());
    });
}

#[test]
fn rate_limit_stays_in_force() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let options = LockOptions::default().hold_at_least(SECOND);
        let calls = Semaphore::with_options(client.session(), "a", 2, options).unwrap();
        let (calls, start) = (calls.passing(TURN), Instant::now());
        for _ in 0..7 {
            drop(client.run(calls.acquire()).await.unwrap());
        }
        assert!(start.elapsed() >= 3 * SECOND, "{:?}", start.elapsed());
        sleep(2 * SECOND).await;
        assert_eq!(used(&client).await, 0);
    });
}
