//! Starts services on a primary with a replica, scrapes them, and notes which alerts have to fire.

use std::sync::Arc;
use std::time::Duration;

use leasehold::SessionBuilder;
use leasehold_simulation::{Network, Process, Replicated, Server, simulate};
use leasehold_tests::units::MINUTE;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::time::sleep;

use super::promtool::{RuleTest, SCRAPE_INTERVAL};
use super::service::Service;

pub(super) struct Stage {
    pub(super) group: Arc<Replicated>,
    pub(super) server: Server,
    pub(super) test: RuleTest,
    /// The buckets of new services. Rendering is slow, so the default has only the thresholds of the rules.
    pub(super) buckets: Option<Vec<f64>>,
    network: Network,
    services: Vec<Service>,
}

/// Runs a scenario, and then checks its expectations.
pub(super) fn play(scenario: impl AsyncFnOnce(&mut Stage) + Send + 'static) {
    let test = simulate(1, move || async move {
        let mut stage = Stage::new();
        Box::pin(scenario(&mut stage)).await;
        stage.test
    });
    test.run();
}

impl Stage {
    fn new() -> Self {
        let network = Network::new(1);
        let group = Arc::new(Replicated::start(&network, 1, 2, 0));
        let mut test = RuleTest::default();
        test.add_rules("alerts.yml");
        let buckets = Some(vec![2.5, 5.0, 10.0]);
        Self { server: group.primary(), group, test, buckets, network, services: Vec::new() }
    }

    pub(super) async fn start(&mut self) -> Service {
        self.start_with(self.group.session(0)).await
    }

    pub(super) async fn start_with(&mut self, builder: SessionBuilder) -> Service {
        let exporter = match &self.buckets {
            Some(buckets) => PrometheusBuilder::new().set_buckets(buckets).unwrap(),
            None => PrometheusBuilder::new(),
        };
        let process = Process::new(&format!("service {}", self.services.len()), &self.network);
        let service = Box::pin(Service::start(process, builder, exporter.build_recorder())).await;
        self.services.push(service.clone());
        service
    }

    pub(super) fn kill(&self, service: &Service) {
        service.process.kill();
        self.server.cut_process(service.process.name());
    }

    pub(super) fn stop_replica(&self, down: Duration) {
        let group = self.group.clone();
        drop(tokio::spawn(async move { group.restart_replica(&group.replicas()[0], down).await }));
    }

    /// Lets time pass, and scrapes the running services.
    pub(super) async fn record(&mut self, span: Duration) {
        for _ in 0..span.as_secs() / SCRAPE_INTERVAL.as_secs() {
            sleep(SCRAPE_INTERVAL).await;
            let running = self.services.iter().filter(|it| !it.process.is_frozen());
            self.test.add_scrape(running.map(|it| (it.process.name(), it.render())));
        }
    }

    /// Exactly these alerts are firing now. Their names lack the prefix `Leasehold`.
    pub(super) fn expect_firing(&mut self, alerts: &[&str]) {
        let names = Vec::from_iter(alerts.iter().map(|alert| format!("Leasehold{alert}")));
        self.test.expect(r#"ALERTS{alertstate="firing"}"#, "alertname", &names);
    }

    /// This alert is firing now for exactly these values of `label`.
    pub(super) fn expect_labels(&mut self, alert: &str, label: &str, values: &[&str]) {
        let query = format!(r#"ALERTS{{alertstate="firing",alertname="Leasehold{alert}"}}"#);
        self.test.expect(&query, label, values);
    }

    /// No alert has ever fired whose severity matches this pattern.
    pub(super) fn expect_never(&mut self, severity: &str) {
        let query =
            format!(r#"max_over_time(ALERTS{{alertstate="firing",severity=~"{severity}"}}[1d])"#);
        self.test.expect(&query, "alertname", &[""; 0]);
    }

    /// All alerts end once their errors have left the window of five minutes.
    pub(super) async fn expect_recovery(&mut self) {
        self.record(6 * MINUTE).await;
        self.expect_firing(&[]);
    }
}
