//! A process whose log stalls. That needs the global subscriber, which the tests of one process share.
//!
//! `logging_worker CASE URL URL URL`, with three servers for a quorum lock. Each case is a function below, and panics if
//! something is wrong.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::{Event, LockOptions, MultiLock, QuorumLock, QuorumOptions, Session};
use leasehold_tests::scene::{mutex, session};
use leasehold_tests::units::{MS, SECOND};
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::runtime::Builder;
use tokio::time::sleep;
use tracing::{Metadata, Subscriber, span};

/// Much longer than any case takes, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(40);

const LEASE: Duration = Duration::from_secs(4);

static IS_STALLED: AtomicBool = AtomicBool::new(false);

/// Writes for every step of a span, as the bridge from `tracing` to the crate `log` does.
struct Log;

impl Log {
    fn write(&self) {
        while IS_STALLED.load(Ordering::SeqCst) {
            thread::park();
        }
    }
}

impl Subscriber for Log {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        self.write();
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {
        self.write();
    }

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, _: &tracing::Event<'_>) {
        self.write();
    }

    fn enter(&self, _: &span::Id) {
        self.write();
    }

    fn exit(&self, _: &span::Id) {
        self.write();
    }

    fn try_close(&self, _: span::Id) -> bool {
        self.write();
        false
    }
}

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let (case, urls) = arguments.split_first().expect("CASE URL URL URL");
    thread::spawn(|| {
        thread::sleep(PATIENCE);
        eprintln!("the process hangs");
        std::process::exit(1);
    });
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    if case == "no-thread" {
        return runtime.block_on(report_without_a_thread(&urls[0]));
    }
    tracing::subscriber::set_global_default(Log).expect("the only subscriber");
    match &**case {
        "renew" => runtime.block_on(renew(&urls[0])),
        _ => runtime.block_on(cancel(urls)),
    }
    std::process::exit(0); // Dropping a guard would end its span on this thread.
}

/// The session's thread reports an event, loses a lock, and acquires a passing mutex. Meanwhile it renews another lock.
async fn renew(url: &str) {
    let builder = Session::builder(url).expect("a URL").held_long_after(SECOND);
    let session = builder.connect_timeout(LEASE).connect().await.expect("a session");
    let lock = |name, options| mutex(&session, name, options);
    let options = LockOptions::default();
    let kept = lock("kept", options.clone().lease(LEASE)).acquire().await.expect("it is free");
    let brief = lock("brief", options.clone().fixed(SECOND)).acquire().await.expect("it is free");
    let passing = lock("kept", options.wait_forever()).passing();
    IS_STALLED.store(true, Ordering::SeqCst);
    tokio::spawn(async move { passing.acquire().await.map(drop) });
    sleep(LEASE * 2).await;
    assert!(kept.is_held() && !brief.is_held());
    std::mem::forget(kept);
}

/// The sessions' threads are busy, so the task that works is the first to notice each loss. It has to drop the work.
async fn cancel(urls: &[String]) {
    let (blocked, is_blocked) = mpsc::channel();
    let busy_session = async |url: &String| {
        let blocked = blocked.clone();
        let builder = Session::builder(url).expect("a URL").held_long_after(MS);
        let builder = builder.connect_timeout(LEASE).on_event(move |event| {
            if matches!(event, Event::HeldLong { name, .. } if name.as_bytes() == b"block") {
                let blocked = blocked.clone();
                tokio::spawn(async move {
                    blocked.send(()).expect("the case waits");
                    thread::sleep(PATIENCE);
                });
            }
        });
        builder.connect().await.expect("a session")
    };
    let sessions = join_all(urls.iter().map(busy_session)).await;
    let lock = |name, lease| mutex(&sessions[0], name, LockOptions::default().lease(lease));
    let single = lock("single", LEASE).acquire().await.expect("it is free");
    let multi = MultiLock::of(&lock("short", LEASE)).and(&lock("long", PATIENCE));
    let multi = multi.acquire().await.expect("they are free");
    let options =
        QuorumOptions::default().each(LockOptions::default().lease(LEASE)).node_timeout(LEASE / 10);
    let quorum = QuorumLock::with_options(&sessions, "quorum", options).expect("legal options");
    let quorum = quorum.acquire().await.expect("it is free");
    // The third session goes on renewing, so the quorum lock has a hold to give up.
    for session in &sessions[..2] {
        let block = mutex(session, "block", LockOptions::default().lease(LEASE));
        std::mem::forget(block.acquire().await.expect("it is free"));
        is_blocked.recv().expect("it blocks");
    }
    IS_STALLED.store(true, Ordering::SeqCst);
    let work = async || {
        loop {
            sleep(10 * MS).await;
        }
    };
    let ended = tokio::join!(
        single.while_held(work()),
        multi.while_held(work()),
        quorum.while_held(work())
    );
    assert!(matches!(ended, (Err(_), Err(_), Err(_))));
    std::mem::forget(sessions);
}

/// The process has no address space left for the stack of a thread. It must still learn of a loss.
async fn report_without_a_thread(url: &str) {
    let (reported, reports) = mpsc::channel();
    let builder = Session::builder(url).expect("a URL").connect_timeout(LEASE);
    let builder = builder.on_event(move |event| drop(reported.send(event.clone())));
    let watched = builder.connect().await.expect("a session");
    let lock = mutex(&watched, "a", LockOptions::default().fixed(SECOND));
    let _guard = lock.acquire().await.expect("it is free");
    let _other = session(url).await; // It takes the stack that the C library may have kept.
    let pages = std::fs::read_to_string("/proc/self/statm").expect("Linux");
    let pages: u64 = pages.split(' ').next().and_then(|it| it.parse().ok()).expect("a size");
    let limit = Some(pages * rustix::param::page_size() as u64 + (1 << 20));
    setrlimit(Resource::As, Rlimit { current: limit, maximum: limit }).expect("a lower limit");
    assert!(thread::Builder::new().spawn(|| ()).is_err(), "a thread can still start");
    assert!(matches!(reports.recv(), Ok(Event::Lost { .. })));
    watched.shutdown(LEASE).await.expect("a clean shutdown");
}
