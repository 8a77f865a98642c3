//! Bursts of pushes on real threads and on several runtimes, which the simulation lacks.

use futures_util::future::{BoxFuture, join_all, try_join_all};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use leasehold_queue::{QueueOptions, Session, SessionBuilder};
use leasehold_tests::Authority;
use leasehold_tests::order::assert_keeps_order;
use tokio::runtime::{Builder, Runtime};

use super::*;

type Push = BoxFuture<'static, Result<(), PushError>>;

const MIB: usize = 1 << 20;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// A queue whose script has run on this runtime's connection.
async fn warm(session: &Session, name: &str) -> JobQueue {
    let options = QueueOptions::default().max_backlog(1 << 30);
    let queue = JobQueue::with_options(session, name, options).expect("valid");
    queue.push("warm", "").await.expect("a push");
    queue
}

/// Pushes to the key `a`, whose ids count up.
fn numbered(queue: &JobQueue, count: usize, bytes: usize) -> Vec<Push> {
    let push = |id: usize| {
        let queue = queue.clone();
        async move { queue.push_once("a", &id.to_string(), vec![0; bytes]).await.map(drop) }.boxed()
    };
    (0..count).map(push).collect()
}

/// The ids of the key `a`, which has to have `count` jobs.
async fn stored_ids(queue: &JobQueue, count: usize) -> Vec<u64> {
    let mut ids = Vec::new();
    let mut cursor = None;
    while ids.is_empty() || cursor.is_some() {
        let page = queue.jobs("a", cursor).await.expect("a page");
        ids.extend(page.jobs.iter().map(|job| job.id.parse::<u64>().expect("a number")));
        cursor = page.next;
    }
    assert_eq!(ids.len(), count);
    ids
}

/// Empties the server, and opens a session with a warm queue.
async fn start_afresh(server: &Server, builder: SessionBuilder) -> JobQueue {
    server.flushall().await;
    let builder = builder.connect_timeout(TIMEOUT).response_timeout(TIMEOUT);
    warm(&builder.connect().await.expect("a session"), "q").await
}

/// Begins more pushes than a line takes, on a runtime that then rests.
fn begin_and_rest(session: &Session) -> (Runtime, Vec<Push>) {
    let resting = runtime();
    let mut batch = numbered(&resting.block_on(warm(session, "resting")), 40, MIB);
    resting.block_on(async { assert!(batch.iter_mut().all(|it| it.now_or_never().is_none())) });
    (resting, batch)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn batch_keeps_its_order_on_many_threads() {
    let servers = [Server::start()];
    let [server] = &servers;
    let prepare = async || start_afresh(server, Session::builder(server.url()).unwrap()).await;
    for (count, bytes) in [(10_000, 100), (400, 100_000)] {
        let burst = async |queue: &JobQueue| {
            let batch = stream::iter(numbered(queue, count, bytes)).buffered(count / 2);
            batch.try_collect::<()>().await.unwrap();
            stored_ids(queue, count).await
        };
        assert_keeps_order(&servers, &prepare, burst).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_keeps_its_order_over_tls() {
    let servers = [Server::builder().tls(&Authority::new()).start()];
    let [server] = &servers;
    let prepare = async || {
        let builder = Session::builder(&server.client()).unwrap();
        start_afresh(server, builder).await
    };
    let burst = async |queue: &JobQueue| {
        try_join_all(numbered(queue, 6000, 100)).await.unwrap();
        stored_ids(queue, 6000).await
    };
    assert_keeps_order(&servers, prepare, burst).await;
}

#[test]
fn resting_runtime_holds_up_no_other_and_continues() {
    let server = Server::start();
    let other = runtime();
    let session = other.block_on(session(&server.url()));
    let (resting, batch) = begin_and_rest(&session);
    let push = async { try_join_all(numbered(&warm(&session, "other").await, 3, MIB)).await };
    other.block_on(async { timeout(TIMEOUT, push).await }).unwrap().unwrap();
    resting.block_on(try_join_all(batch)).unwrap();
}

#[test]
fn dropped_batches_of_resting_runtimes_hold_up_nothing() {
    let server = Server::start();
    let other = runtime();
    let session = other.block_on(session(&server.url()));
    let _resting = [(); 3].map(|()| begin_and_rest(&session).0);
    other.block_on(async {
        try_join_all(numbered(&warm(&session, "other").await, 20, MIB)).await.unwrap();
        timeout(TIMEOUT, session.drain(2 * TIMEOUT)).await.unwrap().unwrap();
    });
}

#[test]
fn end_of_a_runtime_fails_waiting_pushes_definitely() {
    let server = Server::start();
    let other = runtime();
    let session = other.block_on(session(&server.url()));
    let (resting, mut batch) = begin_and_rest(&session);
    drop(resting);
    for result in other.block_on(join_all(batch.split_off(4))) {
        let Err(PushError::Backend { source, .. }) = result else { panic!("{result:?}") };
        assert_eq!(source.kind(), BackendErrorKind::NoRuntime);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn begun_pushes_can_be_awaited_on_another_runtime() {
    let servers = [Server::start()];
    let [server] = &servers;
    let prepare = async || start_afresh(server, Session::builder(server.url()).unwrap()).await;
    let burst = async |queue: &JobQueue| {
        let mut batch = numbered(queue, 40, MIB);
        batch.retain_mut(|push| push.now_or_never().is_none());
        let other = std::thread::spawn(|| runtime().block_on(try_join_all(batch)));
        other.join().unwrap().unwrap();
        stored_ids(queue, 40).await
    };
    assert_keeps_order(&servers, prepare, burst).await;
}

/// Each round begins more pushes than the line's task sends, and drops as many, so the window never fills.
#[tokio::test]
async fn push_is_answered_while_others_keep_giving_up() {
    let server = Server::start();
    let queue = warm(&session(&server.url()).await, "q").await;
    let begin = |count, bytes| {
        let mut batch = numbered(&queue, count, bytes);
        assert!(batch.iter_mut().all(|it| it.now_or_never().is_none()));
        batch
    };
    let _sent_directly = begin(4, MIB);
    let impatient = async {
        loop {
            let _dropped = begin(500, 0);
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        pushed = timeout(TIMEOUT, queue.push("patient", "")) => pushed.unwrap().unwrap(),
        () = impatient => {}
    }
}

/// A busy runtime has few rounds. If the line sends less in each than direct pushes do, it never empties after a stall.
#[test]
fn line_with_replicas_sends_2000_pushes_per_round() {
    let server = Server::start();
    let (busy, observer) = (runtime(), runtime());
    let builder = Session::builder(server.url()).unwrap().response_timeout(TIMEOUT);
    let session = busy.block_on(builder.connect()).unwrap();
    drop(busy.block_on(warm(&session, "other")));
    let options = QueueOptions::default().wait_replicas(1, None);
    let queue = JobQueue::with_options(&session, "q", options).unwrap();
    let sent_directly = 1024;
    let mut batch = numbered(&queue, sent_directly + 2000, 0);
    busy.block_on(tokio::task::unconstrained(async {
        assert!(batch.iter_mut().all(|it| it.now_or_never().is_none()));
        tokio::task::yield_now().await;
    }));
    let has_all = async || queue.status().await.unwrap().jobs == batch.len() as u64;
    observer.block_on(eventually(TIMEOUT, "the session's thread sends them", has_all));
}
