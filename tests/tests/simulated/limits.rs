//! The tower layer: requests hold permits while they are served.

mod backlog;
mod optional;
mod outage;
mod readiness;
mod responses;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tower::{AcquireError, LimitError, LockOptions, PermitLayer, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tower::util::BoxCloneService;
use tower::{BoxError, Layer, Service, ServiceExt, service_fn};

use crate::client::{HAND_OVER, play, spawn};

/// A request of this tenant, and how many permits it needs.
struct Request(&'static str, u32);

/// How many permits the requests of all clients use, and the most so far.
#[derive(Debug, Clone, Default)]
struct Load(Arc<[AtomicUsize; 2]>);

impl Load {
    /// A service of a client that takes 100 ms for each request. Each tenant has three permits.
    fn service(
        &self,
        client: &Client,
        options: LockOptions,
    ) -> BoxCloneService<Request, (), BoxError> {
        let (load, session) = (self.clone(), client.session().clone());
        let layer = PermitLayer::new(move |Request(tenant, weight): &Request| {
            Semaphore::with_options(&session, *tenant, 3, options.clone())?.many(*weight)
        });
        let serve = move |Request(_, weight): Request| {
            let load = load.clone();
            async move {
                let [now, most] = &*load.0;
                let weight = usize::try_from(weight).unwrap();
                most.fetch_max(
                    now.fetch_add(weight, Ordering::Relaxed) + weight,
                    Ordering::Relaxed,
                );
                sleep(100 * MS).await;
                now.fetch_sub(weight, Ordering::Relaxed);
                Ok::<_, BoxError>(())
            }
        };
        layer.layer(service_fn(serve)).boxed_clone()
    }

    fn most(&self) -> usize {
        self.0[1].load(Ordering::Relaxed)
    }
}

fn limit_error(served: Result<(), BoxError>) -> LimitError {
    *served.unwrap_err().downcast().expect("a limit error")
}

#[test]
fn requests_of_all_processes_keep_the_limit() {
    play(Kind::AllPermits, async |rig| {
        let (load, start, mut requests) = (Load::default(), Instant::now(), JoinSet::new());
        for _ in 0..3 {
            let client = rig.client().await;
            let service = load.service(&client, LockOptions::default());
            for weight in [1, 2, 1, 3, 1] {
                let (client, service) = (client.clone(), service.clone());
                requests
                    .spawn(async move { client.run(service.oneshot(Request("a", weight))).await });
            }
        }
        assert!(requests.join_all().await.iter().all(Result::is_ok));
        assert_eq!(load.most(), 3);
        assert!(start.elapsed() >= 800 * MS, "24 permits, three at a time");
    });
}

#[test]
fn each_tenant_has_its_own_limit() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let options = LockOptions::default().max_wait(10 * MS);
        let service = Load::default().service(&client, options);
        let busy = spawn(&client, service.clone().oneshot(Request("a", 3)));
        sleep(20 * MS).await;
        let refused = client.run(service.clone().oneshot(Request("a", 1))).await;
        assert!(matches!(limit_error(refused), LimitError::Overloaded { .. }));
        client.run(service.oneshot(Request("b", 1))).await.unwrap();
        busy.await.unwrap().unwrap();
    });
}

/// The time is at most a lease, after which the permits of a dead process are free.
#[test]
fn overload_is_reported_with_a_time() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let lease = 5 * SECOND;
        let options = LockOptions::default().lease(lease);
        for options in [options.clone().max_waiters(0), options.max_wait(10 * MS)] {
            let service = Load::default().service(&client, options);
            let busy = spawn(&client, service.clone().oneshot(Request("a", 3)));
            sleep(20 * MS).await;
            let LimitError::Overloaded { name, retry_after } =
                limit_error(client.run(service.oneshot(Request("a", 1))).await)
            else {
                panic!("not overloaded")
            };
            assert_eq!(name.as_bytes(), b"a");
            assert!(retry_after > SECOND && retry_after <= lease, "{retry_after:?}");
            busy.await.unwrap().unwrap();
        }
    });
}

#[test]
fn invalid_request_fails_alone() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let service = Load::default().service(&client, LockOptions::default());
        for (tenant, weight) in [("", 1), ("a", 0), ("a", 4)] {
            let request = service.clone().oneshot(Request(tenant, weight));
            let error = limit_error(client.run(request).await);
            let expected = matches!(
                error,
                LimitError::Failed(AcquireError::Config(_) | AcquireError::NeverFits { .. })
            );
            assert!(expected, "{tenant:?}, {weight}: {error}");
        }
        client.run(service.oneshot(Request("a", 1))).await.unwrap();
    });
}

/// An idle connection polls its service, and never calls it.
#[test]
fn idle_service_holds_no_permit() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let mut service = Load::default().service(&client, LockOptions::default());
        client.run(service.ready()).await.unwrap();
        drop(service.call(Request("a", 1))); // not polled
        assert_eq!(rig.simulation().1.snapshot().len(), 0);
    });
}

#[test]
fn dropped_request_gives_its_permit_back() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let service = Load::default().service(&client, LockOptions::default());
        for delay in [Duration::ZERO, MS, 2 * MS, 50 * MS] {
            let dropped = spawn(&client, service.clone().oneshot(Request("a", 3)));
            sleep(delay).await;
            dropped.abort();
            let start = Instant::now();
            client.run(service.clone().oneshot(Request("a", 3))).await.unwrap();
            assert!(start.elapsed() < 100 * MS + HAND_OVER, "{:?}", start.elapsed());
        }
    });
}
