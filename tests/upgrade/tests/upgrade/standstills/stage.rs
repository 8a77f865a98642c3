//! Scrapes real processes, and lets `promtool` evaluate the unchanged rules on those samples. Two seconds count as a minute.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use leasehold_tests::Worker;
use serde_json::json;

use super::guide;

pub(super) const CURRENT: &str = env!("CARGO_BIN_EXE_service");

const SCRAPES_PER_MINUTE: usize = 4;
const SCRAPE_INTERVAL: Duration = Duration::from_millis(500);
const LEASE: Duration = Duration::from_secs(10);

pub(super) struct Stage {
    program: PathBuf,
    url: String,
    processes: Vec<Worker>,
    /// The values of each series, in promtool's notation.
    series: BTreeMap<String, Vec<String>>,
    scrapes: usize,
}

impl Stage {
    /// Starts a process for each role, and records a healthy minute.
    pub(super) async fn with(program: &str, url: String, roles: &[&str]) -> Self {
        let (processes, series) = Default::default();
        let mut stage = Self { program: program.into(), url, processes, series, scrapes: 0 };
        for role in roles {
            stage.add(role).await;
        }
        stage.record(1).await;
        stage
    }

    /// Starts a process with these commands, which are separated by commas.
    pub(super) async fn add(&mut self, role: &str) {
        self.processes.push(Worker::start(&self.program, &self.url, "webhooks", LEASE).await);
        for command in role.split(',') {
            self.tell_last(command).await;
        }
    }

    pub(super) async fn tell_last(&mut self, command: &str) {
        assert_eq!(self.processes.last_mut().expect("a process").ask(command).await, "ok");
    }

    pub(super) fn kill_last(&mut self) {
        self.processes.pop().expect("a process").kill();
    }

    pub(super) async fn record(&mut self, minutes: usize) {
        for _ in 0..minutes * SCRAPES_PER_MINUTE {
            tokio::time::sleep(SCRAPE_INTERVAL).await;
            for process in &mut self.processes {
                let labels = format!("{{job=\"shop\",instance=\"{}\",", process.pid());
                let text = process.ask("metrics").await;
                for line in text.split('\t').filter(|line| line.starts_with("leasehold_queue")) {
                    let (name, value) = line.rsplit_once(' ').expect("a sample");
                    let values = self.series.entry(name.replace('{', &labels)).or_default();
                    values.resize(self.scrapes, "_".into());
                    values.push(value.into());
                }
            }
            self.scrapes += 1;
        }
    }

    /// These alerts have to fire within 15 minutes, and the guide has to name this cause.
    pub(super) async fn expect(&mut self, alerts: &[&str], cause: &str) {
        self.record(15).await;
        for alert in alerts {
            self.assert_fired(alert, true);
        }
        let errors = self.processes.last_mut().expect("a process").ask("errors").await;
        let named = guide::first_matching_cause(&self.url, errors);
        assert!(named.starts_with(cause), "the guide says {named:?} instead of {cause:?}");
    }

    pub(super) async fn expect_no_alert(&mut self) {
        self.record(15).await;
        assert!(self.series.keys().any(|name| name.starts_with("leasehold_queue_jobs")));
        self.assert_fired(".*", false);
    }

    fn assert_fired(&self, alert: &str, expected: bool) {
        let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/metrics");
        let series = self.series.iter();
        let series =
            series.map(|(name, it)| json!({"series": name, "values": it.join(" ") + " stale"}));
        let labels =
            format!(r#"alertstate="firing",queue="webhooks",alertname=~"LeaseholdQueue{alert}""#);
        let test = json!({
            "rule_files": [format!("{rules}/alerts.yml"), format!("{rules}/quiet_queues.yml")],
            "evaluation_interval": "15s",
            "tests": [{
                "interval": "15s",
                "input_series": Vec::from_iter(series),
                "promql_expr_test": [{
                    "expr": format!("max by (alertname) (max_over_time(ALERTS{{{labels}}}[1h]))"),
                    "eval_time": format!("{}s", (self.scrapes - 1) * 15),
                    "exp_samples": Vec::from_iter(expected.then(|| {
                        json!({"labels": format!(r#"{{alertname="LeaseholdQueue{alert}"}}"#), "value": 1})
                    })),
                }],
            }],
        });
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, test.to_string()).expect("room");
        let prometheus = std::env::var_os("PROMETHEUS_BIN").unwrap_or_else(|| "prometheus".into());
        let mut promtool = Command::new(PathBuf::from(prometheus).with_file_name("promtool"));
        let ended = promtool.args(["test", "rules"]).arg(file.path()).output();
        let ended = ended.expect("promtool; run this test with scripts/with-prometheus");
        assert!(ended.status.success(), "{ended:?}\n{test}");
    }
}
