//! The services of the guide, as whole processes that meet SIGTERM and outages.

use leasehold::{Mutex, Semaphore};
use leasehold_tests::markdown::code_block;
use leasehold_tests::scene::{TIMEOUT, inboxes, keys_left, queued, session};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;
use tempfile::NamedTempFile;

use crate::program::{Program, after, head, send, until_closed};

/// The only differences between a page and the program that runs.
const STAND_INS: [(&str, &str); 15] = [
    ("async fn main", "pub(crate) async fn start"),
    ("fn main", "pub(crate) fn start"),
    ("\"redis://127.0.0.1/\"", "crate::url()"),
    ("\"http://127.0.0.1:8080\"", "crate::argument(2)"),
    ("Client::builder()", "Client::builder().no_proxy()"),
    ("127.0.0.1:8081", "127.0.0.1:0"),
    ("from_secs(25)", "from_secs(crate::seconds())"),
    ("from_millis(200)", "from_secs(crate::seconds())"), // a busy machine must not cause a refusal
    ("from_secs(20)", "from_secs(crate::seconds())"),
    ("from_secs(15)", "from_secs(crate::seconds())"),
    ("from_secs(3600)", "from_secs(1)"),
    ("tokio::time::sleep(Duration::from_secs(2))", "crate::cancellable_work()"),
    ("tokio::time::sleep(std::time::Duration::from_secs(1))", "crate::cancellable_work()"),
    ("std::thread::sleep(Duration::from_secs(10))", "crate::work()"),
    ("async || \"done\\n\"", "crate::cancellable_work"),
];

#[test]
fn guide_shows_the_tested_programs() {
    let read = |path| std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR")));
    let without_spaces = |code: &str| code.split_whitespace().collect::<String>();
    let programs =
        ["cancel_safety", "errors", "job_queues", "leader", "leases"].map(|it| (it, it, "fn main"));
    let limits = [("limits", "limits", "fn service"), ("limits_blocking", "limits", "fn render")];
    let readme = [("readme", "../../../../README", "fn main")];
    for (name, page, text) in programs.into_iter().chain(limits).chain(readme) {
        let page = read(format!("../crates/leasehold/src/guide/{page}.md")).unwrap();
        let mut code = code_block(&page, text).to_owned();
        for (published, stand_in) in STAND_INS {
            code = code.replace(published, stand_in);
        }
        let tested = read(format!("tests/guide/{name}.rs")).unwrap();
        if name == "limits_blocking" {
            // The page shows only the handler.
            let handler = &code[code.find(text).unwrap()..];
            assert!(without_spaces(&tested).contains(&without_spaces(handler)), "{name}");
        } else {
            assert_eq!(without_spaces(&code), without_spaces(&tested), "{name}");
        }
    }
}

/// Starts the program of a page. Its work goes on until the file is dropped.
fn start(page: &str, server: &Server, seconds: &str) -> (Program, NamedTempFile) {
    let work = NamedTempFile::new().unwrap();
    let arguments = [page, work.path().to_str().unwrap(), seconds];
    (Program::start(env!("CARGO_BIN_EXE_guide"), server, &arguments), work)
}

async fn export_lock(server: &Server) -> Mutex {
    Mutex::new(&session(&server.url()).await, "export").unwrap()
}

#[tokio::test]
async fn readme_pays_although_redis_falls_silent() {
    let server = Server::start();
    for is_silent in [false, true] {
        assert_eq!(keys_left(&server).await, [""; 0]);
        let (program, work) = start("readme", &server, "0");
        program.line("the work begins").await;
        if is_silent {
            server.freeze();
        }
        drop(work);
        assert!(program.finish().await.contains("order 42 paid"));
    }
}

#[tokio::test]
async fn readme_reports_a_loss_and_does_not_pay() {
    let server = Server::start();
    let (program, _work) = start("readme", &server, "0");
    program.line("the work begins").await;
    let order = Mutex::new(&session(&server.url()).await, "order:42").unwrap();
    order.force_release(|_| true).await.unwrap();
    let (success, printed) = program.exit().await;
    assert!(!success && printed.contains("lost") && !printed.contains("paid"), "{printed}");
}

