//! Lasting failures of job queues. The suite `upgrade` stages those that need a real server.

use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, QueueOptions};
use leasehold_lua::queue::partitions;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::Instant;

use super::stage::play;

#[test]
#[ignore = "needs Prometheus"]
fn full_key_and_invalid_pushes_warn() {
    play(async |stage| {
        let worker = stage.start().await;
        worker.work(20 * SECOND, &[worker.queue("webhooks")]);
        let producer = stage.start().await;
        let options = QueueOptions::default().max_backlog(10_000);
        let small = JobQueue::with_options(&producer.session, "webhooks", options).unwrap();
        producer.every(
            5 * SECOND,
            small,
            |queue, _| async move { queue.push("acme", "job").await },
        );
        producer.every(MINUTE, producer.queue("videos"), |queue, _| async move {
            queue.push("acme", vec![0; 2 << 20]).await
        });
        stage.record(15 * MINUTE).await;
        stage.expect_labels("QueueFull", "queue", &["webhooks"]);
        stage.expect_labels("QueuePushesRefused", "queue", &["videos"]);
        stage.expect_never("critical");
        stage.kill(&producer);
        stage.expect_recovery().await;
    });
}

/// No partition gets a second push.
#[test]
#[ignore = "needs Prometheus"]
fn partitions_without_workers_alert_together() {
    play(async |stage| {
        let service = stage.start().await;
        let partitions = service.partitioned("webhooks", 12);
        service.push_every(2 * MINUTE, &partitions);
        stage.record(15 * MINUTE).await;
        stage.expect_labels("QueueHasNoWorker", "queue", &["webhooks.of12"]);
        service.work(MS, &partitions);
        stage.record(MINUTE).await;
        stage.expect_firing(&[]);
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn failed_pushes_to_partitions_alert_together() {
    play(async |stage| {
        let service = stage.start().await;
        stage.server.fill_until(Instant::now() + HOUR);
        service.push_every(2 * MINUTE, &service.partitioned("webhooks", 12));
        stage.record(15 * MINUTE).await;
        stage.expect_labels("QueuePushesFail", "queue", &["webhooks.of12"]);
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn slow_and_failing_workers_alert_for_all_partitions() {
    play(async |stage| {
        let service = stage.start().await;
        let partitions = service.partitioned("webhooks", 2);
        service.push_every(20 * SECOND, &partitions);
        service.work(2 * MINUTE, &partitions);
        stage.record(10 * MINUTE).await;
        stage.expect_labels("QueueShortOfSlots", "queue", &["webhooks.of2"]);
        stage.server.restart(HOUR);
        stage.record(10 * MINUTE).await;
        stage.expect_labels("QueueWorkersFail", "queue", &["webhooks.of2"]);
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn one_partition_without_a_worker_alerts() {
    play(async |stage| {
        let service = stage.start().await;
        let partitions = service.partitioned("webhooks", 2);
        service.push_every(MINUTE, &partitions);
        service.work(MS, &partitions[..1]);
        stage.record(15 * MINUTE).await;
        stage.expect_labels(
            "QueueHasNoWorker",
            "partition",
            &[&partitions::names("webhooks", 2)[1]],
        );
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn producers_with_a_wrong_count_alert() {
    play(async |stage| {
        let service = stage.start().await;
        service.work(MS, &service.partitioned("webhooks", 2));
        service.push_every(MINUTE, &service.partitioned("webhooks", 2));
        service.push_every(MINUTE, &service.partitioned("webhooks", 64));
        stage.record(2 * MINUTE).await;
        stage.expect_firing(&["QueueCountsDiffer"]);
        service.push_every(MINUTE, &[service.queue("webhooks")]);
        stage.record(13 * MINUTE).await;
        stage.expect_labels("QueueHasNoWorker", "queue", &["webhooks", "webhooks.of64"]);
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn quiet_queues_alert_only_without_workers() {
    play(async |stage| {
        stage.test.add_rules("quiet_queues.yml");
        let service = stage.start().await;
        let invoices = service.partitioned("invoices", 12);
        service.push_every(2 * MINUTE, &invoices);
        service.work(MS, &invoices);
        service.work(MS, &[service.queue("webhooks")]);
        stage.record(11 * MINUTE).await;
        stage.expect_never(".+");
        stage.kill(&service);
        stage.record(15 * MINUTE).await;
        stage.expect_labels(
            "QueueUnreported",
            "queue",
            &["webhooks", &partitions::names("invoices", 12)[0]],
        );
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn hung_paused_and_retrying_jobs_alert_later() {
    play(async |stage| {
        let service = stage.start().await;
        let names = ["hung", "paused", "failed", "delayed"];
        for name in names {
            let options = QueueOptions::default().attempts(100).time_limit(HOUR);
            let queue = JobQueue::with_options(&service.session, name, options).unwrap();
            let handler = move |_| async move {
                match name {
                    "hung" => std::future::pending().await,
                    "failed" => Err("not now".into()),
                    "delayed" => Err(Failure::retry_after(MINUTE, "not now")),
                    _ => Ok(()),
                }
            };
            service.spawn(async move {
                if name == "paused" {
                    queue.pause(HOUR).await.unwrap();
                }
                queue.push("acme", "job").await.unwrap();
                queue.on_error(|_| {}).work(1, handler).await
            });
        }
        stage.record(29 * MINUTE).await;
        stage.expect_never(".+");
        stage.record(2 * MINUTE).await;
        stage.expect_labels("QueueBacklogOld", "queue", &names);
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn broken_worker_warns_until_it_is_stopped() {
    play(async |stage| {
        let [healthy, broken] = [stage.start().await, stage.start().await];
        let partitions = healthy.partitioned("videos", 2);
        healthy.push_every(9 * SECOND, &partitions);
        healthy.work(20 * SECOND, &partitions);
        for queue in broken.partitioned("videos", 2) {
            broken.spawn(
                async move { queue.work(1, async |_| Err("the disk is full".into())).await },
            );
        }
        stage.record(10 * MINUTE).await;
        stage.expect_labels("QueueWorkerBroken", "instance", &[broken.process.name()]);
        stage.expect_labels("QueueWorkerBroken", "queue", &["videos.of2"]);
        stage.expect_never("critical");
        broken.drain();
        stage.record(6 * MINUTE).await;
        stage.expect_labels("QueueWorkerBroken", "queue", &[]);
    });
}

/// The key's job is retried with the default backoff or far more often. Or each of its many jobs becomes a dead letter.
#[test]
#[ignore = "needs Prometheus"]
fn one_failing_key_blames_no_worker() {
    play(async |stage| {
        let services = [stage.start().await, stage.start().await];
        for (name, options) in [
            ("default", QueueOptions::default()),
            ("eager", QueueOptions::default().attempts(2000).backoff(SECOND, SECOND)),
            ("dead", QueueOptions::default().attempts(1).dead_letters()),
        ] {
            for service in &services {
                let queue =
                    JobQueue::with_options(&service.session, name, options.clone()).unwrap();
                let handler = async |job: Delivery| {
                    if job.key() == "acme" { Err("gone".into()) } else { Ok(()) }
                };
                service.spawn(async move { queue.on_error(|_| {}).work(4, handler).await });
            }
            let queue = services[0].queue(name);
            services[0]
                .every(5 * SECOND, queue.clone(), |it, _| async move { it.push("acme", "").await });
            services[0].push_every(47 * SECOND, &[queue]);
        }
        for _ in 0..15 {
            stage.record(MINUTE).await;
            stage.expect_labels("QueueWorkerBroken", "queue", &[]);
        }
    });
}
