//! An outage leaves no lock blocked, and no session unable to acquire it.

use leasehold_mutex::{Mutex, Session};
use leasehold_simulation::{ConnectionId, Network, Process, Server, simulate};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

fn lock_of(session: &Session) -> Mutex {
    Mutex::new(session, "lock").unwrap()
}

async fn session() -> Session {
    Session::connect("redis://server/").await.unwrap()
}

/// Two processes that keep the lock busy, so that another process always has to wait for it.
fn take_turns(network: &Network) {
    for name in ["x", "y"] {
        let process = Process::new(name, network);
        let holding = async move {
            let lock = lock_of(&session().await);
            loop {
                let guard = lock.acquire_within(60 * SECOND).await.unwrap();
                sleep(5 * MS).await;
                guard.release().await.unwrap();
            }
        };
        drop(tokio::spawn(async move { process.run::<_>(holding).await }));
    }
}

/// The connections of a process: its inbox, or all others.
fn of_process(server: &Server, process: &str, inbox: bool) -> Vec<ConnectionId> {
    let mut connections = server.connections();
    connections.retain(|id| {
        server.process_of(*id).as_deref() == Some(process) && server.is_subscribed(*id) == inbox
    });
    connections
}

/// The address now leads to another server, but the inbox of the idle session is still connected to the old one.
#[test]
fn idle_session_follows_its_address_to_another_server() {
    simulate(1, || async {
        let network = Network::new(1);
        let old = network.add_server("server", 1);
        let idle = Process::new("idle", &network);
        let session = idle.run(session()).await;
        drop(network.add_server("server", 2));
        of_process(&old, "idle", false).into_iter().for_each(|id| old.cut(id));
        take_turns(&network);
        sleep(SECOND).await;

        let began = Instant::now();
        let acquired = idle.run(lock_of(&session).acquire_within(60 * SECOND)).await;
        assert!(acquired.is_ok());
        assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
        assert!(of_process(&old, "idle", true).is_empty(), "the inbox has moved too");
    });
}

/// The subscription stays open but delivers nothing. If it were not replaced, each hand-over would wait for the next
/// check.
#[test]
fn silent_inbox_is_replaced() {
    simulate(1, || async {
        let network = Network::new(1);
        let server = network.add_server("server", 1);
        let process = Process::new("waiting", &network);
        let session = process.run(session()).await;
        of_process(&server, "waiting", true)
            .into_iter()
            .for_each(|id| server.silence(id, 3600 * SECOND));
        take_turns(&network);
        let lock = lock_of(&session);
        for _ in 0..5 {
            drop(process.run(lock.acquire_within(60 * SECOND)).await.unwrap());
        }
        let began = Instant::now();
        drop(process.run(lock.acquire_within(60 * SECOND)).await.unwrap());
        assert!(began.elapsed() < 200 * MS, "{:?}", began.elapsed());
    });
}

/// No single call waits long enough to find out that the connection is dead.
#[test]
fn short_waits_replace_a_silent_connection() {
    simulate(1, || async {
        let network = Network::new(1);
        let server = network.add_server("server", 1);
        let process = Process::new("brief", &network);
        let lock = lock_of(&process.run(session()).await);
        let guard = process.run(lock.acquire()).await.unwrap();
        process.run(guard.release()).await.unwrap();
        of_process(&server, "brief", false)
            .into_iter()
            .for_each(|id| server.silence(id, 3600 * SECOND));
        let mut failed = 0;
        while process.run(lock.acquire_within(80 * MS)).await.is_err() {
            failed += 1;
            assert!(failed < 5, "the dead connection is still in use");
        }
    });
}

/// Connecting takes several round trips, and every caller gives up before that.
#[test]
fn connecting_outlasts_its_callers() {
    simulate(1, || async {
        let network = Network::new(1);
        let server = network.add_server("server", 1);
        let process = Process::new("brief", &network);
        let lock = lock_of(&process.run(session()).await);
        network.slow_down(1000, 60 * MS);
        server.connections().into_iter().for_each(|id| server.cut(id));
        let mut failed = 0;
        while process.run(lock.acquire_within(100 * MS)).await.is_err() {
            failed += 1;
            assert!(failed < 20, "the connection is never completed");
        }
    });
}

/// A check for these waiters was sent before Redis stopped answering, and is repeated after the outage.
#[test]
fn waiters_that_timed_out_do_not_return() {
    simulate(1, || async {
        let network = Network::new(1);
        let server = network.add_server("server", 1);
        let [holder, crowd] = ["holder", "crowd"].map(|name| Process::new(name, &network));
        let guard = holder.run(lock_of(&holder.run(session()).await).acquire()).await.unwrap();
        let session = crowd.run(session()).await;
        let waiting = (0..500).map(|_| {
            let (process, lock) = (crowd.clone(), lock_of(&session));
            tokio::spawn(async move { process.run(lock.acquire_within(3 * SECOND)).await.is_ok() })
        });
        let waiting: Vec<_> = waiting.collect();
        sleep(SECOND).await;
        server.silence_process("crowd", 60 * SECOND);
        holder.run(guard.release()).await.unwrap();
        for waits in waiting {
            waits.await.unwrap();
        }
        sleep(70 * SECOND).await;
        assert_eq!(session.statistics().tracked, 0);
        let lock = lock_of(&holder.run(self::session()).await);
        assert!(holder.run(lock.try_acquire()).await.unwrap().is_some(), "held for nobody");
    });
}
