//! The order of many calls of one task, on real threads.

use std::time::Duration;

use futures_util::future::try_join_all;
use leasehold::{FairLock, SessionBuilder};
use redis::InfoDict;

use crate::Server;
use crate::scene::TIMEOUT;

const MAX_BURSTS: usize = 5;

/// Checks that a `burst` of calls keeps its order. The burst returns a number for each call, and those have to ascend.
///
/// A session replaces a connection whose thread gets no CPU time, and then promises no order. So a burst is repeated if it
/// was out of order *and* a server accepted a connection meanwhile. `prepare` opens all connections that a burst needs.
///
/// # Panics
/// If calls overtake each other on one connection, or in every burst.
pub async fn assert_keeps_order<T>(
    servers: &[Server],
    prepare: impl AsyncFn() -> T,
    burst: impl AsyncFn(&T) -> Vec<u64>,
) {
    for _ in 0..MAX_BURSTS {
        let prepared = prepare().await;
        let before = accepted_connections(servers).await;
        let order = burst(&prepared).await;
        // Counting takes a connection to each server.
        let reconnects = accepted_connections(servers).await - before - servers.len();
        let overtaken = order.windows(2).filter(|pair| pair[0] > pair[1]).count();
        println!("{overtaken} calls overtaken, {reconnects} new connections");
        if overtaken == 0 {
            return;
        }
        assert!(reconnects > 0, "calls were overtaken on one connection");
    }
    panic!("calls were overtaken in each of {MAX_BURSTS} bursts");
}

/// Opens a session in which no waiter misses its turn on a busy machine, and connects it to the returned lock's server.
pub async fn patient_lock(builder: SessionBuilder) -> FairLock {
    let builder = builder.connect_timeout(TIMEOUT).response_timeout(TIMEOUT).grant_lease(TIMEOUT);
    let session = builder.connect().await.expect("a session");
    let lock = FairLock::new(&session, "burst").expect("a valid name");
    lock.is_locked().await.expect("a reply");
    lock
}

/// Polls 500 acquires in one task, which tokio interrupts after 128 operations. Returns their fencing tokens.
pub async fn acquire_in_a_burst(lock: &FairLock) -> Vec<u64> {
    let job = |_| {
        let acquiring = lock.acquire_within(Duration::from_secs(60));
        async { acquiring.await.map(|guard| guard.fencing_token().get()) }
    };
    let tokens = tokio::spawn(try_join_all((0..500).map(job))).await.expect("no panic");
    tokens.expect("all are granted")
}

async fn accepted_connections(servers: &[Server]) -> usize {
    let mut total = 0;
    for server in servers {
        let mut connection = server.connection().await;
        let info: InfoDict = redis::cmd("INFO").query_async(&mut connection).await.expect("INFO");
        total += info.get::<usize>("total_connections_received").expect("a count");
    }
    total
}
