//! With a quarantine, a lock has one holder whatever becomes of its servers (I24).

mod causes;
mod histories;
mod links;
mod refusals;
mod sentinel;

use std::time::Duration;

use leasehold::{AcquireError, Mutex, MutexGuard, Session, SessionBuilder, Severity, Subject};
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, eventually};

use crate::info;

/// The longest lease. It outlasts the pauses of two seconds that busy machines have.
const LEASE: Duration = Duration::from_secs(4);

/// The longest lease in tests whose holds have to outlast a change of servers.
const LONG_LEASE: Duration = Duration::from_secs(6);

fn builder(server: &Server, servers: u32) -> SessionBuilder {
    Session::builder(server.url()).unwrap().connect_timeout(5 * SECOND).quarantine(servers, LEASE)
}

async fn lock_at(server: &Server, servers: u32) -> Mutex {
    Mutex::new(&builder(server, servers).connect().await.unwrap(), "a").unwrap()
}

/// Waits for the end of the quarantine.
async fn hold(lock: &Mutex) -> MutexGuard {
    lock.acquire_within(2 * TIMEOUT).await.unwrap()
}

async fn finding(session: &Session) -> (Severity, String) {
    let preflight = session.preflight().await.unwrap();
    let finding = preflight.about(Subject::Quarantine).next().unwrap();
    (finding.severity, finding.text.clone())
}

fn start() -> Server {
    Server::builder().arg("--repl-diskless-sync-delay", "0").start()
}

async fn attach(replica: &Server, port: u16) {
    run_command(replica, &["REPLICAOF", "127.0.0.1", &port.to_string()]).await;
}

/// Waits for both ends of the link. The master may put a replica in service a second after that has its data.
async fn follow(replica: &Server, port: u16) {
    attach(replica, port).await;
    let is_up = async || info(replica, "replication").await.contains("master_link_status:up");
    eventually(TIMEOUT, "the replica follows", is_up).await;
    let master = redis::Client::open(("127.0.0.1", port)).unwrap();
    let mut master = master.get_multiplexed_async_connection().await.unwrap();
    let online = format!("port={},state=online", replica.addr().port());
    eventually(TIMEOUT, "the master lists the replica as online", async || {
        let links: String =
            redis::cmd("INFO").arg("replication").query_async(&mut master).await.unwrap();
        links.contains(&online)
    })
    .await;
}

async fn promote(replica: &Server) {
    run_command(replica, &["REPLICAOF", "NO", "ONE"]).await;
}

#[tokio::test]
async fn forgotten_holder_ends_before_the_next_one_begins() {
    let forget = async |how: &str| {
        let server = start();
        let (one, two) = (lock_at(&server, 1).await, lock_at(&server, 1).await);
        let first = hold(&one).await;
        match how {
            "restart" => server.restart(),
            "flush" => server.flushall().await,
            _ => {
                run_command(&server, &["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]).await;
                run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
                run_command(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
            }
        }
        let refused = two.try_acquire().await.unwrap_err();
        let AcquireError::Quarantined { retry_after, .. } = refused else {
            panic!("{how}: {refused}")
        };
        assert!(!retry_after.is_zero() && retry_after <= LEASE, "{how}: {refused}");
        let second = hold(&two).await;
        assert!(second.is_held() && !first.is_held(), "{how}");
    };
    tokio::join!(forget("restart"), forget("flush"), forget("eviction"));
}

/// Each run is a new process, and none runs in between.
#[tokio::test]
async fn nightly_job_waits_only_once() {
    let server = start();
    hold(&lock_at(&server, 1).await).await.release().await.unwrap();
    assert!(lock_at(&server, 1).await.try_acquire().await.unwrap().is_some());
    let mut life = redis::cmd("TTL");
    let life: u64 =
        life.arg("lh1:quarantine").query_async(&mut server.connection().await).await.unwrap();
    assert!(life > 31 * 24 * 3600, "{life}");
}
