//! A latch, a multi-lock and a read-write lock of bare commands. Each step is one atomic call, and every key expires. They
//! have no queue, renewals or fencing tokens, and don't recover from a lost message.

use std::sync::LazyLock;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, PushInfo, Script, Value, cmd};
use tokio::sync::broadcast;

use crate::locks::client;

macro_rules! scripts {
    ($($name:ident = $source:literal;)*) => {$(
        static $name: LazyLock<Script> = LazyLock::new(|| Script::new($source));
    )*};
}

scripts! {
    COUNT_DOWN = "
        if redis.call('SADD', KEYS[2], ARGV[1]) == 0 then return 0 end
        redis.call('PEXPIRE', KEYS[2], '30000')
        if redis.call('DECR', KEYS[1]) == 0 then redis.call('PUBLISH', 'changes', KEYS[1]) end
        return 1";
    LOCK_ALL = "
        if redis.call('EXISTS', unpack(KEYS)) > 0 then return 0 end
        for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1], 'PX', '30000') end
        return 1";
    UNLOCK_ALL = "
        local held = 1
        for _, key in ipairs(KEYS) do
            if redis.call('GET', key) == ARGV[1] then redis.call('DEL', key) else held = 0 end
        end
        return held";
    READ = "
        if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end
        redis.call('ZADD', KEYS[2], redis.call('TIME')[1] + 30, ARGV[1])
        redis.call('PEXPIRE', KEYS[2], '30000')
        return 1";
    WRITE = "
        redis.call('ZREMRANGEBYSCORE', KEYS[2], '-inf', redis.call('TIME')[1])
        if redis.call('EXISTS', KEYS[1], KEYS[2]) > 0 then return 0 end
        redis.call('SET', KEYS[1], ARGV[1], 'PX', '30000')
        return 1";
    END_WRITE = "
        if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
        redis.call('DEL', KEYS[1])
        redis.call('PUBLISH', 'changes', KEYS[1])
        return 1";
}

const WRITER: &str = "writer";
const READERS: &str = "readers";

/// One connection, whose subscription all waiters share.
pub struct Bare {
    redis: MultiplexedConnection,
    changes: broadcast::Sender<PushInfo>,
}

impl Bare {
    pub async fn connect(url: &str) -> Self {
        let changes = broadcast::Sender::new(16);
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let config = config.set_push_sender(changes.clone());
        let client = client(&format!("{url}?protocol=resp3"));
        let redis = client.get_multiplexed_async_connection_with_config(&config).await;
        let mut redis = redis.expect("a server");
        redis.subscribe("changes").await.expect("a subscription");
        Self { redis, changes }
    }

    pub async fn arm(&self, latch: &str, count: usize) {
        let reply = self.ask(cmd("SET").arg(latch).arg(count).arg(&["NX", "PX", "30000"])).await;
        assert_eq!(reply, Value::Okay);
    }

    pub async fn count_down(&self, latch: &str, job: usize) {
        assert!(self.call(&COUNT_DOWN, &[latch, &format!("{latch}:jobs")], job as u64).await);
    }

    pub async fn wait(&self, latch: &str) {
        let mut changes = self.changes.subscribe();
        let text = |text: &str| Value::BulkString(text.into());
        if self.ask(cmd("GET").arg(latch)).await != text("0") {
            while !changes.recv().await.expect("a message").data.contains(&text(latch)) {}
        }
    }

    /// Holds all these locks during the work. While one is busy, it tries again every millisecond.
    pub async fn hold_all(&self, names: &[&str], work: impl Future<Output = ()>) {
        let id = fastrand::u64(..);
        while !self.call(&LOCK_ALL, names, id).await {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        work.await;
        assert!(self.call(&UNLOCK_ALL, names, id).await, "a lock has expired");
    }

    pub async fn read(&self, work: impl Future<Output = ()>) {
        let id = fastrand::u64(..);
        let mut changes = self.changes.subscribe();
        while !self.call(&READ, &[WRITER, READERS], id).await {
            changes.recv().await.expect("a message");
        }
        work.await;
        assert_eq!(self.ask(cmd("ZREM").arg(READERS).arg(id)).await, Value::Int(1));
    }

    /// The lock has to be free.
    pub async fn write(&self, work: impl Future<Output = ()>) {
        let id = fastrand::u64(..);
        assert!(self.call(&WRITE, &[WRITER, READERS], id).await, "the lock is busy");
        work.await;
        assert!(self.call(&END_WRITE, &[WRITER], id).await, "the lock has expired");
    }

    async fn ask(&self, command: &Cmd) -> Value {
        command.query_async(&mut self.redis.clone()).await.expect("a reply")
    }

    async fn call(&self, script: &Script, keys: &[&str], id: u64) -> bool {
        script.key(keys).arg(id).invoke_async(&mut self.redis.clone()).await.expect("a reply")
    }
}
