//! The example `durable_queue`, with real processes.

mod failures;
mod fence;
mod order;

use leasehold::FairLock;
use leasehold::redis::AsyncTypedCommands;
use leasehold::redis::aio::MultiplexedConnection;
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::{Server, eventually};

use crate::program::Program;

const PROGRAM: &str = env!("CARGO_BIN_EXE_durable_queue");

fn key(name: &str) -> String {
    format!("example:queue:{name}")
}

struct Queue {
    server: Server,
    redis: MultiplexedConnection,
}

impl Queue {
    async fn with_jobs(jobs: &str) -> Self {
        let queue = Self::on(Server::start()).await;
        queue.submit(jobs).finish().await;
        queue
    }

    async fn on(server: Server) -> Self {
        Self { redis: server.connection().await, server }
    }

    fn submit(&self, jobs: &str) -> Program {
        Program::with_input(PROGRAM, &self.server.url(), &["submit"], jobs)
    }

    fn worker(&self, slots: usize) -> Program {
        Program::start(PROGRAM, &self.server, &["work", &slots.to_string()])
    }

    async fn list(&self, name: &str) -> Vec<String> {
        self.redis.clone().lrange(key(name), 0, -1).await.unwrap()
    }

    /// Each as `JOB: ERROR`.
    async fn dead_letters(&self) -> Vec<String> {
        let describe = |json: &String| {
            let letter: serde_json::Value = serde_json::from_str(json).unwrap();
            ["job", "error"].map(|field| letter[field].as_str().unwrap()).join(": ")
        };
        self.list("dead").await.iter().map(describe).collect()
    }

    async fn drained(&self) {
        let is_empty = async || !self.redis.clone().exists(key("due")).await.unwrap();
        eventually(6 * TIMEOUT, "the queue is empty", is_empty).await;
    }

    /// Saves a test the wait for the lease of a killed worker.
    async fn end_lease(&self, account: &str) {
        let lock = FairLock::new(&session(&self.server.url()).await, key(account)).unwrap();
        lock.force_release(|_| true).await.unwrap();
    }
}
