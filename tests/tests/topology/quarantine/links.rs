//! Links that a master lists, although they are no replicas of their own.

use std::io::{Read, Write};
use std::net::TcpStream;

use leasehold::{ExtendError, Mutex};
use leasehold_tests::fake::Switch;
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::topology::start_together;
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, eventually};

use super::{LEASE, LONG_LEASE, builder, follow, hold, lock_at, promote, start};
use crate::info;

/// The value that follows `name` in the section on replication.
async fn replication(server: &Server, name: &str) -> String {
    let info = info(server, "replication").await;
    let (_, rest) = info.split_once(name).unwrap();
    rest.chars().take_while(char::is_ascii_digit).collect()
}

/// Has the only live link acknowledge all writes so far. By itself, it does that once a second, which is too late for a
/// confirmation that waits.
async fn await_acknowledgement(master: &Server) {
    let mut pipeline = redis::pipe();
    pipeline.incr("writes", 1).ignore().cmd("WAIT").arg(1).arg(5_000);
    let (links,): (u32,) = pipeline.query_async(&mut master.connection().await).await.unwrap();
    assert_eq!(links, 1);
}

/// Of five servers, the master keeps one replica. That acknowledges a renewal, and then again over a new link.
#[tokio::test]
async fn replica_that_reconnects_during_the_wait_counts_once() {
    let [master, stays, leaves] = &*start_together(3, start) else { unreachable!() };
    let link = Switch::to(master);
    follow(stays, link.port()).await;
    follow(leaves, master.addr().port()).await;
    let builder = builder(master, 5).quarantine(5, LONG_LEASE).response_timeout(5 * SECOND);
    let guard = hold(&Mutex::new(&builder.connect().await.unwrap(), "a").unwrap()).await;
    promote(leaves).await;
    let reconnecting = async {
        let is_waiting = async || info(master, "clients").await.contains("blocked_clients:1");
        eventually(TIMEOUT, "the master waits", is_waiting).await;
        await_acknowledgement(master).await;
        link.fall_silent();
        follow(stays, master.addr().port()).await;
        await_acknowledgement(master).await;
    };
    let (extended, ()) = tokio::join!(guard.extend(LONG_LEASE), reconnecting);
    assert!(
        matches!(extended, Err(ExtendError::Unknown { .. } | ExtendError::Lost(_))),
        "{extended:?}"
    );
    eventually(TIMEOUT, "the master lists both links", async || {
        replication(master, "connected_slaves:").await == "2"
    })
    .await;
}

/// The master lists the dead link for a minute. The suite `simulated` checks when grants resume.
#[tokio::test]
async fn replica_at_a_new_address_costs_no_hold() {
    let [master, stays, dies, replaces] = &*start_together(4, start) else { unreachable!() };
    let link = Switch::to(master);
    follow(stays, master.addr().port()).await;
    follow(dies, link.port()).await;
    let session = builder(master, 3).quarantine(3, 2 * LEASE).connect().await.unwrap();
    let guard = hold(&Mutex::new(&session, "a").unwrap()).await;
    link.fall_silent();
    dies.kill();
    follow(replaces, master.addr().port()).await;
    hold(&Mutex::new(&session, "b").unwrap()).await.release().await.unwrap();
    assert_eq!(replication(master, "connected_slaves:").await, "3");
    guard.release().await.unwrap();
}

/// The backup asks as `redis-cli --rdb` does, and the server delays its transfer.
#[tokio::test]
async fn backup_costs_no_hold() {
    let server = start();
    let guard = hold(&lock_at(&server, 1).await).await;
    let mut backup = TcpStream::connect(server.addr()).unwrap();
    run_command(&server, &["CONFIG", "SET", "repl-diskless-sync", "yes"]).await;
    run_command(&server, &["CONFIG", "SET", "repl-diskless-sync-delay", "60"]).await;
    backup.write_all(b"REPLCONF capa eof\r\n").unwrap();
    backup.read_exact(&mut [0; b"+OK\r\n".len()]).unwrap();
    backup.write_all(b"SYNC\r\n").unwrap();
    let is_listed = async || replication(&server, "connected_slaves:").await == "1";
    eventually(TIMEOUT, "the server lists the backup", is_listed).await;
    guard.extend(LEASE).await.unwrap();
}
