//! New work gives way to a saturated server, and to no other.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, join_all, join3};
use futures_util::stream::FuturesUnordered;
use leasehold_latch::{Latch, LatchError};
use leasehold_multi_lock::MultiLock;
use leasehold_runtime::{AcquireError, BackendErrorKind, Event, LockOptions};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::spawn;

/// The server runs 250 calls a second. So it can serve at most 125 requests for a lock, and 62 for a latch.
const COST: Duration = Duration::from_millis(4);

#[derive(Default)]
struct Tally {
    served: AtomicU32,
    /// Errors that speak of an outage, or leave the outcome unknown.
    errors: Mutex<Vec<String>>,
}

impl Tally {
    fn note(&self, error: impl ToString) {
        self.errors.lock().unwrap().push(error.to_string());
    }
}

async fn fleet(rig: &Rig, sessions: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..sessions {
        let client = rig.client().await;
        client.lock().acquire().await.release().await;
        clients.push(client);
    }
    rig.simulation().1.set_cost(COST);
    clients
}

/// Starts `per_second` requests, which get their numbers. Returns how many are served in each second.
async fn offer(
    per_second: u32,
    seconds: u32,
    tally: &Tally,
    mut request: impl FnMut(usize),
) -> Vec<u32> {
    let mut served = Vec::new();
    for second in 0..seconds {
        let start = Instant::now();
        for number in 1..=per_second {
            request((second * per_second + number) as usize);
            sleep_until(start + SECOND * number / per_second).await;
        }
        served.push(tally.served.swap(0, Relaxed));
        println!(
            "{second}: {:?} served, {} errors",
            served.last(),
            tally.errors.lock().unwrap().len()
        );
    }
    served
}

fn mean(served: &[u32]) -> f64 {
    f64::from(served.iter().sum::<u32>()) / served.len() as f64
}

/// `load` offers a rate for some seconds. The server can just serve the `usual` rate.
async fn serves_and_recovers(usual: u32, seconds: u32, load: impl AsyncFn(u32, u32) -> Vec<u32>) {
    let before = mean(&load(usual, 6).await[2..]);
    assert!(before >= 0.9 * f64::from(usual), "{before}");
    let served = load(5 * usual, seconds).await;
    assert!(mean(&served) >= 0.8 * before, "{served:?} after {before}");
    assert!(served.windows(5).all(|it| mean(it) >= 0.5 * before), "{served:?} after {before}");
    let after = load(usual / 2, 10).await;
    // The requests of the overload have ended after 5 s. Those that have waited beside them follow.
    let share = |from: usize| mean(&after[from..]) / f64::from(usual / 2);
    assert!(share(5) >= 0.9 && (0.9..1.1).contains(&share(7)), "{after:?}");
}

/// Starts a request for one of 1,000 locks.
fn request_lock(client: &Client, random: &mut fastrand::Rng, tally: &Arc<Tally>) {
    let lock = client.lock_with(&random.u32(..1000).to_string(), LockOptions::default());
    let (work, tally) = (Duration::from_millis(random.u64(250..=750)), tally.clone());
    tokio::spawn(async move {
        match lock.acquire_within(5 * SECOND).await {
            Ok(_hold) => {
                tally.served.fetch_add(1, Relaxed);
                sleep(work).await;
            }
            Err(AcquireError::TimedOut { .. }) => {}
            Err(error) => tally.note(error),
        }
    });
}

async fn offer_locks(clients: &[Client], tally: &Arc<Tally>, rate: u32, seconds: u32) -> Vec<u32> {
    let mut random = fastrand::Rng::with_seed(rate.into());
    let request =
        |number: usize| request_lock(&clients[number % clients.len()], &mut random, tally);
    offer(rate, seconds, tally, request).await
}

async fn locks_stay_in_use(rig: &Rig, seconds: u32) {
    let (clients, tally) = (fleet(rig, 16).await, Arc::new(Tally::default()));
    let load = async |rate, seconds| offer_locks(&clients, &tally, rate, seconds).await;
    serves_and_recovers(100, seconds, load).await;
    assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
    for client in &clients {
        client.is_idle().await;
        assert_eq!(
            client.reported(|it| matches!(it, Event::Lost { .. } | Event::OutageStarted { .. })),
            0
        );
    }
    rig.simulation().1.set_cost(Duration::ZERO);
    rig.lose_data().await;
}

