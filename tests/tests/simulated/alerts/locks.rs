//! Lasting failures of locks alert within 15 minutes, and the alerts end with them.

use leasehold::{LockOptions, Semaphore};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::service::hold;
use super::stage::play;

#[test]
#[ignore = "needs Prometheus"]
fn lasting_outage_alerts() {
    play(async |stage| {
        let service = stage.start().await;
        service.serve();
        service.lead();
        stage.record(MINUTE).await;
        stage.server.restart(15 * MINUTE);
        stage.record(3 * MINUTE).await;
        stage.expect_firing(&["LockLost", "RedisUnreachable"]);
        stage.record(12 * MINUTE).await;
        stage.expect_firing(&[
            "RedisUnreachable",
            "RedisErrors",
            "LongWaits",
            "QueuePushesFail",
            "QueueWorkersFail",
        ]);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn full_server_alerts_despite_rare_calls() {
    play(async |stage| {
        stage.start().await.lock_every(4 * MINUTE, LockOptions::default());
        stage.record(15 * SECOND).await;
        stage.server.fill_until(Instant::now() + 15 * MINUTE);
        stage.record(15 * MINUTE).await;
        stage.expect_labels("RedisErrors", "severity", &["critical"]);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn missing_replica_alerts() {
    play(async |stage| {
        let options = LockOptions::default().class("replicated").wait_replicas(1, SECOND);
        stage.start().await.lock_every(10 * SECOND, options);
        stage.record(MINUTE).await;
        stage.stop_replica(15 * MINUTE);
        stage.record(15 * MINUTE).await;
        stage.expect_firing(&["GrantsDiscarded"]);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn missing_replica_alerts_under_a_quarantine() {
    play(async |stage| {
        let service = stage.start_with(stage.group.session(0).quarantine(2, 15 * SECOND)).await;
        stage.record(MINUTE).await;
        stage.stop_replica(15 * MINUTE);
        service.lock_every(30 * SECOND, LockOptions::default().class("checkout"));
        service.lead();
        stage.record(15 * MINUTE).await;
        stage.expect_labels("GrantsDiscarded", "class", &["checkout"]);
        // As the guide says, a caller that waits forever looks like a standby.
        stage.test.expect(
            "leasehold_acquires_total or leasehold_quarantined_total > 0",
            "class",
            &["checkout"],
        );
        stage.expect_recovery().await;
    });
}

/// The leader waits forever, so its acquire has no outcome.
#[test]
#[ignore = "needs Prometheus"]
fn recurring_quarantine_alerts() {
    play(async |stage| {
        let service = stage.start_with(stage.group.session(0).quarantine(2, 30 * SECOND)).await;
        service.lock_every(30 * SECOND, LockOptions::default().class("checkout"));
        service.lead();
        for _ in 0..60 {
            stage.server.clear();
            stage.record(15 * SECOND).await;
        }
        stage.expect_labels("QuarantineLasts", "class", &["checkout", "default"]);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn stuck_lock_alerts_however_callers_give_up() {
    play(async |stage| {
        let class = |class| LockOptions::default().class(class);
        let service = stage.start().await;
        service.lock_every(4 * MINUTE, class("timed_out"));
        service.every(MINUTE, service.mutex(class("dropped")), |mutex, _| {
            timeout(SECOND, hold(mutex, SECOND / 10))
        });
        // This caller never queues, so it must not arrive together with the others.
        stage.record(30 * SECOND).await;
        service.lock_every(MINUTE, class("saturated").max_waiters(0));
        stage.record(45 * SECOND).await;
        service.spawn(hold(service.mutex(class("stuck").hold_forever()), 15 * MINUTE));
        stage.record(15 * MINUTE).await;
        stage.expect_labels("CallersGiveUp", "class", &["timed_out", "saturated", "dropped"]);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn hung_holder_alerts() {
    play(async |stage| {
        let service = stage.start().await;
        service.spawn(hold(service.mutex(LockOptions::default()), HOUR));
        stage.record(15 * MINUTE).await;
        stage.expect_firing(&["HoldLimitReached"]);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn long_waits_alert() {
    play(async |stage| {
        let slow = stage.start().await;
        slow.every(4 * SECOND, slow.mutex(LockOptions::default()), |mutex, _| {
            hold(mutex, 3 * SECOND)
        });
        stage.start().await.lock_every(4 * SECOND, LockOptions::default());
        stage.record(15 * MINUTE).await;
        stage.expect_firing(&["LongWaits"]);
        stage.kill(&slow);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn request_above_the_limit_alerts() {
    play(async |stage| {
        let service = stage.start().await;
        let small = Semaphore::new(&service.session, "printers", 2).unwrap();
        service.every(MINUTE, small, |small, _| async move {
            let _permit = small.acquire().await;
            sleep(10 * SECOND).await;
        });
        let other = stage.start().await;
        let large = Semaphore::new(&other.session, "printers", 8).unwrap();
        other.every(
            MINUTE,
            large,
            |large, _| async move { large.many(4).unwrap().acquire().await },
        );
        stage.record(15 * MINUTE).await;
        stage.expect_firing(&["AcquiresRefused"]);
        stage.kill(&other);
        stage.expect_recovery().await;
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn calls_on_a_closed_session_alert() {
    play(async |stage| {
        let services = [stage.start().await, stage.start().await];
        services[0].lock_every(4 * MINUTE, LockOptions::default());
        services[1].push_every(4 * MINUTE, &[services[1].queue("webhooks")]);
        stage.record(15 * SECOND).await;
        services.iter().for_each(|service| service.drain());
        stage.record(15 * MINUTE).await;
        stage.expect_labels("SessionClosed", "instance", &["service 0", "service 1"]);
        services.iter().for_each(|service| stage.kill(service));
        stage.expect_recovery().await;
    });
}
