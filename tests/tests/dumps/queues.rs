//! Job queues. The jobs of a key have the ids `1` and `2`, and the key says what has become of the first one.

use std::sync::{Arc, Mutex};

use leasehold::queue::{Delivery, Failure, JobState, Pushed, Status, StoredJob};
use leasehold::{JobQueue, PartitionedQueue};
use leasehold_tests::eventually;
use leasehold_tests::units::{HOUR, MINUTE};

use crate::dump::Dump;
use crate::inventory::checks;
use crate::restored::{PATIENCE, Restored, minutes};

const MAIL: &str = "mail:{eu}";

const EVERY_STATE: [&str; 6] = [
    "queue:{mail%3A%7Beu%7D} :jobs :due :oldest :failed :seen :idle :pause",
    "fair:{mail%3A%7Beu%7D}=crashed :token",
    "fair:{mail%3A%7Beu%7D}=blocked:token",
    "fair:{mail%3A%7Beu%7D}=dead:token",
    "fair:{mail%3A%7Beu%7D}=delayed:token",
    "fair:{mail%3A%7Beu%7D}=done:token",
];

checks! {
    jobs_are_listed_with_their_states: "2f94ae4".., EVERY_STATE;
    every_job_is_delivered_in_order: "2f94ae4".., EVERY_STATE;
    ids_are_still_deduplicated: "2f94ae4".., EVERY_STATE;
    postponed_job_has_not_failed: "a758d6e".., ["fair:{mail%3A%7Beu%7D}=postponed:token"];
    push_wakes_an_idle_worker: "2f94ae4".., ["queue:{idle}:idle"];
    cleared_job_is_not_delivered: "2f94ae4".., ["queue:{cleared} :jobs :due :oldest :seen"];
    repaired_jobs_keep_their_order: "1eaa71d".., [
        "queue:{repaired} :jobs :due :oldest :seen :pause",
        "fair:{repaired}=\\xFFrepair:token",
    ];
    keys_stay_in_their_partitions: "1eaa71d".., [
        "queue:{orders%3Aé.0of3.*} :jobs :due :oldest :seen",
        "queue:{orders%3Aé.1of3.*} :jobs :due :oldest :seen",
        "queue:{orders%3Aé.2of3.*} :jobs :due :oldest :seen",
    ];
}

async fn jobs_are_listed_with_their_states(dump: &Dump) {
    let (_restored, queue) = restore(dump, MAIL).await;
    let mut keys = vec![
        "blocked 1 Blocked 1 0 no such user",
        "crashed 1 Running 0 2 -",
        "delayed 1 Delayed 1 0 try later",
        "waiting |é 1 Ready 0 0 -",
    ];
    // Each job counts with the bytes of its key, id and payload, plus 128.
    let (mut jobs, mut bytes) = (9, 1410);
    if dump.is_since("a758d6e") {
        keys.insert(3, "postponed 1 Delayed 0 0 -");
        (jobs, bytes) = (11, 1718);
    }
    assert_eq!(describe(&queue.first_jobs(None).await.expect("a reply").jobs), keys);
    let failed = describe(&queue.failed_jobs(None).await.expect("a reply").jobs);
    assert_eq!(failed, [keys[0], "dead 1 Dead 1 0 no such user", keys[2]]);

    let status = status(&queue).await;
    assert_eq!((status.jobs, status.bytes, status.keys), (jobs, bytes, keys.len() as u64));
    assert_eq!((status.blocked_keys, status.dead_letters, status.is_damaged), (1, 1, false));
    assert_eq!(status.resumes_in.map(minutes), Some(30));
    assert_eq!(status.oldest_age.map(minutes), Some(1));
}