#[test]
fn saturated_server_keeps_serving_a_fleet() {
    simulated(&[Kind::Mutex], async |rig| locks_stay_in_use(rig, 15).await);
}

#[test]
fn saturation_of_each_kind_lasts_a_minute() {
    let kinds = [Kind::Mutex, Kind::FairLock, Kind::Write, Kind::OnePermit];
    simulated(&kinds, async |rig| locks_stay_in_use(rig, 60).await);
}

#[test]
fn loaded_server_gets_new_connections_only_for_dead_ones() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 16).await, Arc::default());
        let server = rig.simulation().1;
        offer_locks(&clients, &tally, 500, 8).await;
        let before = server.accepted();
        offer_locks(&clients, &tally, 500, 15).await;
        assert_eq!(server.accepted(), before);

        let carries_calls = |id: &_| {
            server.process_of(*id).as_deref() == Some(clients[0].process().name())
                && !server.is_subscribed(*id)
        };
        let connections = || server.connections().into_iter().filter(carries_calls);
        let dying = Vec::from_iter(connections());
        dying.iter().for_each(|id| server.silence(*id, 20 * SECOND));
        offer_locks(&clients, &tally, 500, 5).await;
        let new = connections().filter(|id| !dying.contains(id));
        assert_eq!((dying.len(), new.count()), (2, 2));
        keeps_serving_after(rig, &clients, &tally, 15).await;
    });
}

/// The session still remembers the load.
#[test]
fn dead_connection_is_replaced_at_once_after_a_load() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 4).await, Arc::default());
        let server = rig.simulation().1;
        offer_locks(&clients, &tally, 500, 8).await;
        server.set_cost(Duration::ZERO);
        offer_locks(&clients, &tally, 20, 2).await;
        let lock = clients[0].lock_with("short", LockOptions::default().lease(2 * SECOND));
        let hold = lock.acquire().await;
        sleep(600 * MS).await;
        for id in server.connections().into_iter().filter(|id| !server.is_subscribed(*id)) {
            server.silence(id, 5 * SECOND);
        }
        sleep(6 * SECOND).await;
        hold.release().await;
        keeps_serving_after(rig, &clients, &tally, 0).await;
    });
}

/// These cannot end in `TimedOut`, so the kind has to tell an overload from an outage.
#[test]
fn late_tries_and_places_call_no_outage() {
    simulated(&[Kind::FairLock], async |rig| {
        let (clients, tally) = (fleet(rig, 16).await, Arc::default());
        offer_locks(&clients, &tally, 500, 8).await;
        let options = LockOptions::default().max_wait(100 * MS);
        let lock = clients[0].lock_with("late", options);
        let kinds = async || {
            let (fair, all) = (lock.fair(), MultiLock::of(lock.fair()));
            let asking = join3(fair.try_acquire(), all.try_acquire(), fair.enqueue());
            let (tried, tried_all, placed) = clients[0].run(asking).await;
            [tried.err(), tried_all.err(), placed.err()].map(|error| match error {
                Some(AcquireError::Backend { source, .. }) => Some(source.kind()),
                other => other.map(|error| panic!("{error}")),
            })
        };
        let ask_often = async {
            let mut found = Vec::new();
            for _ in 0..8 {
                found.extend(kinds().await.into_iter().flatten());
            }
            found
        };
        let (found, _) = join(ask_often, offer_locks(&clients, &tally, 500, 20)).await;
        assert!(found.len() >= 4, "{found:?}");
        assert!(found.iter().all(|it| *it == BackendErrorKind::Overloaded), "{found:?}");

        rig.simulation().1.freeze(8 * SECOND);
        sleep(3 * SECOND).await;
        assert_eq!(kinds().await, [Some(BackendErrorKind::Unreachable); 3]);
        keeps_serving_after(rig, &clients, &tally, 50).await;
    });
}

