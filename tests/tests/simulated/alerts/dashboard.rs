//! The queries of the Grafana dashboard.

use leasehold::LockOptions;
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use serde_json::Value;

use super::service::hold;
use super::stage::play;
use super::{between, read};

#[test]
#[ignore = "needs Prometheus"]
fn every_panel_has_data_with_and_without_buckets() {
    for buckets in [Some(buckets_of_the_guide()), None] {
        play(async move |stage| {
            stage.buckets = buckets;
            let service = stage.start().await;
            service.serve();
            service.lead();
            // Some panels show only throttling or losses.
            for _ in 0..2000 {
                service.spawn(hold(service.mutex(LockOptions::default()), 50 * MS));
            }
            stage.record(MINUTE).await;
            stage.server.restart(MINUTE);
            stage.record(2 * MINUTE).await;
            for query in queries("") {
                stage.test.expect_data(&query);
            }
        });
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn guides_buckets_show_120_ms_as_under_150() {
    play(async |stage| {
        stage.buckets = Some(buckets_of_the_guide());
        stage.start().await.lock_every(SECOND, LockOptions::default());
        stage.record(MINUTE).await;
        stage.test.expect_data(&format!("({}) > 0.1 < 0.15", queries("Hold time")[0]));
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn share_of_failures_includes_discarded_grants() {
    play(async |stage| {
        let share = &queries("Acquires that fail")[0];
        stage.start().await.lock_every(7 * SECOND, LockOptions::default().wait_replicas(1, SECOND));
        stage.record(MINUTE).await;
        stage.test.expect_data(&format!("({share}) == 0"));
        stage.stop_replica(HOUR);
        stage.record(6 * MINUTE).await;
        stage.test.expect_data(&format!("({share}) == 1"));
    });
}

#[test]
#[ignore = "needs Prometheus"]
fn job_list_includes_services_that_only_push() {
    play(async |stage| {
        let service = stage.start().await;
        service.push_every(MINUTE, &[service.queue("webhooks")]);
        stage.record(MINUTE).await;
        let dashboard = read("examples/metrics/dashboard.json");
        stage.test.expect(between(&dashboard, "label_values(", ", job)"), "job", &["shop"]);
    });
}

fn buckets_of_the_guide() -> Vec<f64> {
    let guide = read("crates/leasehold/src/guide/metrics.md");
    let bounds = between(&guide, "set_buckets(&[", "]").split_whitespace();
    bounds.map(|bound| bound.trim_end_matches(',').parse().unwrap()).collect()
}

/// The queries of the panels whose titles begin with `title`. Their variables match everything.
fn queries(title: &str) -> Vec<String> {
    let dashboard = read("examples/metrics/dashboard.json")
        .replace("$__rate_interval", "5m")
        .replace("$__range", "5m")
        .replace("$job", ".*")
        .replace("$class", ".*");
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let panels = panels.filter(|panel| panel["title"].as_str().unwrap().starts_with(title));
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    targets.map(|target| target["expr"].as_str().unwrap().to_owned()).collect()
}