async fn every_job_is_delivered_in_order(dump: &Dump) {
    let (restored, queue) = restore(dump, MAIL).await;
    let idle = "queue:{mail%3A%7Beu%7D}:idle";
    let stored = dump.pairs(idle);
    let log = Log::of(&queue);
    let is_idle = async || restored.members(idle).iter().any(|it| !stored.contains_key(it));
    eventually(PATIENCE, "the pause leaves the worker idle", is_idle).await;
    log.expect(&[]).await;

    restored.server.advance(30 * MINUTE);
    log.expect(&["waiting |é 1: 1", "waiting |é 2: 1", "waiting |é random: 1"]).await;
    until_no_job_runs(&queue, "waiting |é").await;
    // The lock of the running job expires.
    restored.server.advance(30 * MINUTE);
    log.expect(&["crashed 1: 1", "crashed 2: 1"]).await;
    until_no_job_runs(&queue, "crashed").await;
    restored.server.advance(12 * HOUR);
    let delayed = ["delayed 1: 2", "delayed 2: 1", "postponed 1: 1", "postponed 2: 1"];
    log.expect(&delayed[..if dump.is_since("a758d6e") { 4 } else { 2 }]).await;
    assert_eq!(queue.retry_all().await.expect("a reply"), 2);
    log.expect(&["blocked 1: 1", "blocked 2: 1", "dead 1: 1"]).await;
    until_empty(&queue).await;
    log.expect(&[]).await;
}

async fn ids_are_still_deduplicated(dump: &Dump) {
    let (restored, queue) = restore(dump, MAIL).await;
    restored.server.advance(47 * HOUR);
    for (key, id, expected) in [
        ("waiting |é", "2", Pushed::Known),
        ("blocked", "1", Pushed::Known),
        ("done", "1", Pushed::Known),
        ("done", "2", Pushed::Added),
        ("dead", "1", Pushed::Added),
    ] {
        assert_eq!(queue.push_once(key, id, "").await.expect("a reply"), expected, "{key} {id}");
    }
    restored.server.advance(HOUR);
    assert_eq!(queue.push_once("done", "1", "").await.expect("a reply"), Pushed::Added);
}

async fn postponed_job_has_not_failed(dump: &Dump) {
    let (_restored, queue) = restore(dump, MAIL).await;
    let job = queue.first_job("postponed").await.expect("a reply").expect("a job");
    assert!(matches!(job.state, JobState::Delayed(left) if minutes(left) == 12 * 60), "{job:?}");
    assert_eq!((job.attempts, job.error), (0, None));
}

/// An idle worker listens for only 10 s, so the clock is behind. The releases differ in the score that says so.
async fn push_wakes_an_idle_worker(dump: &Dump) {
    let restored = Restored::with_slow_clock(dump).await;
    let mut listener = restored.listen().await;
    let queue = JobQueue::new(&restored.session, "idle").expect("a name");
    queue.push("key", "").await.expect("a reply");
    let message = listener.message().await;
    assert_eq!(message[1..], ["4", "1", "1"]);
    assert!(dump.pairs("queue:{idle}:idle").keys().all(|worker| worker.starts_with(&message[0])));
}

/// A call of `clear` has ended after its first step.
async fn cleared_job_is_not_delivered(dump: &Dump) {
    assert_eq!(dump.pairs("queue:{cleared}:jobs").len(), 2);
    let (_restored, queue) = restore(dump, "cleared").await;
    let log = Log::of(&queue);
    until_empty(&queue).await;
    log.expect(&["key 2: 1"]).await;
}

async fn repaired_jobs_keep_their_order(dump: &Dump) {
    let (_restored, queue) = restore(dump, "repaired").await;
    let status = status(&queue).await;
    assert_eq!((status.is_damaged, status.resumes_in.map(minutes)), (false, Some(7 * 24 * 60)));
    queue.resume().await.expect("a reply");
    let log = Log::of(&queue);
    until_empty(&queue).await;
    log.expect(&["key 1: 1", "key 2: 1", "key 3: 1"]).await;
}

