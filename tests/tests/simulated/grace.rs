//! A new master grants nothing until holders have reclaimed their locks (I30).

mod costs;
mod losses;
mod stalls;

use std::time::Duration;

use leasehold_mutex::{AcquireError, Event, LockOptions, Mutex};
use leasehold_rwlock::RwLock;
use leasehold_simulation::{Replicated, Server};
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Client, Kind, Lock, Rig, simulated};
use leasehold_tests::units::{GRACE, HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::spawn;
use crate::maintenance::{lock, open, play};

fn crash(rig: &Rig, down: Duration) -> &Server {
    let server = rig.simulation().1;
    server.restart(down);
    server.clear();
    server
}

async fn rival(rig: &Rig) -> Lock {
    rig.client().await.rival()
}

fn with_and_without_info(
    kinds: &'static [Kind],
    scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static,
) {
    simulated(kinds, scenario);
    simulated(kinds, async move |rig| {
        rig.simulation().1.forbid(Some("INFO"));
        scenario(rig).await;
    });
}

fn graces(client: &Client) -> usize {
    client.reported(|event| matches!(event, Event::Grace { .. }))
}

#[test]
fn holder_keeps_its_lock_through_a_restart() {
    with_and_without_info(Kind::ALL, async |rig| {
        let (lock, rival) = (rig.lock().await, rival(rig).await);
        for round in 1..=2 {
            let hold = lock.acquire().await;
            let waiting = waiter(&rival);
            queue_has(&lock, 1).await;
            crash(rig, SECOND);
            sleep(45 * SECOND).await;
            assert!(hold.is_held() && !waiting.is_finished());
            hold.release().await;
            waiting.await.unwrap().0.release().await;
            assert_eq!(graces(lock.client()), round);
        }
    });
}

#[test]
fn holder_keeps_its_token_and_the_next_is_larger() {
    play(async |network| {
        let group = Replicated::start(network, 1, 2, 3);
        let [(holder, _), (next, _)] = [open(group.session(0)).await, open(group.session(1)).await];
        let earlier = lock(&next).acquire().await.unwrap();
        group.lag(&group.replicas()[0], HOUR);
        earlier.release().await.unwrap();
        let guard = lock(&holder).acquire().await.unwrap();
        let token = guard.fencing_token();
        group.switch_over(); // The new master shows the earlier holder.
        assert!(lock(&next).acquire_within(MINUTE).await.is_err());
        assert_eq!((guard.is_held(), guard.fencing_token()), (true, token));
        guard.release().await.unwrap();
        assert!(lock(&next).try_acquire().await.unwrap().unwrap().fencing_token() > token);
    });
}

#[test]
fn two_restarts_in_a_row_cost_no_lock() {
    simulated(Kind::ALL, async |rig| {
        let (hold, rival) = (rig.lock().await.acquire().await, rival(rig).await);
        crash(rig, SECOND);
        sleep(2 * SECOND).await;
        crash(rig, SECOND);
        assert!(rival.acquire_within(MINUTE).await.is_err());
        hold.release().await;
    });
}

#[test]
fn crash_loop_costs_no_lock() {
    simulated(&[Kind::Mutex], async |rig| {
        let (hold, rival) = (rig.lock().await.acquire().await, rival(rig).await);
        let crashes = async {
            for _ in 0..20 {
                crash(rig, 1200 * MS);
                sleep(2400 * MS).await;
            }
        };
        assert!(tokio::join!(rival.acquire_within(MINUTE), crashes).0.is_err());
        hold.release().await;
    });
}

#[test]
fn heartbeat_finds_a_new_master_behind_silent_connections() {
    simulated(Kind::ALL, async |rig| {
        let (lock, rival) = (rig.lock().await, rival(rig).await);
        let (hold, server) = (lock.acquire().await, rig.simulation().1);
        for id in rig.connections(lock.client()) {
            server.half_close(id, HOUR);
        }
        crash(rig, Duration::ZERO);
        assert!(rival.acquire_within(MINUTE).await.is_err());
        hold.release().await;
    });
}

#[test]
fn release_in_the_outage_succeeds_and_keeps_its_cool_down() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock_with(LockOptions::default().hold_at_least(10 * SECOND)).await;
        let (hold, next, start) = (lock.acquire().await, rig.lock().await, Instant::now());
        crash(rig, SECOND);
        sleep(100 * MS).await;
        hold.release().await;
        let hold = next.acquire_within(MINUTE).await.unwrap();
        assert!((10 * SECOND..11 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
        hold.release().await;
    });
}

#[test]
fn waiters_regain_their_order() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let mut waiters = Vec::new();
        for count in 1..=4 {
            let other = rig.lock().await;
            waiters.push((waiter(&other), other));
            queue_has(&lock, count).await;
        }
        let (server, first) = (crash(rig, SECOND), waiters[0].1.client().process());
        server.silence_process(first.name(), 3 * SECOND);
        hold.release().await;
        for (waiting, _) in waiters {
            waiting.await.unwrap().0.release().await;
        }
    });
}

#[test]
fn wait_times_out_in_a_grace_and_a_try_outlasts_it() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock().await;
        crash(rig, Duration::ZERO);
        let start = Instant::now();
        let waited = lock.acquire_within(200 * MS).await;
        assert!(matches!(waited, Err(AcquireError::TimedOut { .. })), "{waited:?}");
        lock.try_acquire().await.unwrap().unwrap().release().await;
        assert!((GRACE..GRACE + 100 * MS).contains(&start.elapsed()), "{:?}", start.elapsed());
    });
}

#[test]
fn session_reclaims_thousands_of_holds() {
    play(async |network| {
        let group = Replicated::start(network, 1, 1, 0);
        let (session, _) = open(group.session(0)).await;
        let mut guards = Vec::new();
        for number in 0..10_000 {
            let lock = Mutex::new(&session, format!("{number}")).unwrap();
            guards.push(lock.acquire().await.unwrap());
        }
        group.primary().set_cost(MS / 2); // Reclaiming takes longer than a usual grace.
        group.primary().restart(SECOND);
        group.primary().clear();
        sleep(12 * SECOND).await;
        assert_eq!(guards.iter().filter(|guard| guard.is_held()).count(), 10_000);
    });
}

/// A release hands the lock to only some of the 500 readers (I18). The writer's session makes further calls for the others, so it
/// still remembers the hold when Redis restarts.
#[test]
fn released_hold_is_not_reclaimed() {
    simulated(&[Kind::Write], async |rig| {
        let (writer, readers) = (rig.client().await, rig.client().await);
        let [own, shared] =
            [&writer, &readers].map(|it| RwLock::new(it.session(), "page").unwrap());
        let guard = writer.run(own.write().acquire()).await.unwrap();
        for _ in 0..500 {
            spawn(&readers, shared.read().acquire());
        }
        sleep(SECOND).await;
        let id = guard.trace().to_string();
        writer.run(guard.release()).await.unwrap();
        let server = crash(rig, SECOND);
        server.start_recording();
        sleep(MINUTE).await;
        let traffic = String::from_utf8_lossy(&server.take_recording()).into_owned();
        assert!(traffic.contains("lh1:rwlock:{page}") && !traffic.contains(&id));
    });
}
