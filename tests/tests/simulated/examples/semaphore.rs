//! The semaphore and its layer, with requests of different weights.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::Request;
use leasehold::{AcquireError, LockOptions, Semaphore, Session};
use leasehold_tests::units::{GRACE, MS, SECOND};
use leasehold_tower::PermitLayer;
use tokio::time::sleep;
use tower::{BoxError, Layer, ServiceExt, service_fn};

use super::{CROWD, FINISHED, MOST_RUNNING, assert_published, at_once, with_fleet, work};

async fn convert(session: &Session, video: &str) -> Result<(), Box<dyn std::error::Error>> {
    let options = LockOptions::default().label("converter").wait_forever().max_waiters(100);
    let conversions = Semaphore::with_options(session, "conversions", 8, options)?;

    match conversions.many(3)?.acquire().await {
        Ok(permits) => permits.while_held(run_converter(video)).await?,
        Err(AcquireError::Saturated { retry_after, .. }) => {
            println!("100 videos are waiting, try again in {retry_after:?}");
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

async fn run_converter(video: &str) {
    work(if video == "long" { 15 * SECOND } else { 200 * MS }).await;
}

/// Returns whether the layer lets this request through.
fn get(session: Session, path: &str) -> BoxFuture<'static, bool> {
    let layer = PermitLayer::new(move |request: &Request<String>| {
        // A large request needs a longer wait than the small ones, or it times out under overload.
        let (weight, wait) = if request.uri().path() == "/export" { (5, 1000) } else { (1, 200) };
        let options = LockOptions::default().max_wait(Duration::from_millis(wait));
        Semaphore::with_options(&session, "reports", 20, options)?.many(weight)
    });
    let handler = service_fn(|_| work(100 * MS).map(Ok::<(), BoxError>));
    let request = Request::get(path).body(String::new()).unwrap();
    layer.layer(handler).oneshot(request).map(|it| it.is_ok()).boxed()
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("semaphore.rs");
    assert_published("leasehold-semaphore/src/semaphore.rs", "fn convert", source);
    assert_published("leasehold-tower/src/layer.rs", "/export", source);
}

#[test]
fn all_videos_are_converted_two_at_a_time() {
    with_fleet(async |fleet| {
        let run = async |callers, video| {
            at_once(callers, async |it| convert(fleet.session(it), video).await.unwrap()).await;
            assert_eq!((FINISHED.take(), MOST_RUNNING.take()), (callers, 2));
        };
        run(CROWD, "short").await;
        tokio::join!(run(6, "long"), fleet.outage_after(SECOND));
    });
}

#[test]
fn overloaded_layer_serves_exports_before_and_after_outages() {
    with_fleet(async |fleet| {
        let page = |it| get(fleet.session(it).clone(), "/");
        let export = |it| get(fleet.session(it).clone(), "/export");
        for _ in 0..2 {
            let (pages, exports) = tokio::join!(
                fleet.arrivals(1000, 3 * MS, &page),
                fleet.arrivals(10, 300 * MS, &export)
            );
            assert!((400..800).contains(&pages) && exports == 10, "{pages}, {exports}");
            assert_eq!(MOST_RUNNING.take(), 20);
            fleet.outage_after(SECOND).await;
            sleep(2 * SECOND + GRACE).await;
        }
    });
}

/// Returns whether the caller got its permits.
fn hold(
    limit: &Semaphore,
    weight: u32,
    wait: Duration,
    time: Duration,
) -> BoxFuture<'static, bool> {
    let acquiring = limit.many(weight).unwrap().acquire_within(wait);
    Box::pin(async move {
        let Ok(_permits) = acquiring.await else { return false };
        sleep(time).await;
        true
    })
}

/// Numbers below 99, in a mixed order.
fn scatter(caller: usize) -> u32 {
    u32::try_from(caller * 37 % 99).unwrap()
}

#[test]
fn longer_wait_serves_large_requests_under_overload() {
    for (wait, expected) in [(5 * SECOND, 0..=1), (7 * SECOND, 3..=3)] {
        with_fleet(async move |fleet| {
            let limit = |it| Semaphore::new(fleet.session(it), "limit", 10).unwrap();
            let small = |it| hold(&limit(it), 1, 5 * SECOND, (250 + 5 * scatter(it)) * MS);
            let (_, served) = tokio::join!(fleet.arrivals(850, 33 * MS, &small), async {
                sleep(15 * SECOND).await;
                fleet.arrivals(3, 2 * SECOND, &|it| hold(&limit(it), 8, wait, 100 * MS)).await
            });
            assert!(expected.contains(&served), "{served} with {wait:?}");
        });
    }
}

/// Both loads ask for 50 permits on average, so the limit has room for 200 requests a second.
#[test]
fn few_weights_use_an_overloaded_limit() {
    with_fleet(async |fleet| {
        fleet.servers[0].set_cost(MS / 2);
        let serve = async |name: &str, round: fn(u32) -> u32| {
            let limit = |it| Semaphore::new(fleet.session(it), name, 500).unwrap();
            let call = |it| hold(&limit(it), round(scatter(it)), 500 * MS, 50 * MS);
            fleet.arrivals(1500, MS, &call).await
        };
        let rounded = serve("rounded", |it| it / 33 * 33 + 17).await;
        let exact = serve("exact", |it| it + 1).await;
        assert!(rounded >= 300 && rounded > exact, "{rounded}, {exact}");
    });
}
