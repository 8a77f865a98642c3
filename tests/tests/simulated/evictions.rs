//! With default options, an eviction gives no second holder, however fast the server fills and empties again.

use std::time::Duration;

use leasehold_mutex::{AcquireError, BackendErrorKind, LockOptions, Mutex, Session};
use leasehold_simulation::{Network, Process, Server, simulate};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

/// The session assumes that a server fills no faster.
const BYTES_PER_MS: u64 = 1_000_000;

/// Fills the server at that rate, evicts all locks, and has room again at once.
async fn burst(server: &Server, room_ms: u64, limit: u64) {
    for ms in (0..room_ms).rev() {
        server.show_memory(limit - ms * BYTES_PER_MS, limit);
        sleep(MS).await;
    }
    server.snapshot().keys().for_each(|key| server.evict(key));
    server.show_memory(limit - room_ms * BYTES_PER_MS, limit);
}

#[test]
fn rivals_get_the_lock_only_after_its_holder_knows() {
    for seed in 0..200 {
        simulate(seed, move || async move {
            let mut random = fastrand::Rng::with_seed(seed);
            let network = Network::new(seed);
            let server = network.add_server("server", seed);
            let room_ms = random.choice([1, 20, 400, 3_000]).unwrap();
            let limit = 2 * room_ms * BYTES_PER_MS;
            server.show_memory(limit / 2, limit);
            network.set_round_trip(random.u32(0..40) * MS);
            let process = Process::new("test", &network);
            let mut lock = async || {
                let lease = random.choice([SECOND, 5 * SECOND, 30 * SECOND]).unwrap();
                let session =
                    process.run(Box::pin(Session::connect("redis://server/"))).await.unwrap();
                Mutex::with_options(&session, "m", LockOptions::default().lease(lease)).unwrap()
            };
            let (holder, trying, waiting) = (lock().await, lock().await, lock().await);
            let guard = process.run(holder.acquire()).await.unwrap();
            let start = Instant::now();
            let compete = async |lock: &Mutex, wait: Duration| loop {
                assert!(start.elapsed() < MINUTE, "seed {seed}: the refusals don't end");
                match process.run(lock.acquire_within(wait)).await {
                    Ok(_) => return assert!(!guard.is_held(), "seed {seed}: two holders"),
                    Err(AcquireError::TimedOut { .. }) => {}
                    Err(AcquireError::Backend { source, .. }) => {
                        assert_eq!(source.kind(), BackendErrorKind::OutOfMemory, "seed {seed}");
                    }
                    Err(error) => panic!("seed {seed}: {error}"),
                }
                sleep(if guard.is_held() { 10 * MS } else { SECOND }).await;
            };
            let delay = random.u32(0..2_000) * MS;
            let evict = async {
                sleep(delay).await;
                burst(&server, room_ms, limit).await;
            };
            tokio::join!(compete(&trying, Duration::ZERO), compete(&waiting, 5 * SECOND), evict);
        });
    }
}
