//! A grace always ends, and healthy callers meet none.

use leasehold_mutex::{Session, SessionBuilder};
use leasehold_semaphore::Semaphore;
use leasehold_tower::PermitLayer;
use tower::{Layer, ServiceExt, service_fn};

use super::*;

async fn time_to_lock(lock: &Lock) -> Duration {
    let start = Instant::now();
    lock.acquire_within(MINUTE).await.unwrap().release().await;
    start.elapsed()
}

#[test]
fn new_connection_to_the_same_master_has_no_grace() {
    with_and_without_info(&[Kind::Mutex], async |rig| {
        let (lock, server) = (rig.lock().await, rig.simulation().1);
        for flushes in [false, true] {
            if flushes {
                server.clear();
            }
            rig.cut(lock.client());
            assert!(time_to_lock(&lock).await < 50 * MS, "{flushes}");
            assert!(time_to_lock(&rig.lock().await).await < 50 * MS, "{flushes}");
        }
        assert_eq!(graces(lock.client()), 0);
    });
}

#[test]
fn session_that_accepts_data_loss_neither_waits_nor_stores_a_marker() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client_with(SessionBuilder::accept_data_loss).await;
        let server = crash(rig, Duration::ZERO);
        assert!(time_to_lock(&client.lock()).await < 50 * MS);
        assert_eq!(server.snapshot_with_marker(), server.snapshot());
    });
}

#[test]
fn only_the_first_session_waits_at_a_young_server() {
    simulated(&[Kind::Mutex], async |rig| {
        crash(rig, Duration::ZERO);
        for expected in [400 * MS, Duration::ZERO] {
            let start = Instant::now();
            let client = rig.client().await;
            assert!(start.elapsed().abs_diff(expected) < 20 * MS, "{:?}", start.elapsed());
            assert_eq!(graces(&client), 0);
        }
    });
}

#[test]
fn endless_restarts_hold_calls_back_for_at_most_ten_seconds() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        let restarts = async {
            loop {
                crash(rig, Duration::ZERO);
                sleep(2 * SECOND).await;
            }
        };
        let locks = async {
            for _ in 0..6 {
                let waited = time_to_lock(&lock).await;
                assert!((9 * SECOND..=10 * SECOND).contains(&waited), "{waited:?}");
                while lock.acquire_within(10 * MS).await.is_ok() {
                    sleep(10 * MS).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = restarts => {}
            () = locks => {}
        }
        assert!(time_to_lock(&lock).await <= GRACE);
    });
}

#[test]
fn planned_failover_has_no_grace_unless_it_loses_writes() {
    play(async |network| {
        let group = Replicated::start(network, 1, 2, 3);
        let (session, _) = open(group.session(0)).await;
        for lags in [false, true, false] {
            if lags {
                group.lag(&group.replicas()[0], HOUR);
            }
            let guard = Mutex::new(&session, "held").unwrap().acquire().await.unwrap();
            group.switch_over();
            let start = Instant::now();
            lock(&session).acquire().await.unwrap().release().await.unwrap();
            assert_eq!(start.elapsed() >= GRACE, lags, "{:?}", start.elapsed());
            assert!(lags || start.elapsed() < 300 * MS, "{:?}", start.elapsed());
            guard.release().await.unwrap();
        }
    });
}

/// The former master has yet to notice the restart, so it still shows its link as up.
#[test]
fn planned_failover_has_a_grace_if_the_new_master_restarts() {
    play(async |network| {
        let group = Replicated::start(network, 1, 2, 3);
        let (session, _) = open(group.session(0)).await;
        let guard = Mutex::new(&session, "held").unwrap().acquire().await.unwrap();
        group.switch_over();
        group.primary().restart(Duration::ZERO);
        let start = Instant::now();
        lock(&session).acquire().await.unwrap().release().await.unwrap();
        assert!(start.elapsed() >= GRACE, "{:?}", start.elapsed());
        guard.release().await.unwrap();
    });
}

#[test]
fn limit_that_fails_open_serves_the_requests_that_a_grace_would_refuse() {
    play(async |network| {
        let group = Replicated::start(network, 1, 1, 0);
        let (session, events) = open(group.session(0)).await;
        let request = async |session: &Session, wait| {
            let options = LockOptions::default().max_wait(wait);
            let limit = Semaphore::with_options(session, "limit", 1, options).unwrap();
            let layer = PermitLayer::new(move |(): &()| limit.many(1)).fail_open_after(2 * SECOND);
            let service = layer.layer(service_fn(async |()| Ok::<_, std::convert::Infallible>(())));
            let start = Instant::now();
            service.oneshot(()).await.unwrap();
            start.elapsed()
        };
        let bypasses = || events.count(|it| matches!(it, Event::Bypassed { .. }));
        group.primary().restart(Duration::ZERO);
        assert!(request(&session, 5 * SECOND).await >= GRACE && bypasses() == 0);
        group.primary().restart(Duration::ZERO);
        assert!(request(&session, 200 * MS).await < 500 * MS && bypasses() == 1);
        assert_eq!(request(&session, 200 * MS).await, Duration::ZERO);
    });
}
