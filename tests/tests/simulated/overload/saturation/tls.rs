//! A saturated server with TLS. The simulation encrypts nothing, but reads packets as Redis reads records.

use std::sync::Arc;
use std::time::Duration;

use leasehold_mutex::Session;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{COST, Tally, mean, offer_locks};

async fn encrypted_fleet(rig: &Rig, sessions: usize) -> Vec<Client> {
    // This fails if another test has installed it.
    #[expect(deprecated, reason = "the provider of the command, which compiles quickly")]
    drop(rustls::crypto::ring::default_provider().install_default());
    let mut clients = Vec::new();
    for _ in 0..sessions {
        let client = rig.client_with(|_| Session::builder("rediss://server/").unwrap()).await;
        client.lock().acquire().await.release().await;
        clients.push(client);
    }
    rig.simulation().1.read_single_packets();
    clients
}

async fn end_load(rig: &Rig, clients: &[Client]) {
    rig.simulation().1.set_cost(Duration::ZERO);
    for client in clients {
        client.is_idle().await;
    }
    rig.lose_data().await;
}

/// The server can serve 1,000 requests a second.
#[test]
fn releases_of_dropped_guards_keep_up() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (encrypted_fleet(rig, 16).await, Arc::new(Tally::default()));
        rig.simulation().1.set_cost(MS / 2);
        let served = offer_locks(&clients, &tally, 2_500, 15).await;
        assert!(mean(&served[7..]) >= 500.0, "{served:?}");
        assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
        end_load(rig, &clients).await;
    });
}

/// Each release is sent at once, although the one before it has no reply yet.
#[test]
fn distant_server_gets_releases_at_once_before_and_after_a_load() {
    simulated(&[Kind::Mutex], async |rig| {
        let (network, server) = rig.simulation();
        network.set_round_trip(200 * MS);
        let clients = encrypted_fleet(rig, 1).await;
        for _ in 0..2 {
            let locks = ["a", "b"].map(|it| clients[0].lock_with(it, LockOptions::default()));
            let holds = [locks[0].acquire().await, locks[1].acquire().await];
            let (began, before) = (Instant::now(), server.calls());
            for hold in holds {
                drop(hold);
                sleep(10 * MS).await;
            }
            while server.calls() < before + 2 {
                sleep(MS).await;
            }
            assert!(began.elapsed() < 150 * MS, "{:?}", began.elapsed());
            server.set_cost(COST);
            offer_locks(&clients, &Arc::default(), 500, 8).await;
            server.set_cost(Duration::ZERO);
            offer_locks(&clients, &Arc::default(), 5, 8).await;
            clients[0].is_idle().await;
        }
        network.set_round_trip(MS);
        end_load(rig, &clients).await;
    });
}

/// The first slow replies look like a saturation. Holding releases back would make them slower, and confirm that.
#[test]
fn server_that_moves_away_keeps_getting_all_requests() {
    for round_trip in [150 * MS, 290 * MS, 450 * MS] {
        simulated(&[Kind::Mutex], async move |rig| {
            let (clients, tally) = (encrypted_fleet(rig, 4).await, Arc::default());
            offer_locks(&clients, &tally, 200, 2).await;
            rig.simulation().0.set_round_trip(round_trip);
            let served = offer_locks(&clients, &tally, 201, 10).await;
            assert!(served[2..].windows(2).all(|it| mean(it) >= 180.0), "{served:?}");
            rig.simulation().0.set_round_trip(MS);
            end_load(rig, &clients).await;
        });
    }
}

/// `network/handshakes.rs` shows that other outages begin with short attempts, and that the patience ends.
#[test]
fn handshakes_get_more_time_at_once_after_a_saturation() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, server) = (encrypted_fleet(rig, 1).await, rig.simulation().1);
        server.set_cost(COST);
        offer_locks(&clients, &Arc::default(), 500, 8).await;
        server.cut_process(clients[0].process().name());
        server.freeze(10 * SECOND);
        sleep(3 * SECOND).await;
        let before = server.accepted();
        sleep(6 * SECOND).await;
        assert_eq!(server.accepted(), before);
        end_load(rig, &clients).await;
    });
}