/// Only a key's own partition knows its ids.
async fn keys_stay_in_their_partitions(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let queue = PartitionedQueue::new(&restored.session, "orders:é", 3).expect("a queue");
    let mut expected = Vec::new();
    for key in (10..26).map(|number| format!("é{number}")) {
        for (id, pushed) in [("1", Pushed::Known), ("2", Pushed::Added)] {
            assert_eq!(
                queue.push_once(&key, id, payload(&key, id)).await.expect("a reply"),
                pushed
            );
            expected.push(format!("{key} {id}: 1"));
        }
    }
    let log = Log::default();
    let handler = log.handler();
    tokio::spawn(async move { queue.work(4, handler).await });
    log.expect(&Vec::from_iter(expected.iter().map(String::as_str))).await;
}

/// The key, id and attempt of each delivery that no check has looked at yet.
#[derive(Default)]
struct Log(Arc<Mutex<Vec<Delivered>>>);

struct Delivered {
    key: String,
    id: String,
    attempt: u32,
    payload: Vec<u8>,
}

type Done = std::future::Ready<Result<(), Failure>>;

impl Log {
    /// Starts a worker whose jobs succeed.
    fn of(queue: &JobQueue) -> Self {
        let log = Self::default();
        let (queue, handler) = (queue.clone(), log.handler());
        tokio::spawn(async move { queue.work(4, handler).await });
        log
    }

    fn handler(&self) -> impl Fn(Delivery) -> Done + Clone + use<> {
        let log = Arc::clone(&self.0);
        move |job| {
            let key = job.key().into();
            // `push` makes up an id.
            let id = if job.id().len() == 32 { "random" } else { job.id() }.into();
            let delivered =
                Delivered { key, id, attempt: job.attempt(), payload: job.payload().into() };
            log.lock().expect("no panic").push(delivered);
            std::future::ready(Ok(()))
        }
    }

    /// Waits for these deliveries, which are written as `KEY ID: ATTEMPT`. Only their keys are sorted.
    async fn expect(&self, expected: &[&str]) {
        let have_run = async || self.0.lock().expect("no panic").len() >= expected.len();
        eventually(PATIENCE, &format!("{expected:?} are delivered"), have_run).await;
        let mut jobs = std::mem::take(&mut *self.0.lock().expect("no panic"));
        jobs.sort_by(|a, b| a.key.cmp(&b.key));
        let runs = jobs.iter().map(|job| format!("{} {}: {}", job.key, job.id, job.attempt));
        assert_eq!(Vec::from_iter(runs), expected);
        for job in jobs {
            assert_eq!(job.payload, payload(&job.key, &job.id));
        }
    }
}

async fn restore(dump: &Dump, name: &str) -> (Restored, JobQueue) {
    let restored = Restored::from(dump).await;
    let queue = JobQueue::new(&restored.session, name).expect("a name").on_error(|_| {});
    (restored, queue)
}

async fn status(queue: &JobQueue) -> Status {
    queue.status().await.expect("a reply")
}

async fn until_empty(queue: &JobQueue) {
    eventually(PATIENCE, "the queue is empty", async || status(queue).await == Status::default())
        .await;
}

/// Otherwise a step of the clock could end the lock of a job that is being finished.
async fn until_no_job_runs(queue: &JobQueue, key: &str) {
    let is_done = async || queue.first_job(key).await.expect("a reply").is_none();
    eventually(PATIENCE, &format!("{key} has no job"), is_done).await;
}

fn payload(key: &str, id: &str) -> Vec<u8> {
    [b"\0\n 1|\xff", key.as_bytes(), id.as_bytes()].concat()
}

/// The key, id, state, attempts, crashes and error of each job, sorted.
fn describe(jobs: &[StoredJob]) -> Vec<String> {
    let mut rows = Vec::new();
    for job in jobs {
        let StoredJob { key, id, state, attempts, crashes, .. } = job;
        assert_eq!(job.payload, payload(key, id));
        let state: String = format!("{state:?}").chars().take_while(|it| *it != '(').collect();
        let error = job.error.as_deref().unwrap_or("-");
        rows.push(format!("{key} {id} {state} {attempts} {crashes} {error}"));
    }
    rows.sort();
    rows
}
