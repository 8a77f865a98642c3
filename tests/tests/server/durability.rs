//! A session keeps a job or a lock, or refuses it. This file has the rule for pushes, and what a session can't check.

mod evictions;
mod replicas;

use leasehold::{BackendError, BackendErrorKind, Event, LockOptions, Session, Severity, Subject};
use leasehold_queue::{JobQueue, PushError, QueueOptions};
use leasehold_tests::observe::server_without;
use leasehold_tests::scene::{EventLog, TIMEOUT, mutex, run_command, session_with_timeout};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{Server, acl, eventually, job_queue};
use tokio::time::sleep;

async fn open(url: &str) -> (Session, EventLog) {
    session_with_timeout(url, 2 * SECOND).await
}

async fn accepting_loss(server: &Server) -> Session {
    let builder =
        Session::builder(server.url()).expect("a working server").connect_timeout(TIMEOUT);
    builder.accept_data_loss().connect().await.expect("a working server")
}

fn queue(session: &Session) -> JobQueue {
    JobQueue::new(session, "q").expect("a working server")
}

async fn set(server: &Server, name: &str, value: &str) {
    run_command(server, &["CONFIG", "SET", name, value]).await;
}

#[track_caller]
fn assert_refusal(error: &BackendError, kind: BackendErrorKind, setting: &str) {
    let text = error.to_string();
    assert_eq!(error.kind(), kind, "{text}");
    assert!(text.contains(setting) && text.contains("accept_data_loss"), "{text}");
}

#[track_caller]
fn assert_push_refused(pushed: Result<(), PushError>, kind: BackendErrorKind, setting: &str) {
    let Err(PushError::Backend { source, .. }) = pushed else { panic!("{pushed:?}") };
    assert_refusal(&source, kind, setting);
}

fn unchecked(events: &EventLog) -> Vec<String> {
    let reason = |it| if let Event::Unchecked { reason, .. } = it { Some(reason) } else { None };
    events.all().into_iter().filter_map(reason).collect()
}

#[tokio::test]
async fn push_is_refused_until_the_setting_is_changed() {
    for (name, bad, good) in
        [("appendonly", "no", "yes"), ("maxmemory-policy", "allkeys-lru", "noeviction")]
    {
        let server = Server::builder().arg("--maxmemory", "100mb").start();
        set(&server, name, bad).await;
        let (session, _) = open(&server.url()).await;
        let queue = queue(&session);
        for _ in 0..3 {
            assert_push_refused(queue.push("a", "").await, BackendErrorKind::NotDurable, name);
        }
        assert_eq!(server.dbsize().await, 0);
        assert_eq!(session.preflight().await.unwrap().worst(), Severity::Warning);
        set(&server, name, good).await;
        queue.push("a", "").await.unwrap();
        assert!(session.preflight().await.unwrap().worst() < Severity::Warning);
        set(&server, name, bad).await;
        eventually(3 * SECOND, "a refusal", async || queue.push("a", "").await.is_err()).await;
    }
}

#[tokio::test]
async fn new_incarnation_is_checked_before_its_first_push() {
    let server = Server::builder().arg("--appendonly", "no").start();
    set(&server, "appendonly", "yes").await;
    let (session, events) = open(&server.url()).await;
    queue(&session).push("a", "").await.unwrap();
    server.restart();
    let has_noticed = async || events.count(|it| matches!(it, Event::Grace { .. })) == 1;
    eventually(TIMEOUT, "the grace", has_noticed).await;
    let pushed = queue(&session).push("a", "").await;
    assert_push_refused(pushed, BackendErrorKind::NotDurable, "--appendonly yes");
}

#[tokio::test]
async fn workers_and_operators_are_never_refused() {
    let server = Server::builder().arg("--appendonly", "no").start();
    set(&server, "maxmemory-policy", "allkeys-lru").await;
    set(&server, "maxmemory", "100mb").await;
    job_queue::fill(&accepting_loss(&server).await).await;
    let queue = job_queue::open(&open(&server.url()).await.0);
    assert!(queue.push("a", "").await.is_err());
    job_queue::empty(&queue).await;
    assert_eq!(queue.status().await.unwrap().jobs, 0);
}

#[tokio::test]
async fn healthy_server_gets_no_call_for_an_acquire_and_no_report() {
    let server = Server::builder().arg("--maxmemory", "100mb").start();
    acl::user(&server, "app", "").await;
    let (session, events) = open(&acl::url(&server, "app")).await;
    server.reset_stats().await;
    for _ in 0..500 {
        let guard = mutex(&session, "m", LockOptions::default()).acquire().await.unwrap();
        guard.release().await.unwrap();
        queue(&session).push("a", "").await.unwrap();
    }
    assert!(server.command_calls().await.of(&["info"]) < 50);
    assert_eq!((events.all(), acl::refused(&server, "app").await), (vec![], vec![]));
}

#[tokio::test]
async fn what_cannot_be_read_is_reported_once_and_refuses_nothing() {
    let (forbidding, hiding) = (Server::start(), server_without(&["INFO"]));
    acl::user(&forbidding, "app", "").await;
    acl::change(&forbidding, "app", "-info").await;
    for (server, url) in [(&forbidding, acl::url(&forbidding, "app")), (&hiding, hiding.url())] {
        set(server, "appendonly", "no").await;
        let (session, events) = open(&url).await;
        for _ in 0..25 {
            queue(&session).push("a", "").await.unwrap();
            sleep(100 * MS).await;
        }
        let reasons = unchecked(&events);
        assert!(reasons.len() == 1 && reasons[0].contains("+info"), "{reasons:?}");
    }
}

#[tokio::test]
async fn missing_grace_is_reported() {
    let server = Server::start();
    acl::user_with(&server, "app", "~lh1:mutex:* &* +@all").await;
    let (session, events) = open(&acl::url(&server, "app")).await;
    let _guard = mutex(&session, "m", LockOptions::default()).acquire().await.unwrap();
    sleep(2500 * MS).await;
    let reasons = unchecked(&events);
    assert!(reasons.len() == 1 && reasons[0].contains("restarted"), "{reasons:?}");
    let found = session.preflight().await.unwrap();
    assert!(found.about(Subject::Persistence).any(|it| it.text.contains("no grace")), "{found}");
}

#[tokio::test]
async fn chosen_replicas_stand_in_for_the_file() {
    let (master, _replica) = replicas::pair(Server::builder().arg("--appendonly", "no")).await;
    let (session, _) = open(&master.url()).await;
    let with = |count| {
        let options = QueueOptions::default().wait_replicas(count, None);
        JobQueue::with_options(&session, "q", options).unwrap()
    };
    with(1).push("a", "").await.unwrap();
    for queue in [with(0), queue(&session)] {
        assert_push_refused(queue.push("a", "").await, BackendErrorKind::NotDurable, "appendonly");
    }
}
