//! A healthy service raises no alert, and a short outage no critical one.

use leasehold::LockOptions;
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::stage::play;

#[test]
#[ignore = "needs Prometheus"]
fn idle_service_and_standby_leaders_raise_nothing() {
    play(async |stage| {
        for _ in 0..3 {
            stage.start().await.lead();
        }
        let idle = stage.start().await;
        idle.work(MS, &[idle.queue("webhooks")]);
        stage.record(20 * MINUTE).await;
        stage.test.expect_data("sum(leasehold_waiting) == 2");
        stage.expect_never(".+");
    });
}

/// Each old process is still called and scraped for a minute after its drain.
#[test]
#[ignore = "needs Prometheus"]
fn rolling_deployment_raises_nothing() {
    play(async |stage| {
        let mut old = stage.start().await;
        for _ in 0..8 {
            let new = stage.start().await;
            new.serve();
            new.lead();
            stage.record(MINUTE).await;
            old.drain();
            stage.record(MINUTE).await;
            stage.kill(&old);
            old = new;
        }
        stage.test.expect_data(r#"leasehold_acquires_total{outcome="closed"}"#);
        stage.record(6 * MINUTE).await;
        stage.expect_never(".+");
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn periodic_job_raises_nothing() {
    for (replicas, period, class) in
        [(2, MINUTE, "default"), (50, MINUTE, "default"), (2, 4 * SECOND, "periodic_job")]
    {
        play(async move |stage| {
            for _ in 0..replicas {
                stage.start().await.run_job(period, class);
            }
            stage.record(15 * MINUTE).await;
            let waits = "sum by (le) (rate(leasehold_wait_seconds_bucket[5m]))";
            stage.test.expect_data(&format!("histogram_quantile(0.95, {waits}) > 2.5"));
            stage.expect_never(".+");
        });
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn outage_of_a_minute_is_not_critical() {
    for seconds in [20, 40, 60] {
        play(async move |stage| {
            stage.start().await.serve();
            let server = stage.server.clone();
            // No lock is held at that moment.
            drop(tokio::spawn(async move {
                sleep(67 * SECOND).await;
                server.restart(seconds * SECOND);
            }));
            stage.record(12 * MINUTE).await;
            stage.test.expect_data(r#"leasehold_acquires_total{outcome="redis_error"}"#);
            stage.expect_never("critical");
            stage.expect_firing(&[]);
        });
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn restart_that_loses_no_lock_only_warns() {
    play(async |stage| {
        stage.start().await.lead();
        stage.record(MINUTE).await;
        stage.server.restart(18 * SECOND);
        stage.record(MINUTE).await;
        stage.expect_firing(&["RenewalsFail"]);
        stage.expect_recovery().await;
        stage.expect_never("critical");
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn quarantine_after_one_restart_is_not_critical() {
    play(async |stage| {
        let service = stage.start_with(stage.group.session(0).quarantine(2, MINUTE)).await;
        stage.record(2 * MINUTE).await;
        stage.server.restart(MINUTE);
        stage.server.clear();
        service.lock_every(10 * SECOND, LockOptions::default());
        stage.record(15 * MINUTE).await;
        stage.test.expect_data("leasehold_quarantined_total > 0");
        stage.expect_never("critical");
    });
}
