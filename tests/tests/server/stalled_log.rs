//! A callback or a log that blocks, as when nobody reads standard error. The simulation has no thread for them.

use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use leasehold::{Event, LockOptions, Semaphore, Session, SessionBuilder};
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scene::{EventLog, TIMEOUT, is_loss, keys_left, mutex};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{FaultProxy, Server, eventually};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

const LEASE: Duration = Duration::from_secs(4);

fn builder(url: &str) -> SessionBuilder {
    Session::builder(url).expect("a URL").connect_timeout(TIMEOUT / 2)
}

/// A session whose callback blocks until `resume` is set, and then passes its events on.
struct Stalled {
    session: Session,
    resume: Arc<OnceLock<()>>,
    events: UnboundedReceiver<Event>,
}

impl Stalled {
    async fn open(url: &str) -> Self {
        let resume = Arc::new(OnceLock::new());
        let resumed = resume.clone();
        let (sender, events) = unbounded_channel();
        let builder = builder(url).on_event(move |event| {
            resumed.wait();
            drop(sender.send(event.clone()));
        });
        Self { session: builder.connect().await.expect("a session"), resume, events }
    }

    async fn next_event(&mut self) -> Event {
        timeout(TIMEOUT, self.events.recv()).await.expect("an event").expect("a callback")
    }
}

#[tokio::test]
async fn blocked_callback_delays_only_its_own_events() {
    let (server, others) = (Server::start(), EventLog::default());
    let mut stalled = Stalled::open(&server.url()).await;
    let _healthy = others.record(builder(&server.url())).connect().await.unwrap();
    let lock = mutex(&stalled.session, "a", LockOptions::default().lease(LEASE));
    let guard = lock.acquire().await.unwrap();
    kill_connections(&server, "pubsub").await;
    eventually(TIMEOUT, "the other reports", async || others.all().contains(&Event::InboxUp)).await;
    sleep(LEASE * 3 / 2).await;
    assert!(guard.is_held());
    stalled.resume.set(()).unwrap();
    assert_eq!(stalled.next_event().await, Event::InboxDown);
    assert_eq!(stalled.next_event().await, Event::InboxUp);
    guard.release().await.unwrap();
}

#[tokio::test]
async fn guard_notices_an_outage_beside_a_blocked_callback() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let mut stalled = Stalled::open(proxy.url()).await;
    let lock = mutex(&stalled.session, "a", LockOptions::default().lease(LEASE));
    let guard = lock.acquire().await.unwrap();
    // In a task of its own, this future is polled only if the session wakes it.
    let lost = tokio::spawn(guard.lost());
    proxy.black_hole(true);
    timeout(LEASE + TIMEOUT, lost).await.expect("the guard notices").unwrap();
    stalled.resume.set(()).unwrap();
    while !is_loss(&stalled.next_event().await) {}
}

#[tokio::test]
async fn shutdown_ends_beside_a_blocked_callback() {
    let server = Server::start();
    let stalled = Stalled::open(&server.url()).await;
    let _guard = mutex(&stalled.session, "a", LockOptions::default()).acquire().await.unwrap();
    timeout(TIMEOUT, stalled.session.shutdown(Duration::MAX)).await.expect("it ends").unwrap();
    assert_eq!(keys_left(&server).await, [""; 0]);
    stalled.resume.set(()).unwrap();
}

#[tokio::test]
async fn shutdown_waits_for_a_slow_callback() {
    let server = Server::start();
    let (sender, events) = unbounded_channel();
    let builder = builder(&server.url()).on_event(move |event| {
        thread::sleep(20 * MS);
        drop(sender.send(event.clone()));
    });
    let session = builder.connect().await.unwrap();
    let mut guards = Vec::new();
    for name in 0..20 {
        let lock = mutex(&session, &name.to_string(), LockOptions::default());
        guards.push(lock.acquire().await.unwrap());
    }
    session.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(events.len(), guards.len());
}

/// The loss of the first lock keeps the session's queue of events blocked.
#[tokio::test]
async fn events_of_a_call_are_reported_during_it() {
    let server = Server::start();
    let resume = Arc::new(OnceLock::new());
    let resumed = resume.clone();
    let (sender, mut events) = unbounded_channel();
    let builder = builder(&server.url()).on_event(move |event| {
        drop(sender.send((event.clone(), thread::current().id())));
        if is_loss(event) {
            resumed.wait();
        }
    });
    let session = builder.connect().await.unwrap();
    let _lost = mutex(&session, "a", LockOptions::default().fixed(SECOND)).acquire().await.unwrap();
    assert!(is_loss(&timeout(TIMEOUT, events.recv()).await.unwrap().unwrap().0));
    let _permit = Semaphore::new(&session, "b", 1).unwrap().acquire().await.unwrap();
    drop(Semaphore::new(&session, "b", 2).unwrap().try_acquire().await.unwrap());
    let (event, thread) = events.try_recv().unwrap();
    assert!(matches!(event, Event::LimitDiffers { .. }) && thread == thread::current().id());
    resume.set(()).unwrap();
}

fn run_worker(case: &str) {
    let servers = [Server::start(), Server::start(), Server::start()];
    let mut program = Command::new(env!("CARGO_BIN_EXE_logging_worker"));
    let output = program.arg(case).args(servers.iter().map(Server::url)).output();
    let output = output.expect("the program");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn locks_are_renewed_beside_a_blocked_log() {
    run_worker("renew");
}

#[test]
fn work_is_cancelled_beside_a_blocked_log() {
    run_worker("cancel");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn loss_is_reported_if_no_thread_can_start() {
    run_worker("no-thread");
}
