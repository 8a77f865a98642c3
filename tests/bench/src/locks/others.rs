//! The locks of the other crates, except rslock.

use std::sync::Arc;
use std::time::Duration;

use distributed_lock_core::traits::{DistributedLock, LockHandle, LockProvider};
use distributed_lock_redis::RedisLockProvider;
use fred::prelude::{ClientLike, RedisClient, RedisConfig};
use fred::types::{ConnectionConfig, TcpConfig};
use tokio::task::block_in_place;

use super::{HOUR, LEASE, LEASE_MS};
use crate::load::Lock;

/// This crate blocks the thread while it waits.
pub struct Redlock(Arc<redlock::RedLock>, String);

impl Lock for Redlock {
    type Client = Arc<redlock::RedLock>;

    async fn connect(url: &str) -> Self::Client {
        Arc::new(redlock::RedLock::new(vec![url]))
    }

    fn new(redlock: &Self::Client, name: &str) -> Self {
        Self(redlock.clone(), name.to_owned())
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let acquire = || self.0.acquire(self.1.as_bytes(), LEASE_MS);
        let guard = block_in_place(acquire).expect("a lock");
        work.await;
        block_in_place(|| drop(guard));
    }
}

/// Its default lease of 10 ms would expire on a busy machine. The pause between two tries is the default.
pub struct RedisLock(Arc<tokio::sync::Mutex<redis_0_27::aio::MultiplexedConnection>>, String);

impl Lock for RedisLock {
    type Client = Arc<tokio::sync::Mutex<redis_0_27::aio::MultiplexedConnection>>;

    async fn connect(url: &str) -> Self::Client {
        let client = redis_0_27::Client::open(url).expect("a URL");
        let connection = client.get_multiplexed_async_connection().await.expect("a server");
        Arc::new(tokio::sync::Mutex::new(connection))
    }

    fn new(connection: &Self::Client, name: &str) -> Self {
        Self(connection.clone(), name.to_owned())
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let retry = redis_lock::DEFAULT_RETRY_DELAY;
        let options = redis_lock::LockAcrossOptions { ttl: LEASE, retry, duration: HOUR };
        let connections = [self.0.clone()];
        redis_lock::lock_across(&connections, &self.1, work, options).await.expect("a lock");
    }
}

/// With one server, this crate does not wait. So this asks again every 50 ms.
pub struct DistributedLockRedis(distributed_lock_redis::RedisDistributedLock);

impl Lock for DistributedLockRedis {
    type Client = RedisLockProvider;

    async fn connect(url: &str) -> RedisLockProvider {
        let config = RedisConfig::from_url(url).expect("a URL");
        let tcp = TcpConfig { nodelay: Some(true), ..TcpConfig::default() };
        let connection = ConnectionConfig { tcp, ..ConnectionConfig::default() };
        let client = RedisClient::new(config, None, Some(connection), None);
        client.init().await.expect("a server");
        RedisLockProvider::builder().client(client).build().await.expect("a provider")
    }

    fn new(provider: &RedisLockProvider, name: &str) -> Self {
        Self(provider.create_lock(name))
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let guard = loop {
            match self.0.try_acquire().await.expect("a reply") {
                Some(guard) => break guard,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        };
        work.await;
        guard.release().await.expect("a reply");
    }
}
