//! Runs the example as a process, and calls it with tonic's client and with grpcurl.

#![expect(clippy::unwrap_used, reason = "an error in a helper also fails the test")]

#[expect(dead_code, reason = "it also serves the examples that speak HTTP/1")]
#[path = "../../tests/programs/program.rs"]
mod program;
mod uploads;

#[allow(unreachable_pub, clippy::too_many_lines, reason = "it is generated")]
mod shop {
    tonic::include_proto!("shop");
}

use futures_util::future::join_all;
use leasehold::Semaphore;
use leasehold_tests::markdown::code_block;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};
use program::Program;
use rustix::process::Signal;
use shop::orders_client::OrdersClient;
use shop::{Order, Progress};
use tokio::process::Command;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

const EXAMPLE: &str = env!("CARGO_BIN_EXE_grpc_limit");
const SOURCE: &str = include_str!("../src/main.rs");

/// A process of the service, and one connection to it.
struct Service {
    program: Program,
    address: String,
    channel: Channel,
}

fn order(tenant: &str, len: usize) -> Request<Order> {
    let mut request = Request::new(Order { document: vec![0; len] });
    request.metadata_mut().insert("x-tenant", tenant.parse().unwrap());
    request
}

impl Service {
    async fn start(redis: &Server, grace: &str) -> Self {
        let program = Program::start(EXAMPLE, redis, &["127.0.0.1:0", grace]);
        let address = program.line("listening on ").await;
        let channel = Endpoint::new(format!("http://{address}")).unwrap().connect().await.unwrap();
        Self { program, address, channel }
    }

    async fn place(&self, tenant: &str, len: usize) -> Code {
        let placed = OrdersClient::new(self.channel.clone()).place(order(tenant, len)).await;
        placed.map_or_else(|status| status.code(), |_| Code::Ok)
    }

    async fn follow(&self, tenant: &str) -> Result<Streaming<Progress>, Status> {
        Ok(OrdersClient::new(self.channel.clone()).follow(order(tenant, 0)).await?.into_inner())
    }

    /// On a busy machine, Redis may not grant even a free permit within the wait of 200 ms.
    async fn admitted_stream(&self, tenant: &str) -> Streaming<Progress> {
        let mut stream = None;
        let is_admitted = async || {
            stream = self.follow(tenant).await.ok();
            stream.is_some()
        };
        eventually(TIMEOUT, "a stream is admitted", is_admitted).await;
        stream.unwrap()
    }

    async fn assert_serves(&self, tenant: &str) {
        eventually(TIMEOUT, "it serves", async || self.place(tenant, 1).await == Code::Ok).await;
    }

    async fn assert_is_healthy(&self) {
        let mut health = HealthClient::new(self.channel.clone());
        let checked = health.check(HealthCheckRequest::default()).await.unwrap();
        assert_eq!(checked.into_inner().status(), ServingStatus::Serving);
    }
}

#[tokio::test]
async fn streams_fill_the_limit_of_all_processes_and_health_checks_pass() {
    let redis = Server::start();
    let (one, other) = (Service::start(&redis, "20").await, Service::start(&redis, "20").await);
    let mut streams =
        join_all([&one, &one, &other, &other].map(|it| it.admitted_stream("none"))).await;
    assert_eq!(one.place("none", 1).await, Code::Unavailable);
    assert_eq!(other.follow("none").await.unwrap_err().code(), Code::Unavailable);
    one.assert_is_healthy().await;
    one.assert_serves("b").await;
    assert_eq!(one.place(&"b".repeat(600), 1).await, Code::InvalidArgument);
    streams.pop();
    one.assert_serves("none").await;

    redis.kill();
    assert_eq!(one.place("b", 1).await, Code::Unavailable);
    one.assert_is_healthy().await;
    redis.restart();
    one.assert_serves("b").await;
}

