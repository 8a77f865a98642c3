//! The room that a repair requires, for keys of all lengths. Each job has a key of its own, which needs the most.

use futures_util::{StreamExt, stream};
use leasehold::JobQueue;
use leasehold::queue::RepairError;
use leasehold_tests::scene::session;
use leasehold_tests::units::HOUR;
use leasehold_tests::{Server, is_soak};

use crate::resharding::ask;

const JOBS: &str = "lh1:queue:{q}:jobs";
const INDEXES: [&str; 3] = ["lh1:queue:{q}", "lh1:queue:{q}:due", "lh1:queue:{q}:oldest"];

/// Adds old keys with an expiry. Its arguments are the first number, the count and the size of the values.
const FILL_CACHE: &str = "redis.call('SET', 'model', string.rep('x', ARGV[3]))
    local value = redis.call('DUMP', 'model')
    for at = ARGV[1], ARGV[1] + ARGV[2] - 1 do redis.call('RESTORE', 'cache:' .. at, 3600000, value, 'IDLETIME', 100) end";

/// The number of jobs, and the length of their keys. Just above a power of two, Redis's tables and allocations waste most.
fn queues() -> Vec<(u32, usize)> {
    let lengths = [8, 36, 64, 100, 128, 200, 260, 400, 512];
    if is_soak() { lengths.map(|length| (16_500, length)).into() } else { vec![(8300, 512)] }
}

async fn damaged_queue(server: &Server, jobs: u32, key_length: usize) -> JobQueue {
    let queue = JobQueue::new(&session(&server.url()).await, "q").expect("valid");
    let push = async |key| {
        queue.push(&format!("{key:0key_length$}"), [b'x'; 200]).await.expect("room");
    };
    stream::iter(0..jobs).for_each_concurrent(100, push).await;
    queue.pause(HOUR).await.expect("a pause");
    ask::<()>(server, ("DEL", "lh1:queue:{q}:seen"));
    ask::<()>(server, ("DEL", &INDEXES));
    queue
}

fn memory(server: &Server, field: &str) -> u64 {
    ask::<redis::InfoDict>(server, ("INFO", "memory")).get(field).expect("a number")
}

fn leave_free(server: &Server, bytes: u64) {
    ask::<()>(server, ("CONFIG", "SET", "maxmemory", memory(server, "used_memory") + bytes));
}

fn evicting_server() -> Server {
    let builder = Server::builder().arg("--maxmemory-policy", "allkeys-lru");
    builder.arg("--lazyfree-lazy-user-del", "no").start() // Valkey would free deleted keys later.
}

#[tokio::test]
async fn repair_requires_twice_what_it_takes() {
    for (jobs, key_length) in queues() {
        let server = evicting_server();
        let queue = damaged_queue(&server, jobs, key_length).await;
        queue.repair(|_| {}).await.unwrap();
        let repaired = memory(&server, "used_memory");
        ask::<()>(&server, ("DEL", &INDEXES));
        let growth = repaired - memory(&server, "used_memory");
        println!("keys of {key_length} bytes: {} bytes for each job", growth / u64::from(jobs));
        leave_free(&server, 2 * growth);
        assert!(matches!(queue.repair(|_| {}).await, Err(RepairError::NoRoom)), "{key_length}");
    }
}

/// The cache of a full server grows until the repair is no longer refused.
#[tokio::test]
async fn repair_with_just_enough_room_loses_no_job() {
    for (jobs, key_length) in queues() {
        for (batch, value_bytes) in [(5000, 1), (50, 10_000)] {
            let server = evicting_server();
            let queue = damaged_queue(&server, jobs, key_length).await;
            let mut cached = 0;
            let repaired = loop {
                ask::<()>(&server, ("CONFIG", "SET", "maxmemory", 0));
                ask::<()>(&server, ("EVAL", FILL_CACHE, 0, cached, batch, value_bytes));
                cached += batch;
                leave_free(&server, 300_000);
                match queue.repair(|_| {}).await {
                    Err(RepairError::NoRoom) => {}
                    ended => break ended,
                }
            };
            let case =
                format!("keys of {key_length} bytes, {cached} cached values of {value_bytes}");
            println!("{case}: {} keys are left", ask::<u32>(&server, "DBSIZE"));
            assert_eq!(ask::<u32>(&server, ("HLEN", JOBS)), jobs, "{case}");
            assert_eq!(repaired.expect(&case), u64::from(jobs), "{case}");
        }
    }
}