#[tokio::test]
async fn drain_ends_waits_and_finishes_blocking_work() {
    let server = Server::start();
    let (holder, work) = start("cancel_safety", &server, "25");
    holder.line("the work begins").await;
    holder.signal(Signal::TERM);
    let (waiter, _work) = start("cancel_safety", &server, "25");
    queued(&server, "export", 1).await;
    assert_eq!(waiter.stop(Signal::TERM).await, "");
    drop(work);
    assert!(holder.finish().await.ends_with("the work ends\n"));
    assert_eq!(keys_left(&server).await, [""; 0]);
}

#[tokio::test]
async fn failed_drain_keeps_the_lock_until_the_work_ends() {
    for has_outage in [false, true] {
        let server = Server::start();
        let (holder, work) = start("cancel_safety", &server, "0");
        holder.line("the work begins").await;
        holder.signal(Signal::TERM);
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert!(export_lock(&server).await.is_locked().await.unwrap());
        if has_outage {
            server.freeze();
        }
        drop(work);
        let (success, printed) = holder.exit().await;
        assert!(!success && printed.contains("guards in use: 1"), "{printed}");
    }
}

#[tokio::test]
async fn lazy_session_handles_sigterm() {
    let server = Server::start();
    let (program, _work) = start("errors", &server, "0");
    eventually(TIMEOUT, "the session is open", async || inboxes(&server).await == 1).await;
    program.stop(Signal::TERM).await;
}

#[tokio::test]
async fn sigterm_hands_the_record_to_the_waiter() {
    let server = Server::start();
    let (holder, _work) = start("leases", &server, "15");
    holder.line("the work begins").await;
    let (waiter, work) = start("leases", &server, "15");
    queued(&server, "invoice:42", 1).await;
    holder.signal(Signal::TERM);
    let (success, printed) = holder.exit().await;
    assert!(!success && printed.contains("interrupted"), "{printed}");
    drop(work);
    assert!(waiter.finish().await.contains("updated invoice 42"));
    assert_eq!(keys_left(&server).await, [""; 0]);
}

#[tokio::test]
async fn outage_cancels_the_work_on_the_record() {
    let server = Server::start();
    let (holder, _work) = start("leases", &server, "2");
    holder.line("the work begins").await;
    server.kill();
    let (success, printed) = holder.exit().await;
    assert!(!success && printed.contains("lost"), "{printed}");
}

#[tokio::test]
async fn next_process_repeats_the_tick_after_sigterm() {
    let server = Server::start();
    let tick = async |program: &Program| {
        let line = program.line("reading orders for ").await;
        line.split_once(", with").unwrap().0.to_owned()
    };
    let (old, _work) = start("leader", &server, "0");
    old.line("the work begins").await;
    let interrupted = tick(&old).await;
    old.stop(Signal::TERM).await;
    let (new, _work) = start("leader", &server, "0");
    new.line("the work begins").await;
    assert_eq!(tick(&new).await, interrupted);
}

#[tokio::test]
async fn periodic_job_outlives_an_outage() {
    let server = Server::start();
    let (program, work) = start("leader", &server, "0");
    program.line("the work begins").await;
    server.kill();
    drop(work);
    program.line("reminders: ").await;
    server.restart();
    let has_run_again = async || after(&program.printed(), "the work ends").len() > 1;
    eventually(TIMEOUT, "another tick runs", has_run_again).await;
    program.stop(Signal::TERM).await;
}

#[tokio::test]
async fn web_service_answers_its_request_after_sigterm() {
    let server = Server::start();
    let limit = Semaphore::new(&session(&server.url()).await, "tenant:a", 4).unwrap();
    let (service, work) = start("limits", &server, "10");
    let address = service.line("listening on ").await;
    let request = send(&address, "GET /", "a");
    service.line("the work begins").await;
    service.signal(Signal::TERM);
    until_closed(&address).await;
    assert_eq!(limit.usage().await.unwrap().used, 1);
    drop(work);
    assert!(head(&request).contains("200 ok"));
    service.finish().await;
    assert_eq!(limit.usage().await.unwrap().used, 0);
}

