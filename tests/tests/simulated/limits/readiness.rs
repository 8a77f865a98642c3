//! `reserve_nothing`: a request that waits for its permit takes no room in the inner service.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tower::{PermitLayer, Semaphore};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore as Slots};
use tokio::time::{Instant, sleep};
use tower::util::BoxCloneService;
use tower::{BoxError, Layer, Service, ServiceExt};

use crate::client::{HAND_OVER, assert_after, play, spawn};

/// A tenant, and how long its request takes.
type Request = (&'static str, Duration);

/// A service with room for a few requests. Like tower's `ConcurrencyLimit`, it reserves a slot in `poll_ready`.
struct Room {
    slots: Arc<Slots>,
    reserving: Option<BoxFuture<'static, Result<OwnedSemaphorePermit, AcquireError>>>,
    reserved: Option<OwnedSemaphorePermit>,
}

impl Room {
    fn new(slots: &Arc<Slots>) -> Self {
        Self { slots: slots.clone(), reserving: None, reserved: None }
    }
}

impl Clone for Room {
    fn clone(&self) -> Self {
        Self::new(&self.slots)
    }
}

impl Service<Request> for Room {
    type Response = ();
    type Error = AcquireError;
    type Future = BoxFuture<'static, Result<(), AcquireError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), AcquireError>> {
        if self.reserved.is_none() {
            let reserve = || self.slots.clone().acquire_owned().boxed();
            let reserved = ready!(self.reserving.get_or_insert_with(reserve).poll_unpin(context));
            self.reserving = None;
            self.reserved = Some(reserved?);
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, (_, work): Request) -> Self::Future {
        let slot = self.reserved.take().expect("poll_ready comes first");
        sleep(work).map(|()| drop(slot)).map(Ok).boxed()
    }
}

/// Each tenant has one permit.
fn service(
    client: &Client,
    slots: &Arc<Slots>,
    reserve_nothing: bool,
) -> BoxCloneService<Request, (), BoxError> {
    let session = client.session().clone();
    let layer = PermitLayer::new(move |it: &Request| Semaphore::new(&session, it.0, 1)?.many(1));
    let layer = if reserve_nothing { layer.reserve_nothing() } else { layer };
    layer.layer(Room::new(slots)).boxed_clone()
}

#[test]
fn waiters_of_one_tenant_delay_no_other() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        for (reserve_nothing, delay) in [(true, Duration::ZERO), (false, 700 * MS)] {
            let service = service(&client, &Arc::new(Slots::new(4)), reserve_nothing);
            let busy = [(); 4].map(|()| spawn(&client, service.clone().oneshot(("busy", SECOND))));
            sleep(300 * MS).await;
            let start = Instant::now();
            client.run(service.oneshot(("quiet", Duration::ZERO))).await.unwrap();
            assert_after(start, Instant::now(), delay);
            for request in busy {
                request.await.unwrap().unwrap();
            }
        }
    });
}

#[test]
fn inner_service_keeps_its_own_limit() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let (service, start) = (service(&client, &Arc::new(Slots::new(1)), true), Instant::now());
        for request in ["a", "b"].map(|it| spawn(&client, service.clone().oneshot((it, SECOND)))) {
            request.await.unwrap().unwrap();
        }
        assert_after(start, Instant::now(), 2 * SECOND);
    });
}

#[test]
fn failed_readiness_gives_the_permit_back() {
    play(Kind::AllPermits, async |rig| {
        let (client, slots) = (rig.client().await, Arc::new(Slots::new(1)));
        slots.close();
        let served = client.run(service(&client, &slots, true).oneshot(("a", SECOND))).await;
        assert!(served.unwrap_err().is::<AcquireError>());
        sleep(HAND_OVER).await;
        assert_eq!(client.session().statistics().tracked, 0);
    });
}