/// The waiting calls have more unread data than tonic's default window of 1 MiB.
#[tokio::test]
async fn backlog_of_uploads_stalls_no_connection() {
    let redis = Server::start();
    let service = Service::start(&redis, "20").await;
    service.assert_serves("busy").await;
    let uploads = join_all((0..60).map(|_| service.place("busy", 256 << 10)));
    let all = async { tokio::join!(uploads, service.assert_serves("quiet")).0 };
    let codes = tokio::time::timeout(TIMEOUT, all).await.unwrap();
    assert!(codes.iter().all(|it| matches!(it, Code::Ok | Code::Unavailable)), "{codes:?}");
    assert!(codes.contains(&Code::Ok), "{codes:?}");
    service.assert_serves("busy").await;
}

#[tokio::test]
async fn stream_goes_on_after_sigterm() {
    let redis = Server::start();
    let service = Service::start(&redis, "20").await;
    let mut stream = service.admitted_stream("a").await;
    let mut health = HealthClient::new(service.channel.clone());
    let mut watch = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    service.program.signal(Signal::TERM);
    assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    assert_eq!(watch.message().await.unwrap(), None);
    let refuses = async || service.place("a", 1).await != Code::Ok;
    eventually(TIMEOUT, "new calls fail", refuses).await;
    for step in 1..=2 {
        assert_eq!(stream.message().await.unwrap(), Some(Progress { step }));
    }
    drop(stream);
    assert!(!service.program.finish().await.contains("cutting"));
}

#[tokio::test]
async fn long_stream_ends_with_the_grace_period() {
    let redis = Server::start();
    let service = Service::start(&redis, "1").await;
    let _stream = service.admitted_stream("a").await;
    assert!(service.program.stop(Signal::INT).await.contains("cutting"));
    let limit = Semaphore::new(&session(&redis.url()).await, "tenant:a", 4).unwrap();
    assert_eq!(limit.usage().await.unwrap().used, 0);
}

#[tokio::test]
async fn wrong_arguments_are_named() {
    let redis = Server::start();
    for (arguments, cause) in [(["127.0.0.1:0", "soon"], "usage"), (["nowhere", "1"], "nowhere")] {
        let (success, printed) = Program::start(EXAMPLE, &redis, &arguments).exit().await;
        assert!(!success && printed.contains(cause), "{printed}");
    }
}

/// Runs the first command of the example's header.
#[tokio::test]
#[ignore = "needs grpcurl"]
async fn grpcurl_sees_each_status() {
    let redis = Server::start();
    let service = Service::start(&redis, "20").await;
    let shown = SOURCE.lines().find_map(|line| line.strip_prefix("//! grpcurl ")).unwrap();
    let place = async |tenant: &str| {
        let line = shown.replace("127.0.0.1:50051", &service.address).replace(": a", tenant);
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("grpcurl {line} 2>&1")]).current_dir(env!("CARGO_MANIFEST_DIR"));
        String::from_utf8(shell.output().await.unwrap().stdout).unwrap()
    };
    eventually(TIMEOUT, "it serves", async || place(": a").await.contains(r#""step": 1"#)).await;
    let _streams = join_all([(); 4].map(|()| service.admitted_stream("a"))).await;
    let said = place(": a").await;
    assert!(said.contains("Code: Unavailable") && said.contains("too many requests"), "{said}");
    let said = place(&format!(": {}", "a".repeat(600))).await;
    assert!(said.contains("Code: InvalidArgument"), "{said}");
}

#[test]
fn header_names_the_dependencies() {
    let names = |text: &str| {
        let lines = text.lines().map(|line| line.trim_start_matches("//! "));
        let lines = lines.skip_while(|line| *line != "[dependencies]");
        let lines = lines.take_while(|line| !["```", "[dev-dependencies]"].contains(line));
        let entries = lines.filter(|line| line.contains(" = "));
        Vec::from_iter(entries.map(|line| line.split([' ', '.']).next().unwrap().to_owned()))
    };
    assert_eq!(names(SOURCE), names(include_str!("../Cargo.toml")));
}

#[test]
fn guide_shows_a_part_of_the_example() {
    let page = include_str!("../../../crates/leasehold/src/guide/limits.md");
    let code = |text: &str| {
        let lines = text.lines().map(|line| line.split("// ").next().unwrap());
        lines.flat_map(str::split_whitespace).collect::<String>()
    };
    assert!(code(SOURCE).contains(&code(code_block(page, "for_grpc"))));
}
