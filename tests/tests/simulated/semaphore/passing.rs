//! `Semaphore::passing`: a process passes its permits from request to request.

mod endings;
mod errors;
mod late;
mod neighbours;
mod scenarios;
mod sharing;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_semaphore::{LockOptions, LostReason, PassingSemaphore, Semaphore};
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::{HAND_OVER, play, spawn};

const TURN: Duration = Duration::from_millis(100);

/// The lease is short, because a scenario waits until the permits of a dead process are gone.
fn options() -> LockOptions {
    LockOptions::default().max_wait(200 * MS).lease(3 * SECOND)
}

fn plain(client: &Client, limit: u32) -> Semaphore {
    Semaphore::with_options(client.session(), "a", limit, options()).unwrap()
}

fn passing(client: &Client, limit: u32) -> PassingSemaphore {
    plain(client, limit).passing(TURN)
}

async fn used(client: &Client) -> u32 {
    client.run(plain(client, 1).usage()).await.unwrap().used
}

fn calls(rig: &Rig) -> u64 {
    rig.simulation().1.calls()
}

/// The requests of all processes: the weight that is running, the most so far, and how many have begun.
#[derive(Clone, Default)]
struct Requests(Arc<[AtomicU32; 3]>);

impl Requests {
    /// Starts tasks that each send one request of 5 ms after the other.
    fn start(&self, client: &Client, limit: u32, weight: u32, tasks: u32) -> Vec<JoinHandle<()>> {
        let start = |_| {
            let (counts, semaphore) =
                (self.0.clone(), passing(client, limit).many(weight).unwrap());
            spawn(client, async move {
                let [running, most, begun] = &*counts;
                loop {
                    let Ok(_permit) = semaphore.acquire().await else { continue };
                    let now = running.fetch_add(weight, Ordering::Relaxed) + weight;
                    most.fetch_max(now, Ordering::Relaxed);
                    begun.fetch_add(1, Ordering::Relaxed);
                    sleep(5 * MS).await;
                    running.fetch_sub(weight, Ordering::Relaxed);
                }
            })
        };
        (0..tasks).map(start).collect()
    }

    /// The most weight at once during this time, and how many requests have begun.
    async fn observe(&self, span: Duration) -> (u32, u32) {
        let [_, most, begun] = &*self.0;
        most.store(0, Ordering::Relaxed);
        begun.store(0, Ordering::Relaxed);
        sleep(span).await;
        (most.load(Ordering::Relaxed), begun.load(Ordering::Relaxed))
    }
}

fn stop(tasks: &[JoinHandle<()>]) {
    tasks.iter().for_each(JoinHandle::abort);
}

#[test]
fn processes_with_different_weights_keep_the_limit() {
    play(Kind::AllPermits, async |rig| {
        let (requests, mut tasks) = (Requests::default(), Vec::new());
        for weight in [1, 1, 2, 3] {
            tasks.extend(requests.start(&rig.client().await, 5, weight, 8));
        }
        let before = calls(rig);
        let (most, begun) = requests.observe(10 * SECOND).await;
        assert_eq!(most, 5);
        assert!(begun > 3000 && calls(rig) - before < u64::from(begun), "{begun}");
        stop(&tasks);
    });
}

#[test]
fn steady_requests_need_two_calls_for_each_turn() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let (before, start) = (calls(rig), Instant::now());
        while start.elapsed() < 100 * TURN {
            drop(client.run(passing(&client, 10).acquire()).await.unwrap());
            sleep(MS).await;
        }
        let sent = calls(rig) - before;
        assert!((190..=210).contains(&sent), "{sent}");
    });
}

#[test]
fn idle_permit_is_released_after_a_tenth_of_a_turn() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let permit = client.run(passing(&client, 2).acquire()).await.unwrap();
        client.run(permit.release()).await.unwrap();
        assert_eq!(used(&client).await, 1);
        sleep(TURN / 10 + HAND_OVER).await;
        assert_eq!(used(&client).await, 0);
    });
}

#[test]
fn try_takes_an_idle_permit_or_asks_redis() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = passing(&client, 2);
        drop(client.run(semaphore.acquire()).await.unwrap());
        let before = calls(rig);
        let idle = client.run(semaphore.try_acquire()).await.unwrap().unwrap();
        assert_eq!(calls(rig), before);
        let asked = client.run(semaphore.try_acquire()).await.unwrap().unwrap();
        assert!(client.run(semaphore.try_acquire()).await.unwrap().is_none());
        assert!(idle.is_held() && asked.is_held());
        client.run(asked.release()).await.unwrap();
        assert_eq!(used(&client).await, 1);
    });
}

/// Nobody gives up, so the backlog lasts.
#[test]
fn each_busy_process_keeps_one_place() {
    play(Kind::AllPermits, async |rig| {
        let (observer, mut tasks) = (rig.client().await, Vec::new());
        for _ in 0..8 {
            let client = rig.client().await;
            for _ in 0..100 {
                let semaphore = passing(&client, 20);
                tasks.push(spawn(&client, async move {
                    loop {
                        let _permit = semaphore.acquire_within(MINUTE).await.unwrap();
                        sleep(20 * MS).await;
                    }
                }));
            }
        }
        for _ in 0..5 {
            sleep(SECOND).await;
            let usage = observer.run(plain(&observer, 20).usage()).await.unwrap();
            assert!(usage.used == 20 && usage.waiting <= 8, "{usage:?}");
        }
        stop(&tasks);
    });
}

