//! Runs the example `metrics` with a real Prometheus, which scrapes it, evaluates the alert rules and answers every
//! query of the dashboard.
//!
//! These tests need Prometheus: `scripts/with-prometheus cargo test -p leasehold-examples metrics -- --include-ignored`.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use leasehold_tests::{Server, eventually, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::program::Program;

/// Prometheus needs two scrapes to compute a rate, and the example loses its first locks after a few seconds.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The folder with the configuration, the alert rules and the dashboard.
fn files() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("metrics")
}

/// A command that runs `prometheus` or `promtool`, from the folder of `PROMETHEUS_BIN` or from PATH.
fn tool(name: &str) -> Command {
    let prometheus = std::env::var_os("PROMETHEUS_BIN").unwrap_or_else(|| "prometheus".into());
    let mut command = Command::new(PathBuf::from(prometheus).with_file_name(name));
    command.kill_on_drop(true);
    command
}

async fn promtool(arguments: &[&str]) -> String {
    let output = tool("promtool").args(arguments).current_dir(files()).output().await;
    let Output { status, stdout, stderr } = output.unwrap_or_else(|error| {
        panic!("promtool does not start ({error}): run this test with scripts/with-prometheus")
    });
    let [stdout, stderr] = [stdout, stderr].map(|text| String::from_utf8(text).expect("UTF-8"));
    assert!(status.success(), "promtool {arguments:?}: {stdout}{stderr}");
    stdout
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn alert_rules_pass_their_tests() {
    promtool(&["check", "config", "prometheus.yml"]).await;
    promtool(&["check", "rules", "alerts.yml", "quiet_queues.yml"]).await;
    promtool(&["test", "rules", "alerts_test.yml"]).await;
}

/// The timers of three days are healthy, until they are half an hour overdue. Other queues keep their threshold.
#[tokio::test]
#[ignore = "needs Prometheus"]
async fn adjusted_alert_spares_waiting_timers() {
    let page = include_str!("../../../crates/leasehold/src/guide/queue_recipes.md");
    let adjusted = leasehold_tests::markdown::code_blocks(page, "promql")[0].replace('\n', " ");
    let original = "max by (job, queue) (leasehold_queue_oldest_age_seconds) > 1800";
    let rules = std::fs::read_to_string(files().join("alerts.yml")).unwrap();
    assert!(rules.contains(original));
    let series = |queue, values| {
        let series = format!(r#"leasehold_queue_oldest_age_seconds{{job="a", queue="{queue}"}}"#);
        json!({"series": series, "values": values})
    };
    let firing = |time, queues: &[&str]| {
        let sample = |queue| json!({"labels": format!(r#"{{queue="{queue}"}}"#), "value": 1});
        json!({
            "expr": r#"count by (queue) (ALERTS{alertname="LeaseholdQueueBacklogOld"})"#,
            "eval_time": time,
            "exp_samples": Vec::from_iter(queues.iter().map(sample)),
        })
    };
    let test = json!({"rule_files": ["alerts.yml"], "tests": [{
        "interval": "1m",
        "input_series": [series("reminders", "258000+60x60 0x5"), series("reminders.0of4.1", "258000+60x60 0x5"), series("webhooks", "0+60x60 0x5")],
        "promql_expr_test": [
            firing("20m", &[]),
            firing("45m", &["webhooks"]),
            firing("55m", &["reminders", "reminders.0of4.1", "webhooks"]),
            firing("65m", &[]),
        ],
    }]});
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("test.yml");
    std::fs::write(folder.path().join("alerts.yml"), rules.replace(original, &adjusted)).unwrap();
    std::fs::write(&path, test.to_string()).unwrap();
    promtool(&["test", "rules", path.to_str().unwrap()]).await;
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn prometheus_answers_every_query_of_the_dashboard() {
    let (redis, folder) = (Server::start(), tempfile::tempdir().expect("a temporary folder"));
    let exporter = format!("127.0.0.1:{}", free_port());
    let example = Program::start(env!("CARGO_BIN_EXE_metrics"), &redis, &[&exporter]);
    let prometheus = format!("127.0.0.1:{}", free_port());
    let log = std::fs::File::create(folder.path().join("log")).expect("a log");
    let _prometheus = tool("prometheus")
        .arg(format!("--config.file={}", configuration(folder.path(), &exporter).display()))
        .arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()))
        .arg(format!("--web.listen-address={prometheus}"))
        .stderr(log)
        .spawn()
        .expect("Prometheus starts; run this test with scripts/with-prometheus");

    let firing = r#"ALERTS{alertname="LeaseholdHoldLimitReached",alertstate="firing"}"#;
    let alert = ("the alert for the import that hangs".to_owned(), firing.to_owned());
    let queries = queries_of_the_dashboard();
    assert!(queries.len() >= 10, "{queries:?}");
    for (panel, query) in queries.into_iter().chain([alert]) {
        let answered = async || has_data(&prometheus, &query).await;
        eventually(TIMEOUT, &format!("{panel}: data for {query}"), answered).await;
    }
    example.stop(Signal::INT).await;
}

/// Writes a copy of the example's configuration, with this exporter's address and a shorter interval.
fn configuration(folder: &Path, exporter: &str) -> PathBuf {
    let original = std::fs::read_to_string(files().join("prometheus.yml")).expect("it exists");
    let rules = files().join("alerts.yml");
    let changes = [
        ("15s", "500ms"),
        ("127.0.0.1:9464", exporter),
        ("alerts.yml", rules.to_str().expect("UTF-8")),
    ];
    let changed = changes.iter().fold(original, |text, (from, to)| {
        assert!(text.contains(from), "no {from} in {text}");
        text.replace(from, to)
    });
    let path = folder.join("prometheus.yml");
    std::fs::write(&path, changed).expect("a file");
    path
}

/// All queries of the dashboard with the titles of their panels. The variables are replaced so that they match
/// everything.
fn queries_of_the_dashboard() -> Vec<(String, String)> {
    let dashboard = std::fs::read(files().join("dashboard.json")).expect("it exists");
    let dashboard: Value = serde_json::from_slice(&dashboard).expect("JSON");
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let query = target["expr"].as_str().expect("a query");
            let query = ["$__rate_interval", "$__range"]
                .iter()
                .fold(query.to_owned(), |query, variable| query.replace(variable, "1m"));
            let query = query.replace("$job", ".*").replace("$class", ".*");
            assert!(!query.contains('$'), "an unknown variable in {query}");
            queries.push((panel["title"].to_string(), query));
        }
    }
    queries
}

/// Whether the answer contains a number. The quantile of an empty histogram is NaN, which does not count.
async fn has_data(prometheus: &str, query: &str) -> bool {
    let url = format!("http://{prometheus}");
    let arguments = ["query", "instant", "--format=json", &url, query];
    let Ok(output) = tool("promtool").args(arguments).output().await else { return false };
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let samples = answer.as_array().into_iter().flatten();
    let mut numbers = samples.filter_map(|sample| sample["value"][1].as_str()?.parse::<f64>().ok());
    numbers.any(f64::is_finite)
}
