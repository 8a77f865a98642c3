//! What a quiet process gets beside overloaded ones. The guide's page of measurements has these figures.

use std::time::Duration;

use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{TURN, plain};
use crate::client::{play, spawn};

/// A request that takes 20 ms on average. It tells whether it was served.
fn request(client: &Client, turn: Duration, random: &mut fastrand::Rng) -> JoinHandle<bool> {
    let (acquire, work) = (plain(client, 20).passing(turn).acquire(), random.u32(0..40) * MS);
    spawn(client, async move {
        let Ok(_permit) = acquire.await else { return false };
        sleep(work).await;
        true
    })
}

/// The crowd gets five times the requests that the limit can serve. Returns the share of its requests that a quiet neighbour
/// has served, without and with `passing`.
async fn served(rig: &Rig, processes: usize, turn: Duration) -> [f64; 2] {
    let (mut crowd, mut random) = (Vec::new(), fastrand::Rng::with_seed(1));
    for _ in 0..processes + 10 {
        crowd.push(rig.client().await);
    }
    let neighbours = crowd.split_off(processes);
    let mut requests = [Vec::new(), Vec::new()];
    for ms in 0..5000 {
        for _ in 0..5 {
            request(&crowd[random.usize(..processes)], turn, &mut random);
        }
        if ms >= 1000 && ms % 20 == 0 {
            let number = ms / 20 % 10;
            let turn = [Duration::ZERO, turn][number % 2];
            requests[number % 2].push(request(&neighbours[number], turn, &mut random));
        }
        sleep(MS).await;
    }
    sleep(SECOND).await;
    for client in crowd.iter().chain(&neighbours) {
        client.run(client.session().shutdown(SECOND)).await.unwrap();
    }
    let mut shares = [0.0; 2];
    for (share, requests) in shares.iter_mut().zip(requests) {
        for request in requests {
            *share += f64::from(u8::from(request.await.unwrap())) / 100.0;
        }
    }
    shares
}

fn assert_share(processes: usize, least: f64) {
    play(Kind::AllPermits, async move |rig| {
        rig.simulation().1.set_cost(MS / 10);
        let [one, other] = served(rig, processes, Duration::ZERO).await;
        let beside_plain = f64::midpoint(one, other);
        let beside_passing = served(rig, processes, TURN).await;
        println!("{processes}: {beside_plain:.2} beside plain users, and {beside_passing:.2?}");
        assert!(beside_passing.iter().all(|share| *share >= least * beside_plain));
    });
}

#[test]
fn quiet_neighbour_is_served_beside_64_processes() {
    assert_share(64, 0.9);
}

#[test]
fn quiet_neighbour_gets_less_beside_more_processes() {
    for (processes, least) in [(100, 0.9), (150, 0.9), (200, 0.1)] {
        assert_share(processes, least);
    }
}
