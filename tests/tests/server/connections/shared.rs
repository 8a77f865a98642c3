//! A session over a pool or a connection of the application is as safe as one with its own.

use leasehold::{Event, JobQueue, LockOptions, Session, SessionBuilder};
use leasehold_tests::fake::Switch;
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scene::{EventLog, TIMEOUT, mutex, run_command, session};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{Server, Transport, eventually};
use redis::AsyncCommands;
use tokio::time::{sleep, timeout};

use super::{acquire_and_release, lock, pool_of, session_over};

fn builder(url: &str) -> SessionBuilder {
    Session::builder(url).expect("a URL").connect_timeout(TIMEOUT / 2).response_timeout(TIMEOUT)
}

async fn open(transport: Transport, url: &str) -> Session {
    println!("{transport:?}");
    transport.apply(builder(url), url).await.connect().await.expect("a session")
}

/// I1
#[tokio::test]
async fn session_ignores_a_database_selected_in_its_pool() {
    let server = Server::start();
    let pool = pool_of(&server, 2);
    let ours = session_over(&server, pool.clone()).await.unwrap();
    let _held = lock(&session(&server.url()).await).acquire().await.unwrap();
    kill_connections(&server, "normal").await;
    let mut lent = pool.get().await.unwrap();
    redis::cmd("SELECT").arg(1).exec_async(&mut lent).await.unwrap();
    drop(lent);
    assert!(lock(&ours).try_acquire().await.unwrap().is_none());
}

#[tokio::test]
async fn session_reconnects_while_its_callers_use_the_pool() {
    let server = Server::start();
    let pool = pool_of(&server, 2);
    let session = session_over(&server, pool.clone()).await.unwrap();
    let _first = pool.get().await.unwrap();
    let _second = timeout(TIMEOUT, pool.get()).await.expect("the session needs no slot").unwrap();
    kill_connections(&server, "normal").await;
    acquire_and_release(&lock(&session)).await;
}

#[tokio::test]
async fn lazy_session_does_without_an_exhausted_pool() {
    let (server, events) = (Server::start(), EventLog::default());
    let pool = pool_of(&server, 1);
    let _lent = pool.get().await.unwrap();
    let builder = events.record(Session::builder(server.url()).unwrap());
    let session = builder.commands(pool.clone()).connect_lazy().unwrap();
    eventually(TIMEOUT, "it connects", async || events.all().contains(&Event::Connected)).await;
    assert_eq!(events.count(|event| *event == Event::PoolExhausted { size: 1 }), 1);
    acquire_and_release(&lock(&session)).await;
}

#[tokio::test]
async fn session_outlives_its_pool() {
    let server = Server::start();
    let pool = pool_of(&server, 2);
    let session = session_over(&server, pool.clone()).await.unwrap();
    pool.close();
    kill_connections(&server, "normal").await;
    acquire_and_release(&lock(&session)).await;
}

/// The former master keeps its connections as a replica.
#[tokio::test]
async fn session_follows_its_address_to_a_new_master() {
    for transport in Transport::ALL {
        let (old, new) = (Server::start(), Server::start());
        let address = Switch::to(&old);
        let session = open(transport, &address.url()).await;
        acquire_and_release(&lock(&session)).await;
        run_command(&old, &["REPLICAOF", "127.0.0.1", &new.addr().port().to_string()]).await;
        address.switch_to(&new);
        let guard = lock(&session).acquire().await.unwrap();
        assert_eq!(new.connection().await.exists("lh1:mutex:{a}").await, Ok(true));
        guard.release().await.unwrap();
    }
}

/// The stall is longer than the default timeout of redis-rs.
#[tokio::test]
async fn release_outlasts_a_stall() {
    let server = Server::start();
    for transport in Transport::ALL {
        let guard = lock(&open(transport, &server.url()).await).acquire().await.unwrap();
        server.freeze();
        let thaw = async {
            sleep(800 * MS).await;
            server.thaw();
        };
        tokio::join!(guard.release(), thaw).0.unwrap();
    }
}

#[tokio::test]
async fn worker_starts_on_a_full_server() {
    for transport in Transport::ALL {
        let server = Server::start();
        let producer = JobQueue::new(&session(&server.url()).await, "mail").unwrap();
        producer.push("key", "job").await.unwrap();
        run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
        let queue = JobQueue::new(&open(transport, &server.url()).await, "mail").unwrap();
        let is_empty = async || producer.status().await.unwrap().jobs == 0;
        tokio::select! {
            ended = queue.work(1, |_| async { Ok(()) }) => panic!("{ended:?}"),
            _ = eventually(TIMEOUT, "the job has run", is_empty) => {}
        }
    }
}

/// The server evicts the key with which the session checks the connection.
#[tokio::test]
async fn connection_that_cannot_be_checked_is_not_used() {
    let server = Server::builder().arg("--maxmemory-policy", "volatile-lru").start();
    run_command(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let mut other_database = server.connection().await;
    redis::cmd("SELECT").arg(1).exec_async(&mut other_database).await.unwrap();
    let session = session_over(&server, other_database).await.unwrap();
    run_command(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    let _guard =
        mutex(&session, "a", LockOptions::default()).acquire_within(3 * SECOND).await.unwrap();
    assert_eq!(server.connection().await.exists("lh1:mutex:{a}").await, Ok(true));
}
