//! Delays that giving way would not cure.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::latches::offer_latches;
use super::{COST, Tally, fleet, keeps_serving_after, mean, offer_locks};

/// Another application keeps scripts of 8 ms in flight on 60 connections, until the result is dropped. A reply then
/// takes 0.5 to 1 s.
fn fill_server(rig: &Rig) -> JoinSet<()> {
    let connection = |server: leasehold_simulation::Server| async move {
        loop {
            server.run_foreign_script(8 * MS).await;
        }
    };
    (0..60).map(|_| connection(rig.simulation().1.clone())).collect()
}

/// The latches take an eighth of the server's time, but send ten times as many scripts as the neighbour.
#[test]
fn neighbour_that_fills_the_server_throttles_no_latches() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 16).await, Arc::new(Tally::default()));
        rig.simulation().1.set_cost(MS / 8);
        offer_latches(&clients, &tally, 50, 1).await;
        let neighbour = fill_server(rig);
        let served = offer_latches(&clients, &tally, 250, 30).await;
        // A request takes two seconds. Until the cause is known, the sudden delay looks like a saturation.
        let share = |from: usize| mean(&served[from..]) / 250.0;
        assert!(share(2) >= 0.9 && share(10) >= 0.97, "{served:?}");
        assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
        drop(neighbour);
        sleep(5 * SECOND).await;
        rig.lose_data().await;
    });
}

/// The session can have only 256 polls in flight, so they queue inside the process.
#[test]
fn distant_server_refuses_no_latches() {
    for has_moved in [false, true] {
        simulated(&[Kind::Mutex], async move |rig| {
            let network = rig.simulation().0;
            network.set_round_trip(if has_moved { MS } else { 500 * MS });
            let (clients, tally) = (fleet(rig, 1).await, Arc::new(Tally::default()));
            rig.simulation().1.set_cost(Duration::ZERO);
            network.set_round_trip(500 * MS);
            offer_latches(&clients, &tally, 20, 5).await;
            let served = offer_latches(&clients, &tally, 600, 12).await;
            network.set_round_trip(MS);
            let rest = offer_latches(&clients, &tally, 1, 5).await;
            let total: u32 = served.iter().chain(&rest).sum();
            assert!(total >= 600 * 12, "{served:?} {rest:?}");
            assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
            sleep(5 * SECOND).await;
            rig.lose_data().await;
        });
    }
}

/// Without a gap, the neighbour's excuse still covers a delay of over a second, so some calls time out.
#[test]
fn overload_right_after_a_neighbour_still_gives_way() {
    for (gap, recovery) in [(0, 15), (4, 10)] {
        simulated(&[Kind::Mutex], async move |rig| {
            let (clients, tally) = (fleet(rig, 16).await, Arc::default());
            let neighbour = fill_server(rig);
            rig.simulation().1.set_cost(MS / 8);
            offer_locks(&clients, &tally, 100, 8).await;
            drop(neighbour);
            offer_locks(&clients, &tally, 100, gap).await;
            rig.simulation().1.set_cost(COST);
            keeps_serving_after(rig, &clients, &tally, recovery).await;
        });
    }
}

/// A burst takes one round trip, as it would without the excuse. The first requests of a lasting rise wait for the window to grow.
#[test]
fn excused_server_gets_bursts_and_rising_loads() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 1).await, Arc::default());
        rig.simulation().1.set_cost(Duration::ZERO);
        rig.simulation().0.set_round_trip(500 * MS);
        for (count, span, limit) in [(1000, 0, 600), (2000, 20_000, 1100), (10_000, 20_000, 2500)] {
            offer_locks(&clients, &tally, 5, 10).await;
            let request = async |number: u32| {
                sleep(span * MS * number / count).await;
                let lock = clients[0].lock_with(&format!("more/{number}"), LockOptions::default());
                let began = Instant::now();
                let _hold = lock.acquire().await;
                began.elapsed()
            };
            let waits: FuturesUnordered<_> = (0..count).map(request).collect();
            let longest = waits.collect::<Vec<_>>().await.into_iter().max();
            assert!(longest < Some(limit * MS), "{count}: {longest:?}");
        }
        rig.simulation().0.set_round_trip(MS);
        clients[0].is_idle().await;
    });
}

/// Returns how many locks 100 tasks acquire and release in 20 s, with some work in between.
async fn throughput(client: &Client) -> u32 {
    let end = Instant::now() + 20 * SECOND;
    let task = async |number: u64| {
        let lock = client.lock_with(&number.to_string(), LockOptions::default());
        let mut count = 0;
        while Instant::now() < end {
            let hold = lock.acquire().await;
            sleep(Duration::from_millis(number % 30)).await;
            hold.release().await;
            count += 1;
        }
        count
    };
    join_all((0..100).map(task)).await.into_iter().sum()
}