/// Releases come one at a time. A real Redis runs them faster in groups.
#[test]
fn calls_linger_for_larger_groups_only_while_the_server_is_loaded() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 1).await, Arc::default());
        let server = rig.simulation().1;
        server.set_cost(MS);
        let calls_per_script = async |rate| {
            offer_locks(&clients, &tally, rate, 12).await;
            server.start_recording();
            let before = server.calls();
            offer_locks(&clients, &tally, rate, 3).await;
            let sent = server.take_recording();
            let scripts = sent.windows(9).filter(|it| it == b"\nEVALSHA\r").count();
            (server.calls() - before) as f64 / scripts as f64
        };
        let found = [
            calls_per_script(100).await,
            calls_per_script(2500).await,
            calls_per_script(100).await,
        ];
        assert!(found[0] < 1.2 && found[1] > 5.0 && found[2] < 1.2, "{found:?}");
        clients[0].is_idle().await;
        rig.lose_data().await;
    });
}

/// Five times the load that the server can serve keeps coming. It has to serve most of that again after `seconds`.
async fn keeps_serving_after(rig: &Rig, clients: &[Client], tally: &Arc<Tally>, seconds: u32) {
    let served = offer_locks(clients, tally, 500, seconds + 10).await;
    assert!(mean(&served[seconds as usize..]) >= 70.0, "{served:?}");
    rig.simulation().1.set_cost(Duration::ZERO);
    for client in clients {
        client.is_idle().await;
    }
    rig.lose_data().await;
}

#[test]
fn fleet_that_opens_under_overload_keeps_serving() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.simulation().1.set_cost(COST);
        let mut clients = Vec::new();
        for _ in 0..16 {
            clients.push(rig.lazy_client(|it| it).await);
        }
        keeps_serving_after(rig, &clients, &Arc::default(), 40).await;
    });
}

/// A flood of requests often makes the callers' runtimes late too.
#[test]
fn fleet_with_late_runtimes_gives_way() {
    simulated(&[Kind::Mutex], async |rig| {
        let clients = fleet(rig, 16).await;
        let processes = Vec::from_iter(clients.iter().map(|it| it.process().clone()));
        let _blocking = JoinSet::from_iter([async move {
            loop {
                for process in &processes {
                    process.block_runtime(60 * MS);
                }
                sleep(200 * MS).await;
            }
        }]);
        keeps_serving_after(rig, &clients, &Arc::default(), 10).await;
    });
}

/// The server needs four response timeouts for the burst.
#[test]
fn fleet_recovers_from_a_burst_that_times_out() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 16).await, Arc::default());
        let mut random = fastrand::Rng::with_seed(1);
        for client in clients.iter().cycle().take(2_000) {
            request_lock(client, &mut random, &tally);
        }
        keeps_serving_after(rig, &clients, &tally, 50).await;
    });
}

/// Each request arms a latch and waits for it. Another session counts it down half a second later.
#[test]
fn saturated_server_keeps_opening_latches() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, tally) = (fleet(rig, 4).await, Arc::new(Tally::default()));
        let latches = AtomicU32::new(0);
        let request = |number: usize| {
            let name = latches.fetch_add(1, Relaxed).to_string();
            let [waiter, worker] = [number, number + 1].map(|it| &clients[it % clients.len()]);
            let [awaited, counted] =
                [waiter, worker].map(|it| Latch::new(it.session(), &name).unwrap());
            let (armed, is_armed) = tokio::sync::oneshot::channel();
            let counts = tally.clone();
            spawn(worker, async move {
                if is_armed.await.is_ok() {
                    sleep(500 * MS).await;
                    counted.count_down().await.map(drop).unwrap_or_else(|error| counts.note(error));
                }
            });
            let tally = tally.clone();
            spawn(waiter, async move {
                match awaited.arm(1).await {
                    Ok(_) => {
                        armed.send(()).unwrap();
                        tally.served.fetch_add(awaited.wait().await.is_ok().into(), Relaxed);
                    }
                    Err(LatchError::Backend { source, .. })
                        if source.to_string().contains("overloaded") => {}
                    Err(error) => tally.note(error),
                }
            });
        };
        serves_and_recovers(50, 30, async |rate, seconds| {
            offer(rate, seconds, &tally, request).await
        })
        .await;
        assert_eq!(*tally.errors.lock().unwrap(), [""; 0]);
        sleep(5 * SECOND).await;
        rig.lose_data().await;
    });
}

