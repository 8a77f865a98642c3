//! The guide's recipe for fencing data in Redis. The scripts come from the page itself.

use leasehold::redis::aio::MultiplexedConnection;
use leasehold::redis::{AsyncTypedCommands, Script};
use leasehold::{Mutex, MutexGuard};
use leasehold_tests::Server;
use leasehold_tests::markdown::code_blocks;
use leasehold_tests::scene::session;

const PAGE: &str = include_str!("../../../crates/leasehold/src/guide/loss_and_fencing.md");

fn lua_block(index: usize) -> Script {
    Script::new(code_blocks(PAGE, "lua")[index])
}

struct Holder {
    guard: MutexGuard,
    redis: MultiplexedConnection,
}

impl Holder {
    /// Takes the lock from the former holder, which carries on as if it had been frozen.
    async fn take_over(server: &Server) -> Self {
        let mutex = Mutex::new(&session(&server.url()).await, "counter").unwrap();
        mutex.force_release(|_| true).await.unwrap();
        Self { guard: mutex.acquire().await.unwrap(), redis: server.connection().await }
    }

    async fn claim(&mut self) -> Option<u64> {
        let script = lua_block(0);
        let mut call = script.key("fence");
        call.arg(self.guard.fencing_token().get()).arg(600_000);
        call.invoke_async(&mut self.redis).await.unwrap()
    }

    async fn read(&mut self) -> isize {
        self.redis.get_int("counter").await.unwrap().unwrap_or(0)
    }

    async fn write(&mut self, turn: u64, step: u32, value: isize) -> String {
        let script = lua_block(1);
        let mut call = script.key(&["fence", "counter"]);
        call.arg(self.guard.fencing_token().get()).arg(turn).arg(step).arg(value);
        call.invoke_async(&mut self.redis).await.unwrap()
    }
}

#[tokio::test]
async fn former_holder_cannot_write_after_the_next_claim() {
    let server = Server::start();
    let mut former = Holder::take_over(&server).await;
    let former_turn = former.claim().await.unwrap();
    let mut next = Holder::take_over(&server).await;
    assert_eq!(former.write(former_turn, 1, 1).await, "done", "nobody else has claimed yet");

    let turn = next.claim().await.unwrap();
    let value = next.read().await;
    // A token that is checked only on write lets this update through, and the next line erases it.
    assert_eq!(former.write(former_turn, 2, 2).await, "stale");
    assert_eq!(next.write(turn, 1, value + 10).await, "done");
    assert_eq!(former.write(former_turn, 2, 2).await, "stale");
    assert_eq!(former.claim().await, None);
    assert_eq!(next.read().await, 11);
}

#[tokio::test]
async fn repeated_and_delayed_writes_change_nothing() {
    let server = Server::start();
    let mut holder = Holder::take_over(&server).await;
    let turn = holder.claim().await.unwrap();
    assert_eq!(holder.write(turn, 2, -1).await, "out of order");
    assert_eq!(holder.write(turn, 1, 1).await, "done");
    assert_eq!(holder.write(turn, 2, 2).await, "done");
    assert_eq!(holder.write(turn, 2, -1).await, "repeat");
    assert_eq!(holder.write(turn, 1, -1).await, "out of order");

    let next_turn = holder.claim().await.unwrap();
    assert_eq!(holder.write(turn, 1, -1).await, "stale");
    assert_eq!(holder.read().await, 2);
    assert_eq!(holder.write(next_turn, 1, 3).await, "done");
}

#[tokio::test]
async fn expired_fence_refuses_writes_and_accepts_claims() {
    let server = Server::start();
    let mut former = Holder::take_over(&server).await;
    let former_turn = former.claim().await.unwrap();
    let mut next = Holder::take_over(&server).await;
    let turn = next.claim().await.unwrap();
    assert!(next.redis.ttl("fence").await.unwrap().raw() > 0);

    next.redis.del("fence").await.unwrap();
    assert_eq!(next.write(turn, 1, 1).await, "stale");
    assert!(former.claim().await.is_some());
    assert_eq!(former.write(former_turn, 1, 1).await, "stale", "a turn is never reused");
}
