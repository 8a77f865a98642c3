//! New work gives way to a saturated server, and to no other.

mod latches;
mod late_replies;
mod light_sessions;
mod other_causes;
mod rising_delay;
mod tls;

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use leasehold_multi_lock::MultiLock;
use leasehold_runtime::{AcquireError, BackendErrorKind, Event, LockOptions};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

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

/// Starts a request for a random lock. `names` is the number of locks to choose from.
fn request_lock(client: &Client, names: u32, random: &mut fastrand::Rng, tally: &Arc<Tally>) {
    let lock = client.lock_with(&random.u32(..names).to_string(), LockOptions::default());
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
        |number: usize| request_lock(&clients[number % clients.len()], 1000, &mut random, tally);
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
        keeps_serving_after(rig, &clients, &Arc::default(), 25).await;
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
            request_lock(client, 1000, &mut random, &tally);
        }
        keeps_serving_after(rig, &clients, &tally, 35).await;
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
