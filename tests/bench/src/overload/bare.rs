//! The least that a semaphore on Redis needs: two scripts on a sorted set. It has no queue, and renews nothing.

use std::sync::LazyLock;
use std::time::Duration;

use redis::Script;
use redis::aio::MultiplexedConnection;

use super::clients::WAIT;
use crate::locks::{self, LEASE};

static ACQUIRE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local now = tonumber(redis.call('TIME')[1])
        redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
        if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return 0 end
        return redis.call('ZADD', KEYS[1], now + ARGV[3], ARGV[1])",
    )
});
static RELEASE: LazyLock<Script> =
    LazyLock::new(|| Script::new("return redis.call('ZREM', KEYS[1], ARGV[1])"));

/// How often a request asks for a permit, as with rslock.
const ATTEMPTS: u32 = 3;

#[derive(Clone)]
pub struct BareSemaphore {
    connection: MultiplexedConnection,
    limit: u32,
}

impl BareSemaphore {
    pub async fn connect(url: &str, limit: u32) -> Self {
        // A reply that has timed out would leave its permit behind.
        let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
        let client = locks::client(url);
        let connection = client.get_multiplexed_async_connection_with_config(&config).await;
        let semaphore = Self { connection: connection.expect("a server"), limit };
        // The first use loads the scripts.
        semaphore.run(&format!("process {}", fastrand::u64(..)), async {}).await;
        semaphore
    }

    /// Runs the work if it gets a permit. The random pauses between its attempts fit the wait of the other limiters.
    pub async fn run(&self, name: &str, work: impl Future<Output = ()>) {
        let (id, mut connection) = (fastrand::u64(..), self.connection.clone());
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(Duration::mul_f64(WAIT / 2, fastrand::f64())).await;
            }
            let mut acquire = ACQUIRE.key(name);
            acquire.arg(id).arg(self.limit).arg(LEASE.as_secs());
            if acquire.invoke_async(&mut connection).await.expect("a reply") {
                work.await;
                let mut release = RELEASE.key(name);
                return release.arg(id).invoke_async(&mut connection).await.expect("a reply");
            }
        }
    }
}
