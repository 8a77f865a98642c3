//! Former holders and repeated calls. A process can't be frozen between two chosen instructions, so most of these tests call
//! the example's scripts themselves.

use leasehold::redis::{AsyncTypedCommands, Script, ToRedisArgs};
use leasehold_tests::{FaultProxy, Pick};

use super::{PROGRAM, Queue, key};
use crate::program::{Program, after};

const SOURCE: &str = include_str!("../../../src/bin/durable_queue.rs");
const FIRST: &str = "a 1 1 0";
const SECOND: &str = "a 2 1 0";

/// The Lua of an item in the example, after the pieces that it names.
fn lua(name: &str) -> String {
    let (_, item) = SOURCE.split_once(&format!(" {name}: ")).unwrap();
    let (head, rest) = item.split_once('"').unwrap();
    let names = head.split_once('{').unwrap_or_default().1.split_whitespace();
    let pieces: String = names.map(|name| lua(name.trim_end_matches(',')) + "\n").collect();
    pieces + rest.split_once('"').unwrap().0
}

/// Calls for the account `a`. Each returns the words of its reply, or the code of its error.
impl Queue {
    async fn claim(&self, token: u64) -> String {
        self.call("CLAIM", "dead", (token, true, 2, 100)).await // two attempts
    }

    async fn commit(&self, token: u64, job: &str) -> String {
        self.call("COMMIT", "balances:a", (token, job, token)).await
    }

    async fn reject(&self, token: u64, job: &str) -> String {
        self.call("FAIL", "unused", (token, job, "rejected", 1, 0)).await
    }

    async fn call(&self, name: &str, last_key: &str, arguments: impl ToRedisArgs) -> String {
        let script = Script::new(&lua(name));
        let mut call = script.key(&["due", "jobs:a", "fence:a", last_key].map(key));
        call.arg("a").arg(arguments);
        match call.invoke_async::<Vec<String>>(&mut self.redis.clone()).await {
            Ok(words) => words.join(" ").trim().to_owned(),
            Err(error) => error.code().unwrap().to_owned(),
        }
    }
}

async fn with_first_job_claimed() -> Queue {
    let queue = Queue::with_jobs(&format!("{FIRST}\n{SECOND}\n")).await;
    assert_eq!(queue.claim(1).await, format!("job {FIRST}"));
    queue
}

#[tokio::test]
async fn former_holder_changes_nothing() {
    let queue = with_first_job_claimed().await;
    for (token, job) in [(2, FIRST), (3, SECOND)] {
        assert_eq!(queue.claim(token).await, format!("job {job}"));
        assert_eq!(queue.commit(1, FIRST).await, "STALE");
        assert_eq!(queue.reject(1, FIRST).await, "STALE");
        assert_eq!(queue.claim(1).await, "STALE");
        assert_eq!(queue.commit(token, job).await, "");
    }
    assert_eq!(queue.list("balances:a").await, ["2", "3"]);
}

#[tokio::test]
async fn repeated_calls_remove_only_one_job() {
    let mut queue = with_first_job_claimed().await;
    queue.redis.lpush(key("jobs:a"), FIRST).await.unwrap(); // even if the next one is the same
    for _ in 0..3 {
        assert_eq!(queue.claim(1).await, format!("job {FIRST}"));
    }
    for _ in 0..3 {
        assert_eq!(queue.commit(1, FIRST).await, "");
        assert_eq!(queue.claim(1).await, "STALE");
    }
    assert_eq!(queue.list("jobs:a").await, [FIRST, SECOND]);

    assert_eq!(queue.claim(2).await, format!("job {FIRST}"));
    assert_eq!(queue.reject(2, FIRST).await, "");
    assert_eq!(queue.claim(3).await, "dead");
    assert_eq!(queue.claim(3).await, "STALE");
    assert_eq!(queue.list("jobs:a").await, [SECOND]);
}

#[tokio::test]
async fn job_removed_by_hand_spares_the_next_one() {
    let mut queue = with_first_job_claimed().await;
    assert_eq!(queue.claim(2).await, format!("job {FIRST}"));
    queue.redis.lrem(key("jobs:a"), 1, FIRST).await.unwrap();
    assert_eq!(queue.commit(2, FIRST).await, "STALE");
    assert_eq!(queue.claim(3).await, format!("job {SECOND}"));
}

#[tokio::test]
async fn lost_replies_neither_repeat_nor_lose_jobs() {
    for name in ["SUBMIT", "PICK", "CLAIM", "COMMIT", "RESCHEDULE"] {
        let mut queue = Queue::with_jobs("").await;
        let hash = Script::new(&lua(name)).load_async(&mut queue.redis).await.unwrap();
        let proxy = FaultProxy::to(&queue.server);
        proxy.cut_after_request(Pick::next(6).containing(hash)); // more than a job has attempts
        let jobs = format!("{FIRST}\n{SECOND}\n");
        Program::with_input(PROGRAM, proxy.url(), &["submit"], &jobs).finish().await;
        let worker = Program::with_input(PROGRAM, proxy.url(), &["work", "1"], "");
        queue.drained().await;
        assert_eq!(queue.list("balances:a").await, ["1", "2"], "{name}");
        assert_eq!(after(&worker.printed(), "started ").len(), 2, "{name}");
    }
}
