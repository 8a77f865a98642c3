//! A task that makes calls and then blocks its thread, or a runtime that nobody drives, fails no acquire of others.
//! This needs the threads of tokio, which a simulation lacks.

use std::sync::mpsc;

use futures_util::future::join_all;
use leasehold::{Mutex, Session, SessionBuilder};
use leasehold_tests::scene::{TIMEOUT, keys_left};
use leasehold_tests::units::MS;
use leasehold_tests::{FaultProxy, Server, eventually};
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

/// No call is sent again because its time is up.
fn patient(url: &str) -> SessionBuilder {
    let builder = Session::builder(url).expect("a URL");
    builder.response_timeout(2 * TIMEOUT).connect_timeout(2 * TIMEOUT)
}

fn mutex(session: &Session, name: &str) -> Mutex {
    Mutex::new(session, name).expect("a name")
}

async fn acquire_and_release(mutex: Mutex) {
    mutex.acquire_within(TIMEOUT).await.expect("it is free").release().await.expect("still held");
}

/// The task that the blocked thread keeps to itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stuck {
    /// The one that opens the connection.
    Connecting,
    /// The one that writes to it.
    Writing,
    /// The one that sends the queued calls. The connection still answers others.
    Gathering,
}

fn others_go_on(stuck: Stuck) {
    let (server, (unblock, unblocked)) = (Server::start(), mpsc::channel::<()>());
    let first = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let runtime = Builder::new_multi_thread().worker_threads(3).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let opener = if stuck == Stuck::Connecting { first.handle() } else { runtime.handle() };
    let opening = opener.spawn(patient(&server.url()).connect());
    let session = first.block_on(opening).expect("no panic").expect("a session");
    runtime.block_on(async move {
        let mut held = None;
        if stuck != Stuck::Connecting {
            acquire_and_release(mutex(&session, "scripts")).await;
            held = Some(mutex(&session, "held").acquire().await.expect("it is free"));
            sleep(100 * MS).await; // All tasks of the connection are idle.
        }
        let ((blocked, is_blocked), [a, b]) =
            (mpsc::channel(), ["a", "b"].map(|it| mutex(&session, it)));
        let blocking = tokio::spawn(async move {
            let calls = async {
                match stuck {
                    Stuck::Connecting => drop(a.is_locked().await),
                    Stuck::Writing => drop(a.acquire().await),
                    Stuck::Gathering => drop(tokio::join!(a.acquire(), b.acquire())),
                }
            };
            let block = async move {
                blocked.send(()).expect("the test waits");
                unblocked.recv().unwrap_or_default();
            };
            tokio::join!(biased; calls, block);
        });
        is_blocked.recv().expect("it blocks");
        let status = mutex(&session, "status");
        // Its tasks also keep tokio looking for I/O, which it stops if its only busy thread blocks.
        let chatter = async {
            loop {
                let status = status.clone();
                drop(tokio::spawn(async move { status.is_locked().await }));
                sleep(20 * MS).await;
            }
        };
        let others = join_all(["c", "d", "e"].map(|it| acquire_and_release(mutex(&session, it))));
        // A release that is still in the queue goes on too.
        let releasing = async {
            if let Some(held) = held.take_if(|_| stuck == Stuck::Gathering) {
                timeout(TIMEOUT, held.release()).await.expect("in time").expect("still held");
            }
        };
        tokio::select! {
            biased;
            () = chatter => {}
            _ = async { tokio::join!(releasing, others) } => {}
        }
        drop((held, unblock));
        blocking.await.expect("no panic");
        // I9: the copies that were stuck leave nothing behind.
        let is_clean =
            async || session.statistics().tracked == 0 && keys_left(&server).await.is_empty();
        eventually(TIMEOUT, "all is released", is_clean).await;
    });
}

#[test]
fn blocked_thread_fails_no_acquire_of_others() {
    for stuck in [Stuck::Connecting, Stuck::Writing, Stuck::Gathering] {
        println!("{stuck:?}");
        others_go_on(stuck);
    }
}

/// The idle runtime has begun to open a connection.
#[test]
fn idle_runtime_does_not_block_another() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let [idle, busy] =
        [(); 2].map(|()| Builder::new_current_thread().enable_all().build().unwrap());
    let session = busy.block_on(patient(proxy.url()).connect()).unwrap();
    let (lock, brief) = (mutex(&session, "a"), 300 * MS);
    busy.block_on(acquire_and_release(lock.clone()));
    proxy.black_hole(true);
    busy.block_on(lock.acquire_within(brief)).unwrap_err();
    idle.block_on(lock.acquire_within(brief)).unwrap_err();
    proxy.black_hole(false);
    proxy.cut();
    busy.block_on(acquire_and_release(mutex(&session, "b")));
}