#[tokio::test]
async fn request_that_is_cut_at_the_deadline_leaves_no_permit() {
    let server = Server::start();
    let limit = Semaphore::new(&session(&server.url()).await, "tenant:a", 4).unwrap();
    let (service, _work) = start("limits", &server, "2");
    let _request = send(&service.line("listening on ").await, "GET /", "a");
    service.line("the work begins").await;
    service.stop(Signal::TERM).await;
    assert_eq!(limit.usage().await.unwrap().used, 0);
}

#[tokio::test]
async fn dropped_request_releases_its_permit() {
    let server = Server::start();
    let limit = Semaphore::new(&session(&server.url()).await, "tenant:a", 4).unwrap();
    let (service, _work) = start("limits", &server, "10");
    let request = send(&service.line("listening on ").await, "GET /", "a");
    service.line("the work begins").await;
    assert_eq!(limit.usage().await.unwrap().used, 1);
    drop(request);
    let is_free = async || limit.usage().await.unwrap().used == 0;
    eventually(TIMEOUT, "the permit is free", is_free).await;
}

#[tokio::test]
async fn web_service_refuses_until_redis_is_back() {
    let server = Server::start();
    let (service, work) = start("limits", &server, "1");
    drop(work);
    let address = service.line("listening on ").await;
    let get = || head(&send(&address, "GET /", "a"));
    eventually(TIMEOUT, "a request is served", async || get().contains("200 ok")).await;
    server.kill();
    assert!(get().contains("503 service unavailable"));
    server.restart();
    eventually(TIMEOUT, "the service recovers", async || get().contains("200 ok")).await;
}

#[tokio::test]
async fn blocking_work_keeps_its_permit_after_a_hang_up() {
    let server = Server::start();
    let limit = Semaphore::new(&session(&server.url()).await, "renders", 4).unwrap();
    let (service, work) = start("limits_blocking", &server, "25");
    let address = service.line("listening on ").await;
    let begun = || after(&service.printed(), "the work begins").len();
    let has_waiters = async || limit.usage().await.unwrap().waiting > 0;
    for _ in 0..3 {
        let clients: Vec<_> = (0..100).map(|_| send(&address, "GET /", "a")).collect();
        eventually(TIMEOUT, "the limit is full", async || begun() >= 4 && has_waiters().await)
            .await;
        drop(clients);
        eventually(TIMEOUT, "the handlers are dropped", async || !has_waiters().await).await;
        assert_eq!((begun(), limit.usage().await.unwrap().used), (4, 4));
    }
    service.signal(Signal::TERM);
    until_closed(&address).await;
    assert_eq!(limit.usage().await.unwrap().used, 4);
    drop(work);
    assert_eq!(after(&service.finish().await, "the work ends").len(), 4);
    assert_eq!(limit.usage().await.unwrap().used, 0);
}

#[tokio::test]
async fn blocking_service_answers_after_an_outage_and_sigterm() {
    let server = Server::start();
    let (service, work) = start("limits_blocking", &server, "25");
    let address = service.line("listening on ").await;
    server.kill();
    assert!(head(&send(&address, "GET /", "a")).contains("503 service unavailable"));
    server.restart();
    let request = send(&address, "GET /", "a");
    service.line("the work begins").await;
    service.signal(Signal::TERM);
    until_closed(&address).await;
    drop(work);
    assert!(head(&request).contains("200 ok"));
    service.finish().await;
}

#[tokio::test]
async fn blocking_service_exits_when_its_drain_fails() {
    let server = Server::start();
    let (service, _work) = start("limits_blocking", &server, "0");
    let _request = send(&service.line("listening on ").await, "GET /", "a");
    service.line("the work begins").await;
    service.signal(Signal::TERM);
    let (success, printed) = service.exit().await;
    assert!(!success && printed.contains("guards in use: 1"), "{printed}");
}