/// The server needs five response timeouts for them.
#[test]
fn each_count_of_a_burst_gets_its_result() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let latch = Latch::new(client.session(), "batch").unwrap();
        client.run(latch.arm(10_000)).await.unwrap();
        rig.simulation().1.set_cost(MS);
        let counts = client.run(join_all((0..10_000).map(|_| latch.count_down()))).await;
        let mut left = Vec::from_iter(counts.into_iter().map(Result::unwrap));
        left.sort_unstable();
        assert!(left.into_iter().eq(0..10_000));
        rig.lose_data().await;
    });
}

#[test]
fn arm_gives_up_unsent_at_a_saturated_server() {
    simulated(&[Kind::Mutex], async |rig| {
        let clients = fleet(rig, 1).await;
        let latches = (0..5_000).map(|it| Latch::new(clients[0].session(), it.to_string()));
        let latches = Vec::from_iter(latches.map(Result::unwrap));
        let arm = async |(number, latch): (u32, &Latch)| {
            sleep(MS * number).await;
            latch.arm(1).await.err()
        };
        let errors = clients[0].run(join_all((0..).zip(&latches).map(arm))).await;
        rig.simulation().1.set_cost(Duration::ZERO);
        assert!(errors.iter().flatten().count() >= 1_000);
        for (latch, error) in latches.iter().zip(errors) {
            let Some(error) = error else { continue };
            let LatchError::Backend { source, .. } = error else { panic!("{error}") };
            assert_eq!(source.kind(), BackendErrorKind::Overloaded);
            assert!(matches!(clients[0].run(latch.arm(2)).await, Ok(true)), "it was not armed");
        }
        rig.lose_data().await;
    });
}

#[test]
fn burst_of_arms_at_a_distant_server_takes_few_round_trips() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.simulation().0.set_round_trip(200 * MS);
        let client = rig.client().await;
        let latches = (0..10_000).map(|it| Latch::new(client.session(), it.to_string()));
        let latches = Vec::from_iter(latches.map(Result::unwrap));
        client.run(latches[0].arm(1)).await.unwrap();
        let began = Instant::now();
        let armed = client.run(join_all(latches.iter().map(|it| it.arm(1)))).await;
        assert!(armed.iter().all(Result::is_ok));
        assert!(began.elapsed() < 4 * 200 * MS, "{:?}", began.elapsed());
        rig.simulation().0.set_round_trip(MS);
        rig.lose_data().await;
    });
}

/// Stalls replace connections. Only at a new incarnation does the first call of a script have to travel alone.
#[test]
fn new_connection_to_the_same_server_knows_its_scripts() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        rig.simulation().0.set_round_trip(200 * MS);
        let reconnect_and_try = async |count: u32| {
            rig.simulation().1.cut_process(client.process().name());
            sleep(5 * SECOND).await;
            let locks =
                (0..count).map(|it| client.lock_with(&it.to_string(), LockOptions::default()));
            let (locks, began) = (Vec::from_iter(locks), Instant::now());
            let holds = join_all(locks.iter().map(|it| it.acquire())).await;
            let took = began.elapsed();
            join_all(holds.into_iter().map(|it| it.release())).await;
            took
        };
        reconnect_and_try(20).await;
        let (one, many) = (reconnect_and_try(1).await, reconnect_and_try(20).await);
        assert!(many < one + 100 * MS, "{many:?} against {one:?}");
        rig.simulation().0.set_round_trip(MS);
    });
}

#[test]
fn queued_counts_fail_unsent_in_an_outage() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let latch = Latch::new(client.session(), "batch").unwrap();
        client.run(latch.arm(10_000)).await.unwrap();
        rig.simulation().1.freeze(10 * SECOND);
        let began = Instant::now();
        let counts = client.run(join_all((0..3_000).map(|_| latch.count_down()))).await;
        assert!(began.elapsed() < 5 * SECOND, "{:?}", began.elapsed());
        let unsent =
            counts.iter().filter(|it| matches!(it, Err(LatchError::Backend { .. }))).count() as u64;
        sleep(10 * SECOND).await;
        assert!(unsent >= 1_000, "{unsent}");
        assert!(client.run(latch.count_down()).await.unwrap() >= 7_000 + unsent - 1);
        rig.lose_data().await;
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
