//! `PermitLayer::optional`: requests that need no permit.

use std::convert::Infallible;

use futures_util::FutureExt;
use http::Response;
use leasehold_tower::{ConfigError, Event, Permits};

use super::*;

type Weight = http::Request<u32>;
type Chosen = Result<Option<leasehold_tower::Request<Permits>>, ConfigError>;

/// A request is its weight, and zero needs no permit.
fn by_weight(client: &Client) -> impl Fn(&Weight) -> Chosen + Clone + use<> {
    let options = LockOptions::default().max_wait(200 * MS);
    let limit = Semaphore::with_options(client.session(), "a", 1, options).unwrap();
    move |weight| if *weight.body() == 0 { Ok(None) } else { limit.many(*weight.body()).map(Some) }
}

async fn respond(_: Weight) -> Result<Response<String>, Infallible> {
    Ok(Response::new("done".into()))
}

#[test]
fn exempt_request_neither_waits_nor_calls_redis() {
    play(Kind::AllPermits, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let layer = PermitLayer::optional(by_weight(&client)).fail_open_after(2 * SECOND);
        let plain = layer.layer(service_fn(respond));
        let http = layer.passing(100 * MS).for_http().hold_until_body_ends();
        let http = http.layer(service_fn(respond));
        let assert_is_exempt = || {
            assert!(plain.clone().oneshot(Weight::new(0)).now_or_never().unwrap().is_ok());
            assert_eq!(
                http.clone().oneshot(Weight::new(0)).now_or_never().unwrap().unwrap().status(),
                200
            );
        };
        let held = Semaphore::new(other.session(), "a", 1).unwrap();
        let held = other.run(held.acquire()).await.unwrap();
        let calls = rig.simulation().1.calls();
        assert_is_exempt();
        sleep(HAND_OVER).await;
        assert_eq!(rig.simulation().1.calls(), calls);

        let refused = client.run(plain.clone().oneshot(Weight::new(1))).await.map(drop);
        assert!(matches!(limit_error(refused), LimitError::Overloaded { .. }));
        assert_eq!(client.run(http.clone().oneshot(Weight::new(1))).await.unwrap().status(), 503);
        other.run(held.release()).await.unwrap();
        assert_eq!(client.run(http.clone().oneshot(Weight::new(1))).await.unwrap().status(), 200);
        sleep(SECOND).await;

        rig.stop();
        sleep(10 * SECOND).await;
        assert_is_exempt();
        sleep(SECOND).await;
        assert_eq!(client.reported(|event| matches!(event, Event::Bypassed { .. })), 0);
        rig.start_again();
    });
}

/// The impls for `optional` must not make this ambiguous.
#[test]
fn code_that_is_generic_over_the_function_compiles() {
    async fn status<F>(layer: PermitLayer<F>) -> u16
    where
        F: Fn(&Weight) -> Result<leasehold_tower::Request<Permits>, ConfigError> + Clone,
    {
        layer.layer(service_fn(respond)).oneshot(Weight::new(1)).await.unwrap();
        layer
            .for_http()
            .layer(service_fn(respond))
            .oneshot(Weight::new(1))
            .await
            .unwrap()
            .status()
            .as_u16()
    }

    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let limit = Semaphore::new(client.session(), "a", 1).unwrap();
        let layer = PermitLayer::new(move |weight: &Weight| limit.many(*weight.body()));
        assert_eq!(client.run(Box::pin(status(layer))).await, 200);
    });
}

/// The order that the guide shows. One tenant sends 200 requests a second, and another 10.
#[test]
fn tenant_layer_outside_the_global_one_spares_a_quiet_tenant() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let (session, options) =
            (client.session().clone(), LockOptions::default().max_wait(200 * MS));
        let all = Semaphore::with_options(&session, "all", 8, options.clone()).unwrap();
        let global = PermitLayer::new(move |_: &&str| all.many(1));
        let tenant = PermitLayer::new(move |name: &&str| {
            Semaphore::with_options(&session, *name, 2, options.clone())?.many(1)
        });
        let work = service_fn(|_| sleep(50 * MS).map(Ok::<_, BoxError>));
        let service = tenant.layer(global.layer(work));
        let mut quiet = Vec::new();
        for number in 0..1000 {
            drop(spawn(&client, service.clone().oneshot("busy")));
            if number % 20 == 0 {
                quiet.push(spawn(&client, service.clone().oneshot("quiet")));
            }
            sleep(5 * MS).await;
        }
        for request in quiet {
            request.await.unwrap().unwrap();
        }
        sleep(SECOND).await;
    });
}
