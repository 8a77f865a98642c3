//! The examples that run until they get a signal.

use leasehold::redis::AsyncCommands;
use leasehold::{Mutex, Session};
use leasehold_tests::scene::{TIMEOUT, keys_left};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;
use tempfile::NamedTempFile;

use crate::program::{Program, after, head, send};

#[tokio::test]
async fn next_process_leads_after_a_signal() {
    let server = Server::start();
    let start = || Program::start(env!("CARGO_BIN_EXE_leader"), &server, &[]);
    let token = async |it: &Program| it.line("leading under token ").await.parse::<u64>().unwrap();
    let first = start();
    let first_token = token(&first).await;
    let second = start();
    second.line("waiting behind ").await;
    assert!(!second.printed().contains("leading"));
    first.stop(Signal::TERM).await;
    assert!(token(&second).await > first_token);
    second.stop(Signal::INT).await;
    assert_eq!(keys_left(&server).await, [""; 0]);
}

#[tokio::test]
async fn cron_job_completes_each_tick_once() {
    const SENT: &str = "sent the reminders of ";
    let server = Server::start();
    let [one, other] =
        [(); 2].map(|()| Program::start(env!("CARGO_BIN_EXE_cron_job"), &server, &[]));
    one.line("waiting").await;
    other.line("waiting").await;
    let runs = |program: &Program| after(&program.printed(), SENT).len();
    eventually(TIMEOUT, "two ticks are done", async || runs(&one) + runs(&other) >= 2).await;
    let printed = one.stop(Signal::TERM).await;
    let before = runs(&other);
    eventually(TIMEOUT, "the other process goes on", async || runs(&other) > before).await;
    let printed = printed + &other.stop(Signal::INT).await;
    let mut ticks = after(&printed, SENT);
    ticks.sort_unstable();
    assert!(ticks.is_sorted_by(|tick, next| tick < next), "{printed}");
}

/// Starts the web service with a configuration file.
fn web_service(server: &Server, order_lock: &str) -> (Program, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    let config =
        format!(r#"{{ "listen": "127.0.0.1:0", "pool_size": 2, "order_lock": {order_lock} }}"#);
    std::fs::write(&file, config).unwrap();
    let arguments = [file.path().to_str().unwrap()];
    (Program::start(env!("CARGO_BIN_EXE_web_service"), server, &arguments), file)
}

#[tokio::test]
async fn two_web_services_charge_an_order_once() {
    let server = Server::start();
    let [(one, _file), (other, _other_file)] = [(); 2].map(|()| web_service(&server, "{}"));
    let addresses = [one.line("listening on ").await, other.line("listening on ").await];
    let requests = addresses.iter().cycle().take(10).map(|at| send(at, "POST /orders/42/pay", "a"));
    for request in requests.collect::<Vec<_>>() {
        assert!(head(&request).contains("200 ok"), "{}{}", one.printed(), other.printed());
    }
    let printed = one.stop(Signal::TERM).await + &other.stop(Signal::INT).await;
    assert_eq!(after(&printed, "order "), ["42 is charged"]);
    assert_eq!(server.connection().await.exists("example:paid:42").await, Ok(true));
}

#[tokio::test]
async fn web_service_follows_its_configuration() {
    let server = Server::start();
    let (service, _file) = web_service(&server, r#"{ "max_wait": "500ms" }"#);
    let session =
        Session::builder(server.url()).unwrap().prefix("example:").connect().await.unwrap();
    let _paying = Mutex::new(&session, "order:42").unwrap().acquire().await.unwrap();
    let answer = head(&send(&service.line("listening on ").await, "POST /orders/42/pay", "a"));
    assert!(answer.contains("409 conflict"), "{answer}");

    let (misspelt, _file) = web_service(&server, r#"{ "leese": "1s" }"#);
    let (success, printed) = misspelt.exit().await;
    assert!(!success && printed.contains("unknown field `leese`"), "{printed}");
}

#[tokio::test]
async fn web_service_reads_a_marked_file_and_refuses_a_huge_one() {
    let server = Server::start();
    let file = NamedTempFile::new().unwrap();
    let start = || {
        Program::start(env!("CARGO_BIN_EXE_web_service"), &server, &[file.path().to_str().unwrap()])
    };
    let config = r#"{ "listen": "127.0.0.1:0", "pool_size": 2, "order_lock": {} }"#;
    std::fs::write(&file, format!("\u{feff}{config}\r\n")).unwrap();
    start().line("listening on ").await;
    file.as_file().set_len(2 << 20).unwrap();
    let (success, printed) = start().exit().await;
    assert!(!success && printed.contains("more than 1 MiB"), "{printed}");
}

#[tokio::test]
async fn web_service_finishes_a_payment_whose_client_has_left() {
    let server = Server::start();
    let (service, _file) = web_service(&server, "{}");
    let session =
        Session::builder(server.url()).unwrap().prefix("example:").connect().await.unwrap();
    let mutex = Mutex::new(&session, "order:42").unwrap();
    let ahead = mutex.acquire().await.unwrap();
    let request = send(&service.line("listening on ").await, "POST /orders/42/pay", "a");
    let waits = async || mutex.queue().await.unwrap().length == 1;
    eventually(TIMEOUT, "the payment waits", waits).await;
    drop(request);
    ahead.release().await.unwrap();
    assert_eq!(after(&service.stop(Signal::TERM).await, "order "), ["42 is charged"]);
}

#[tokio::test]
async fn web_service_exits_after_its_grace_period() {
    let server = Server::start();
    let (service, _file) = web_service(&server, r#"{ "max_wait": "10m" }, "grace_seconds": 0"#);
    let session =
        Session::builder(server.url()).unwrap().prefix("example:").connect().await.unwrap();
    let mutex = Mutex::new(&session, "order:42").unwrap();
    let _ahead = mutex.acquire().await.unwrap();
    let _request = send(&service.line("listening on ").await, "POST /orders/42/pay", "a");
    let waits = async || mutex.queue().await.unwrap().length == 1;
    eventually(TIMEOUT, "the payment waits", waits).await;
    service.signal(Signal::TERM);
    let (success, printed) = service.exit().await;
    assert!(!success && printed.contains("did not finish in time"), "{printed}");
    assert!(!waits().await);
}
