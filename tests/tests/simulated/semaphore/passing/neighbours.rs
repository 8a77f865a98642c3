//! What a quiet process gets beside overloaded ones. The guide's page of measurements has these figures.

use std::time::Duration;

use futures_util::future::join_all;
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

/// The crowd gets five times the requests that the limit can serve. Five quiet processes each get ten a second, at random
/// times. Returns the share of theirs that is served.
async fn served(rig: &Rig, processes: usize, [turn, own_turn]: [Duration; 2]) -> f64 {
    let (mut crowd, mut random) = (Vec::new(), fastrand::Rng::with_seed(1));
    for _ in 0..processes + 5 {
        crowd.push(rig.client().await);
    }
    let quiet = crowd.split_off(processes);
    let mut requests = Vec::new();
    for _ in 0..4000 {
        for _ in 0..5 {
            request(&crowd[random.usize(..processes)], turn, &mut random);
        }
        if random.u32(..20) == 0 {
            requests.push(request(&quiet[random.usize(..5)], own_turn, &mut random));
        }
        sleep(MS).await;
    }
    sleep(SECOND).await;
    for client in crowd.iter().chain(&quiet) {
        client.run(client.session().shutdown(SECOND)).await.unwrap();
    }
    let results = join_all(requests).await;
    results.iter().filter(|it| matches!(it, Ok(true))).count() as f64 / results.len() as f64
}

/// Checks what a quiet process gets without and with `passing`, as a share of what it gets beside plain users.
fn assert_shares(processes: usize, least: [f64; 2]) {
    play(Kind::AllPermits, async move |rig| {
        rig.simulation().1.set_cost(MS / 10);
        let beside_plain = served(rig, processes, [Duration::ZERO; 2]).await;
        for (own_turn, least) in [Duration::ZERO, TURN].into_iter().zip(least) {
            let share = served(rig, processes, [TURN, own_turn]).await / beside_plain;
            println!("{processes} processes, own turn {own_turn:?}: {share:.2}");
            assert!(share >= least);
        }
    });
}

#[test]
fn quiet_neighbour_is_served_beside_64_processes() {
    assert_shares(64, [0.9, 0.9]);
}

#[test]
fn quiet_neighbour_gets_less_beside_more_processes() {
    for (processes, least) in [(100, [0.9, 0.7]), (150, [0.9, 0.5]), (200, [0.25, 0.4])] {
        assert_shares(processes, least);
    }
}
