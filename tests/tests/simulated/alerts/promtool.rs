//! Collects samples and expectations, and lets `promtool` check them under the unchanged rules.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::REPOSITORY;

pub(super) const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct RuleTest {
    rule_files: Vec<String>,
    /// The values of each series, in promtool's notation.
    series: BTreeMap<String, Vec<String>>,
    scrapes: usize,
    expectations: Vec<Value>,
}

impl RuleTest {
    pub(super) fn add_rules(&mut self, file: &str) {
        self.rule_files.push(format!("{REPOSITORY}/examples/metrics/{file}"));
    }

    /// Adds one scrape, which has the name and the rendered metrics of each instance.
    pub(super) fn add_scrape<'a>(&mut self, pages: impl Iterator<Item = (&'a str, String)>) {
        for (instance, page) in pages {
            for line in page.lines().filter(|line| line.starts_with("leasehold")) {
                let (series, value) = line.rsplit_once(' ').unwrap();
                let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
                let series = format!(r#"{name}{{job="shop",instance="{instance}",{labels}"#);
                let values = self.series.entry(series).or_default();
                values.resize(self.scrapes, "_".into());
                values.push(value.into());
            }
        }
        self.scrapes += 1;
    }

    /// At the latest scrape, the results of `query` must have exactly these values of `label`.
    pub(super) fn expect(&mut self, query: &str, label: &str, values: &[impl AsRef<str>]) {
        let labels = values.iter().map(|value| format!("{{{label}={:?}}}", value.as_ref()));
        self.expectations.push(json!({
            "expr": format!("group by ({label}) ({query})"),
            "eval_time": format!("{}s", (self.scrapes - 1) as u64 * SCRAPE_INTERVAL.as_secs()),
            "exp_samples": Vec::from_iter(labels.map(|it| json!({"labels": it, "value": 1}))),
        }));
    }

    /// At the latest scrape, `query` must return a number. The NaN of an empty histogram does not count.
    pub(super) fn expect_data(&mut self, query: &str) {
        let marked = format!(r#"label_replace(({query}) >= 0, "has", "data", "", "")"#);
        self.expect(&marked, "has", &["data"]);
    }

    pub(super) fn run(self) {
        assert!(!self.series.is_empty() && !self.expectations.is_empty());
        let series = self.series.iter();
        let series =
            series.map(|(name, it)| json!({"series": name, "values": it.join(" ") + " stale"}));
        let interval = format!("{}s", SCRAPE_INTERVAL.as_secs());
        let test = json!({
            "rule_files": self.rule_files,
            "evaluation_interval": interval,
            "tests": [{
                "interval": interval,
                "input_series": Vec::from_iter(series),
                "promql_expr_test": self.expectations,
            }],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, test.to_string()).unwrap();
        let prometheus = std::env::var_os("PROMETHEUS_BIN").unwrap_or_else(|| "prometheus".into());
        let mut promtool = Command::new(PathBuf::from(prometheus).with_file_name("promtool"));
        let ended = promtool.args(["test", "rules"]).arg(file.path()).output();
        let ended = ended.expect("promtool; run this test with scripts/with-prometheus");
        let report = [ended.stdout, ended.stderr].concat();
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&report));
    }
}