/// A task needs two of the neighbour's scripts for each lock.
#[test]
fn slow_scripts_of_a_neighbour_throttle_nothing() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        client.lock().acquire().await.release().await;
        let server = rig.simulation().1.clone();
        let _neighbour = JoinSet::from_iter([async move {
            loop {
                server.freeze(149 * MS);
                sleep(150 * MS).await;
            }
        }]);
        let served = throughput(&client).await;
        assert!(f64::from(served) >= 0.9 * 100.0 * 20.0 / 0.3, "{served}");
    });
}

#[test]
fn server_that_moves_away_throttles_nothing() {
    for round_trip in [80 * MS, 300 * MS] {
        simulated(&[Kind::Mutex], async move |rig| {
            let client = rig.client().await;
            client.lock().acquire().await.release().await;
            rig.simulation().0.set_round_trip(round_trip);
            let served = throughput(&client).await;
            let possible = 100.0 * (20 * SECOND).div_duration_f64(2 * round_trip + 15 * MS);
            assert!(f64::from(served) >= 0.9 * possible, "{served} of {possible}");
            rig.simulation().0.set_round_trip(MS);
        });
    }
}

/// The first slow reply sets a low level, so all later ones are late. They are too quick to be excused.
#[test]
fn server_that_moves_away_gradually_throttles_nothing() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, network) = (rig.client().await, rig.simulation().0);
        client.lock().acquire().await.release().await;
        let moves = async {
            for round_trip in (20..=180).step_by(10) {
                network.set_round_trip(round_trip * MS);
                sleep(60 * MS).await;
            }
        };
        let request = async |number: u32| {
            sleep(MS * number).await;
            let lock = client.lock_with(&number.to_string(), LockOptions::default());
            lock.acquire_within(2 * SECOND).await.is_ok()
        };
        let requests: FuturesUnordered<_> = (0..5000).map(request).collect();
        let ((), served) = tokio::join!(moves, requests.collect::<Vec<_>>());
        assert_eq!(served.into_iter().filter(|it| *it).count(), 5000);
        network.set_round_trip(MS);
    });
}

/// Returns how many of 1,000 requests for free locks are served. They arrive within ten seconds.
async fn served_of_a_light_load(client: &Client) -> usize {
    let request = async |number: u32| {
        sleep(10 * MS * number).await;
        let lock = client.lock_with(&number.to_string(), LockOptions::default());
        tokio::spawn(async move { lock.acquire_within(5 * SECOND).await.is_ok() }).await.unwrap()
    };
    join_all((0..1000).map(request)).await.into_iter().filter(|it| *it).count()
}

#[test]
fn long_stalls_refuse_no_light_load() {
    for (stall, gap) in [(500 * MS, 2 * MS), (900 * MS, 20 * MS)] {
        simulated(&[Kind::Mutex], async move |rig| {
            let client = rig.client().await;
            client.lock().acquire().await.release().await;
            let server = rig.simulation().1.clone();
            let neighbour = JoinSet::from_iter([async move {
                loop {
                    server.freeze(stall);
                    sleep(stall + gap).await;
                }
            }]);
            assert_eq!(served_of_a_light_load(&client).await, 1000, "{stall:?}");
            drop(neighbour);
            client.is_idle().await;
        });
    }
}

#[test]
fn moved_server_with_jitter_refuses_no_light_load() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        client.lock().acquire().await.release().await;
        let (network, mut random) = (rig.simulation().0, fastrand::Rng::with_seed(1));
        let jitter = async {
            loop {
                network.set_round_trip(Duration::from_millis(random.u64(300..700)));
                sleep(50 * MS).await;
            }
        };
        tokio::select! {
            biased;
            () = jitter => {}
            served = served_of_a_light_load(&client) => assert_eq!(served, 1000),
        }
        network.set_round_trip(MS);
        client.is_idle().await;
    });
}

/// Each of these delays grows as a queue would. Only the server can tell that it has time to spare.
#[test]
fn growing_delays_of_an_idle_server_refuse_no_light_load() {
    for (first, least, most) in [(1600, 500, 500), (100, 20, 900), (100, 900, 900)] {
        simulated(&[Kind::Mutex], async move |rig| {
            let client = rig.client().await;
            client.lock().acquire().await.release().await;
            let (network, mut random) = (rig.simulation().0, fastrand::Rng::with_seed(1));
            let delays = async {
                network.set_round_trip(Duration::from_millis(first));
                sleep(SECOND).await;
                loop {
                    network.set_round_trip(Duration::from_millis(random.u64(least..=most)));
                    sleep(300 * MS).await;
                }
            };
            let three_loads = async {
                let mut served = Vec::new();
                for _ in 0..3 {
                    served.push(served_of_a_light_load(&client).await);
                }
                served
            };
            tokio::select! {
                biased;
                () = delays => {}
                served = three_loads => assert!(served[0] >= 800 && served[1..] == [1000; 2], "{least} to {most}: {served:?}"),
            }
            network.set_round_trip(MS);
            client.is_idle().await;
        });
    }
}
