//! The examples that end by themselves get SIGTERM in the middle of their work.

use leasehold::redis::AsyncCommands;
use leasehold::{RwLock, Semaphore};
use leasehold_tests::scene::{TIMEOUT, keys_left, session};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;

use crate::program::Program;

#[tokio::test]
async fn workers_finish_what_they_have_begun() {
    for (path, end) in
        [(env!("CARGO_BIN_EXE_job_queue"), " is done"), (env!("CARGO_BIN_EXE_blocking"), " ends")]
    {
        let server = Server::start();
        let program = Program::start(path, &server, &[]);
        eventually(TIMEOUT, "the work begins", async || program.printed().contains(" begins"))
            .await;
        program.signal(Signal::TERM);
        let (_, printed) = program.exit().await;
        assert_eq!(printed.matches(" begins").count(), printed.matches(end).count(), "{printed}");
        assert_eq!(keys_left(&server).await, [""; 0]);
    }
}

#[tokio::test]
async fn api_limit_leaves_no_permit_or_waiter() {
    let server = Server::start();
    let permits = Semaphore::new(&session(&server.url()).await, "geocoding-api", 4).unwrap();
    let program = Program::start(env!("CARGO_BIN_EXE_api_limit"), &server, &[]);
    program.line("call ").await;
    program.signal(Signal::TERM);
    let (_, printed) = program.exit().await;
    let usage = permits.usage().await.unwrap();
    assert_eq!((usage.used, usage.waiting), (0, 0), "{printed}");
}

#[tokio::test]
async fn config_reload_completes_its_version() {
    let server = Server::start();
    let lock = RwLock::new(&session(&server.url()).await, "config").unwrap();
    let reading = lock.read().acquire().await.unwrap();
    let program = Program::start(env!("CARGO_BIN_EXE_config_reload"), &server, &[]);
    eventually(TIMEOUT, "the writer waits", async || lock.queue().await.unwrap().length > 0).await;
    program.signal(Signal::TERM);
    reading.release().await.unwrap();
    program.finish().await;
    let parts = ["example:routes", "example:backends"];
    let (routes, backends): (u64, u64) = server.connection().await.mget(&parts).await.unwrap();
    assert_eq!(routes, backends);
    assert!(!lock.is_locked().await.unwrap());
}
