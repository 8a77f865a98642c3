//! The example `event_service`, as a real process.

use std::io::Write;
use std::net::TcpStream;

use leasehold::JobQueue;
use leasehold::queue::JobState;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;

use crate::program::{Program, after, head, until_closed};

async fn start(server: &Server) -> (Program, String) {
    let service = Program::start(env!("CARGO_BIN_EXE_event_service"), server, &["127.0.0.1:0"]);
    let address = service.line("listening on ").await;
    (service, address)
}

/// Returns when the service waits for a body of two bytes.
fn begin(address: &str, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers = "host: test\r\ncontent-length: 2\r\nexpect: 100-continue";
    stream
        .write_all(format!("POST /events/{path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
        .unwrap();
    assert!(head(&stream).contains("100 continue"));
    stream
}

/// Returns the status.
fn finish(mut request: TcpStream, body: &[u8; 2]) -> String {
    request.write_all(body).unwrap();
    head(&request).split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn sigterm_refuses_no_request_and_cancels_no_job() {
    // Either the requests or the jobs end last.
    for requests_are_slow in [false, true] {
        let server = Server::start();
        let queue = JobQueue::new(&session(&server.url()).await, "events").unwrap();
        let is_idle = async || {
            queue
                .first_jobs(None)
                .await
                .unwrap()
                .jobs
                .iter()
                .all(|job| job.state == JobState::Ready)
        };
        let (service, address) = start(&server).await;
        let in_flight = Vec::from_iter((0..20).map(|key| begin(&address, &format!("{key}/last"))));
        for id in 0..400 {
            assert_eq!(finish(begin(&address, &format!("{}/{id}", id % 20)), b"{}"), "202");
        }
        service.line("started ").await;
        service.signal(Signal::TERM);
        until_closed(&address).await;
        if requests_are_slow {
            eventually(TIMEOUT, "the running jobs finish", is_idle).await;
        }
        for request in in_flight {
            assert_eq!(finish(request, b"{}"), "202");
        }
        let printed = service.finish().await;
        let finished = after(&printed, "finished ").len();
        assert_eq!(after(&printed, "started ").len(), finished);
        assert_eq!(queue.status().await.unwrap().jobs, 420 - finished as u64);
        assert!(is_idle().await);
    }
}

#[tokio::test]
async fn repeated_request_adds_one_job_after_an_outage() {
    let server = Server::start();
    let (service, address) = start(&server).await;
    let post = |path, body| finish(begin(&address, path), body);
    assert_eq!(post("acme/0", b"{{"), "400");
    server.kill();
    assert_eq!(post("acme/1", b"{}"), "503");
    server.restart();
    eventually(TIMEOUT, "the service recovers", async || post("acme/1", b"{}") == "202").await;
    // This client hangs up, which drops the push.
    server.freeze();
    begin(&address, "acme/2").write_all(b"{}").unwrap();
    server.thaw();
    assert_eq!([post("acme/2", b"{}"), post("acme/3", b"{}")], ["202"; 2]);
    service.line(r#"finished "acme" "3""#).await;
    assert_eq!(after(&service.stop(Signal::INT).await, "finished ").len(), 3);
}

#[tokio::test]
async fn periodic_report_goes_on_in_the_next_process() {
    let server = Server::start();
    server.kill();
    let (first, _) = start(&server).await;
    server.restart();
    assert_eq!(first.line("backlog: ").await, "0 events");
    first.stop(Signal::TERM).await;

    let queue = JobQueue::new(&session(&server.url()).await, "events").unwrap();
    queue.push("acme", "no JSON").await.unwrap();
    let (second, _) = start(&server).await;
    second.line(r#"the key "acme" in "events" is blocked"#).await;
    assert_eq!(second.line("backlog: ").await, "1 events");
}