#[test]
fn burst_is_served_by_a_distant_server() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        drop(client.run(plain(&client, 1000).acquire()).await.unwrap());
        rig.simulation().0.set_round_trip(50 * MS);
        let burst = (0..200).map(|_| spawn(&client, passing(&client, 1000).acquire()));
        assert!(join_all(burst).await.iter().all(|it| matches!(it, Ok(Ok(_)))));
    });
}

/// Even an endless turn is capped.
#[test]
fn other_process_waits_at_most_one_turn() {
    play(Kind::AllPermits, async |rig| {
        for (turn, longest) in [(TURN, TURN), (Duration::MAX, 500 * MS)] {
            let (busy, other) = (rig.client().await, rig.client().await);
            let semaphore = plain(&busy, 1).passing(turn);
            let task = spawn(&busy, async move {
                loop {
                    let _permit = semaphore.acquire_within(MINUTE).await.unwrap();
                    sleep(MS).await;
                }
            });
            for _ in 0..20 {
                sleep(37 * MS).await;
                let waiting = plain(&other, 1).acquire_within(longest + HAND_OVER);
                drop(other.run(waiting).await.unwrap());
            }
            task.abort();
            sleep(3 * SECOND).await;
        }
    });
}

#[test]
fn pause_and_new_limits_apply_within_a_turn() {
    play(Kind::AllPermits, async |rig| {
        let (requests, operator) = (Requests::default(), rig.client().await);
        let mut tasks = requests.start(&rig.client().await, 10, 1, 30);
        tasks.extend(requests.start(&rig.client().await, 10, 1, 30));
        let semaphore = plain(&operator, 10);
        assert_eq!(requests.observe(SECOND).await.0, 10);
        for limit in [3, 25] {
            operator.run(semaphore.set_limit(limit)).await.unwrap();
            sleep(TURN + HAND_OVER).await;
            assert_eq!(requests.observe(SECOND).await.0, limit);
        }
        operator.run(semaphore.pause(MINUTE)).await.unwrap();
        sleep(TURN + HAND_OVER).await;
        assert_eq!(requests.observe(SECOND).await, (0, 0));
        operator.run(semaphore.resume()).await.unwrap();
        assert_eq!(requests.observe(SECOND).await.0, 25);
        stop(&tasks);
    });
}

#[test]
fn limit_holds_again_one_turn_after_a_data_loss() {
    play(Kind::AllPermits, async |rig| {
        let (requests, mut tasks) = (Requests::default(), Vec::new());
        for _ in 0..4 {
            tasks.extend(requests.start(&rig.client().await, 10, 1, 20));
        }
        sleep(SECOND).await;
        rig.lose_data().await;
        sleep(TURN + HAND_OVER).await;
        assert_eq!(requests.observe(3 * SECOND).await.0, 10);
        stop(&tasks);
    });
}

#[test]
fn each_request_gets_its_whole_hold_at_most() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        for most in [400 * MS, 5 * SECOND] {
            let options = LockOptions::default().hold_at_most(most);
            let semaphore = Semaphore::with_options(client.session(), "a", 1, options).unwrap();
            let mut held = Vec::new();
            for turn in [Duration::ZERO, TURN] {
                let semaphore = semaphore.passing(turn);
                let first = client.run(semaphore.acquire()).await.unwrap();
                sleep(90 * MS).await;
                drop(first);
                let second = client.run(semaphore.acquire()).await.unwrap();
                let start = Instant::now();
                let lost = client.run(second.while_held(sleep(MINUTE))).await.unwrap_err();
                assert_eq!(lost.reason, LostReason::HoldLimit);
                held.push(start.elapsed());
                drop(second);
                sleep(SECOND).await;
            }
            // Both lack the allowance for clock drift.
            assert!(held[1] + HAND_OVER >= held[0] && held[1] <= most, "{held:?}");
        }
    });
}

/// A name counts only while it is in use.
#[test]
fn names_beyond_the_bound_take_the_plain_path() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let acquire = async |name: u32| {
            let options = LockOptions::default().max_wait(MINUTE);
            let semaphore = Semaphore::with_options(client.session(), name.to_string(), 1, options);
            client.run(semaphore.unwrap().passing(TURN).acquire()).await.unwrap()
        };
        let is_passed = async |name| {
            drop(acquire(name).await);
            let before = calls(rig);
            let _permit = acquire(name).await;
            calls(rig) == before
        };
        let mut held = Vec::new();
        for name in 0..4095 {
            held.push(acquire(name).await);
        }
        assert!(is_passed(5000).await);
        held.push(acquire(5000).await);
        assert!(!is_passed(5001).await);
        drop(held);
        sleep(SECOND).await;
        assert!(is_passed(5002).await);
    });
}

#[test]
fn permit_keeps_its_trace_when_it_is_passed_on() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = passing(&client, 2);
        let [first, other] =
            client.run(join_all([(); 2].map(|()| semaphore.acquire()))).await.try_into().unwrap();
        let (first, other) = (first.unwrap(), other.unwrap());
        let trace = first.trace();
        assert_ne!(trace, other.trace());
        drop(first);
        assert_eq!(client.run(semaphore.acquire()).await.unwrap().trace(), trace);
    });
}
