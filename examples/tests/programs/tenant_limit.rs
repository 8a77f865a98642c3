//! Two processes of the web service under the load of `ab`, from Debian's package apache2-utils.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use leasehold::Semaphore;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;

use crate::program::{Program, head, send, until_closed};

const TENANT_LIMIT: &str = env!("CARGO_BIN_EXE_tenant_limit");

/// A process of the service, and its address.
struct Service(Program, String);

impl Service {
    async fn start(redis: &Server) -> Self {
        let program = Program::start(TENANT_LIMIT, redis, &["127.0.0.1:0"]);
        let address = program.line("listening on ").await;
        Self(program, address)
    }

    /// Begins to send requests of a tenant, `at_a_time` until there were `count`.
    fn load(&self, tenant: &str, count: u32, at_a_time: u32) -> Child {
        let mut ab = Command::new("ab");
        ab.args(["-q", "-v", "4", "-n", &count.to_string(), "-c", &at_a_time.to_string()]);
        ab.args(["-H", &format!("X-Tenant: {tenant}"), &format!("http://{}/", self.1)]);
        let started = ab.stdout(Stdio::piped()).spawn();
        started.expect("ab; scripts/test installs it (apt-get install apache2-utils)")
    }
}

/// The replies that `ab` counted.
#[derive(Debug)]
struct Load {
    served: usize,
    refused: usize,
    /// How many answers say when to come back: after one to four seconds.
    with_time: usize,
    seconds: f64,
}

fn result(ab: Child) -> Load {
    let output = ab.wait_with_output().expect("ab ends");
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    let lines = |words: &str| text.lines().filter(|line| line.contains(words)).count();
    let seconds = text.lines().find_map(|line| line.strip_prefix("Time taken for tests:"));
    let seconds = seconds.and_then(|rest| rest.trim().strip_suffix(" seconds"));
    Load {
        served: lines("200 OK"),
        refused: lines("503 Service Unavailable"),
        with_time: (1..=4).map(|after| lines(&format!("retry-after: {after}"))).sum(),
        seconds: seconds.expect("ab measures it").parse().expect("a number"),
    }
}

#[tokio::test]
#[ignore = "needs ab"]
async fn two_processes_keep_the_limit_of_each_tenant() {
    let redis = Server::start();
    let services = [Service::start(&redis).await, Service::start(&redis).await];
    let greedy = [&services[0], &services[1]].map(|service| service.load("greedy", 300, 30));
    let modest = services[0].load("modest", 20, 2);
    let modest = result(modest);
    assert_eq!((modest.served, modest.refused), (20, 0));
    let [one, other] = greedy.map(result);
    for load in [&one, &other] {
        assert!(load.refused > 0 && load.served + load.refused == 300, "{load:?}");
        assert_eq!(load.with_time, load.refused, "{load:?}");
    }
    // Four at a time, each for 100 ms.
    let most = 40.0 * one.seconds.max(other.seconds) + 4.0;
    let served = one.served + other.served;
    assert!(served > 8 && (served as f64) <= most, "{served} of {most}: {one:?} {other:?}");
    for service in services {
        service.0.stop(Signal::TERM).await;
    }
}

#[tokio::test]
async fn streams_count_until_their_clients_leave() {
    let redis = Server::start();
    let service = Service::start(&redis).await;
    let expect = |tenant: &str, path: &str, parts: &[&str]| {
        let stream = send(&service.1, &format!("GET {path}"), tenant);
        let head = head(&stream);
        assert!(parts.iter().all(|part| head.contains(part)), "{parts:?} in {head}");
        stream
    };
    let mut streams = Vec::from([(); 4].map(|()| expect("a", "/ticks", &["200 ok"])));
    expect("a", "/ticks", &["503 service", "retry-after: "]);
    expect("b", "/", &["200 ok", "content-length: 5"]);
    expect(&"b".repeat(600), "/", &["400 bad request"]);
    streams.pop();
    let served = async || head(&send(&service.1, "GET /", "a")).contains("200 ok");
    eventually(TIMEOUT, "the permit of the closed stream is free", served).await;

    redis.kill();
    streams.extend([(); 5].map(|()| expect("a", "/ticks", &["200 ok"])));
}

#[tokio::test]
async fn request_in_flight_goes_on_after_sigterm() {
    let redis = Server::start();
    let Service(program, address) = Service::start(&redis).await;
    let mut lines = BufReader::new(send(&address, "GET /ticks", "a")).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "HTTP/1.1 200 OK");
    program.signal(Signal::TERM);
    until_closed(&address).await;
    assert!(lines.any(|line| line == "1"), "the stream was cut before its first tick");
    drop(lines);
    assert!(!program.finish().await.contains("cutting"));
}

#[tokio::test]
async fn long_stream_ends_with_the_grace_period() {
    let redis = Server::start();
    let limit = Semaphore::new(&session(&redis.url()).await, "tenant:a", 4).unwrap();
    let program = Program::start(TENANT_LIMIT, &redis, &["127.0.0.1:0", "0"]);
    let stream = send(&program.line("listening on ").await, "GET /ticks", "a");
    assert!(head(&stream).contains("200 ok"));
    assert!(program.stop(Signal::TERM).await.contains("cutting"));
    assert_eq!(limit.usage().await.unwrap().used, 0);
}
