//! Uses every script of the job queue, for tests of the environment in which a session runs.

use leasehold_lua::queue::Calls;
use leasehold_lua::queue::repair::{INDEXES, START, Steps, Stray, field, stray};
use leasehold_lua::{Call, Keys};
use leasehold_queue::{Delivery, Failure, JobQueue, QueueOptions, Session};
use tokio::sync::mpsc::unbounded_channel;

use crate::eventually;
use crate::scene::TIMEOUT;

/// The suffixes of the Redis keys that have a queue's jobs and their indexes.
pub const LASTING_KEYS: [&str; 5] = ["", ":jobs", ":due", ":oldest", ":failed"];

const KEY: &str = "{a:b}=%\n";

/// The queue of this module.
#[must_use]
pub fn open(session: &Session) -> JobQueue {
    let options = QueueOptions::default().dead_letters();
    JobQueue::with_options(session, "all {of}", options).expect("valid").on_error(|_| {})
}

/// Returns that queue with the jobs that [`empty`] expects.
pub async fn fill(session: &Session) -> JobQueue {
    let queue = open(session);
    for (key, payload) in [(KEY, 0), (KEY, 255), (KEY, 1), ("cleared", 2)] {
        queue.push_once(key, &payload.to_string(), [payload]).await.expect("a push");
    }
    queue
}

/// Empties that queue, as a worker and as an operator.
pub async fn empty(queue: &JobQueue) {
    queue.pause(TIMEOUT).await.expect("a pause");
    assert_eq!(queue.clear("cleared").await.expect("a reply"), 1);
    queue.resume().await.expect("a reply");
    let (begun, mut runs) = unbounded_channel();
    let handler = async move |job: Delivery| {
        begun.send(job.payload()[0])?;
        if job.payload() == [255] { Err(Failure::permanent("no")) } else { Ok(()) }
    };
    let is_idle = async || queue.status().await.expect("a status").jobs == 0;
    let operate = async {
        eventually(TIMEOUT, "the jobs run", is_idle).await;
        assert_eq!(queue.retry_all().await.expect("a reply"), 1);
        eventually(TIMEOUT, "the dead letter runs", is_idle).await;
    };
    tokio::select! {
        _ = queue.work(2, handler) => {}
        () = operate => {}
    }
    assert_eq!(Vec::from_iter(std::iter::from_fn(|| runs.try_recv().ok())), [0, 255, 1, 255]);
    let letter = queue.failed_jobs(None).await.expect("a page").jobs.remove(0);
    assert!(letter.key == KEY && queue.delete(&letter).await.expect("a reply"));
}

/// Both of these.
pub async fn fill_and_empty(session: &Session) {
    empty(&fill(session).await).await;
}

/// Calls of every script of a repair, for an empty, paused queue. They leave one job in the key `a`.
#[must_use]
pub fn repair_calls(queue: &Calls, lock: &Keys, token: u64) -> Vec<Call> {
    let mut steps = Steps::new(queue, lock, token);
    let job = [field("a", 1_000_000_000_000_000)];
    vec![
        steps.store(&job, &[b"1 0 0 0 1 0\nip"]),
        steps.scan(START, false),
        stray(queue.jobs_key(), Stray::Scan(START)),
        stray(queue.jobs_key(), Stray::Read(&job)),
        steps.dead_letters(&job),
        steps.unlist(0, "a"),
        steps.restore(0, None, &job),
        steps.totals(None),
        steps.index(START),
        steps.prune(INDEXES[0], &(0, Vec::new())),
    ]
}
