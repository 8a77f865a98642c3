//! Acquires that wait in the process depend on a task of their runtime, which may be blocked, idle or gone.

use std::sync::mpsc;

use futures_util::future::join_all;
use leasehold::{Mutex, Session};
use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::units::MS;
use leasehold_tests::{Server, eventually};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

async fn mutex(server: &Server) -> Mutex {
    Mutex::new(&Session::connect(&server.url()).await.expect("a session"), "lock").expect("a name")
}

/// Lets 40 waiters time out, after which new acquires wait in the local queue.
async fn overload(mutex: &Mutex) {
    assert!(
        join_all((0..40).map(|_| mutex.acquire_within(50 * MS))).await.iter().all(Result::is_err)
    );
}

async fn nobody_waits(mutex: &Mutex) {
    let is_empty = async || mutex.queue().await.expect("an answer").length == 0;
    eventually(TIMEOUT / 2, "the queue is empty", is_empty).await;
}

#[test]
fn dropped_acquire_leaves_the_queue_although_its_runtime_is_idle() {
    let (server, idle, other) = (Server::start(), one_thread(), one_thread());
    let holder = other.block_on(mutex(&server));
    let _guard = other.block_on(holder.acquire()).expect("it is free");
    let waiting = idle.block_on(mutex(&server));
    idle.block_on(async {
        overload(&waiting).await;
        assert!(timeout(40 * MS, waiting.acquire()).await.is_err());
    });
    other.block_on(nobody_waits(&holder));
}

#[test]
fn runtime_that_ends_leaves_no_queue_behind() {
    let (server, ending, other) = (Server::start(), one_thread(), one_thread());
    let mutex = other.block_on(mutex(&server));
    let guard = other.block_on(mutex.acquire()).expect("it is free");
    ending.block_on(async {
        overload(&mutex).await;
        (0..500).for_each(|_| drop(tokio::spawn(mutex.acquire())));
        sleep(40 * MS).await;
    });
    drop(ending);
    other.block_on(async {
        nobody_waits(&mutex).await;
        guard.release().await.expect("still held");
        mutex.acquire().await.expect("it is free").release().await.expect("still held");
    });
}

#[test]
fn task_that_starts_a_queue_and_blocks_holds_up_no_other() {
    let (server, (unblock, unblocked)) = (Server::start(), mpsc::channel::<()>());
    let runtime = Builder::new_multi_thread().worker_threads(3).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let session = Session::connect(&server.url()).await.expect("a session");
        let lock = |number: u32| Mutex::new(&session, number.to_string()).expect("a name");
        let many: Vec<_> = (0..200).map(|number| lock(number).acquire_within(TIMEOUT)).collect();
        let (blocked, is_blocked) = mpsc::channel();
        let blocking = tokio::spawn(async move {
            let block = async move {
                blocked.send(()).expect("the test waits");
                unblocked.recv().unwrap_or_default();
            };
            let mut many: Vec<_> = many.into_iter().map(Box::pin).collect();
            many.iter_mut()
                .for_each(|acquire| drop(futures_util::FutureExt::now_or_never(acquire)));
            block.await;
        });
        is_blocked.recv().expect("it blocks");
        let guard = lock(999).acquire_within(TIMEOUT).await.expect("it is free");
        guard.release().await.expect("still held");
        drop(unblock);
        blocking.await.expect("no panic");
    });
}

#[test]
fn task_that_gives_up_in_a_queue_and_blocks_holds_up_no_other() {
    let (server, (unblock, unblocked)) = (Server::start(), mpsc::channel::<()>());
    let runtime = Builder::new_multi_thread().worker_threads(3).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let (mutex, (blocked, is_blocked)) = (mutex(&server).await, mpsc::channel());
        let (guard, waiting) = (mutex.acquire().await.expect("it is free"), mutex.clone());
        let blocking = tokio::spawn(async move {
            overload(&waiting).await;
            assert!(timeout(30 * MS, waiting.acquire()).await.is_err());
            blocked.send(()).expect("the test waits");
            unblocked.recv().unwrap_or_default();
        });
        is_blocked.recv().expect("it blocks");
        // Tokio stops looking for I/O if its only busy thread blocks.
        tokio::spawn(async {}).await.expect("no panic");
        guard.release().await.expect("still held");
        let next = mutex.acquire_within(TIMEOUT).await.expect("it is free");
        next.release().await.expect("still held");
        drop(unblock);
        blocking.await.expect("no panic");
    });
}
