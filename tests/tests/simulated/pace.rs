//! How long calls take, and whether renewals keep up with other work. The speed of the machine plays no part here.

use std::ops::Range;
use std::time::Duration;

use leasehold_latch::Latch;
use leasehold_runtime::{BackendErrorKind, ConnectError, LockOptions, Session};
use leasehold_simulation::Process;
use leasehold_tests::rounds;
use leasehold_tests::scenarios::waiting::{queue_has, waiter};
use leasehold_tests::scenarios::{Client, Hold, Kind, Lock, Rig, eventually, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::{HAND_OVER, assert_after, silence_inbox};

/// A lease that leaves little time for late renewals.
const LEASE: Duration = Duration::from_secs(4);

/// A lock in a new client that is far away from the server, and the time of one round trip.
async fn distant_lock(rig: &Rig) -> (Lock, Duration) {
    let lock = rig.lock().await;
    // These calls send the scripts.
    lock.acquire().await.release().await;
    lock.is_locked().await;
    for connection in rig.connections(lock.client()) {
        rig.simulation().1.delay(connection, 30 * MS);
    }
    let start = Instant::now();
    lock.is_locked().await;
    assert!(start.elapsed() >= 30 * MS);
    (lock, start.elapsed())
}

#[test]
fn free_lock_is_acquired_in_one_round_trip() {
    simulated(Kind::ALL, async |rig| {
        let (lock, round_trip) = distant_lock(rig).await;
        let start = Instant::now();
        let hold = lock.acquire().await;
        assert!(start.elapsed() <= round_trip + HAND_OVER, "{:?}", start.elapsed());
        hold.release().await;
    });
}

/// The release travels to the server, and the message from there to the waiter, which sends nothing before it works.
#[test]
fn hand_over_is_one_command_and_one_message() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (holder, round_trip) = distant_lock(rig).await;
        let (next, _) = distant_lock(rig).await;
        let hold = holder.acquire().await;
        let waiting = waiter(&next);
        queue_has(&holder, 1).await;
        let (_, server) = rig.simulation();
        let (before, start) = (server.commands(), Instant::now());
        hold.release().await;
        let (hold, granted) = waiting.await.unwrap();
        assert!(granted - start <= round_trip + HAND_OVER, "{:?}", granted - start);
        assert_eq!(server.commands() - before, 1);
        assert_eq!(next.client().session().statistics().pushed_grants, 1);
        hold.release().await;
    });
}

#[test]
fn connecting_to_a_silent_server_ends_on_time() {
    simulated(&[Kind::Mutex], async |rig| {
        let (network, server) = rig.simulation();
        server.silence_process("late", MINUTE);
        let builder = Session::builder("redis://server/").unwrap().connect_timeout(500 * MS);
        let start = Instant::now();
        let failed = Process::new("late", network).run(builder.connect()).await;
        assert_after(start, Instant::now(), 2 * 500 * MS);
        let Err(ConnectError::Connect(cause)) = failed else { panic!("{failed:?}") };
        assert_eq!(cause.kind(), BackendErrorKind::Unreachable);
    });
}

#[test]
fn deleted_hold_is_lost_at_its_next_renewal() {
    simulated(Kind::ALL, async |rig| {
        let hold = rig.lock_with(LockOptions::default().lease(6 * SECOND)).await.acquire().await;
        rig.lose_data().await;
        let start = Instant::now();
        hold.lost().await;
        assert!(start.elapsed() <= 2 * SECOND + HAND_OVER, "{:?}", start.elapsed());
    });
}

#[test]
fn latch_without_messages_opens_within_a_second() {
    simulated(&[Kind::Mutex], async |rig| {
        let (counter, listener) = (rig.client().await, rig.client().await);
        let [ours, theirs] = [&counter, &listener].map(|it| Latch::new(it.session(), "a").unwrap());
        counter.run(ours.arm(1)).await.unwrap();
        let open = async {
            sleep(100 * MS).await;
            silence_inbox(rig, &listener, 5 * SECOND);
            counter.run(ours.count_down()).await.unwrap();
            Instant::now()
        };
        let (waited, opened) = tokio::join!(listener.run(theirs.wait_within(MINUTE)), open);
        waited.unwrap();
        assert!(opened.elapsed() <= SECOND + HAND_OVER, "{:?}", opened.elapsed());
        counter.run(ours.reset()).await.unwrap();
        sleep(HOUR).await; // the keys of the latch expire
    });
}

/// Starts one task for each name, which acquires that lock.
fn acquire_all(client: &Client, names: Range<u32>, lease: Duration) -> JoinSet<Hold> {
    let acquire = |name: u32| {
        let lock = client.lock_with(&name.to_string(), LockOptions::default().lease(lease));
        async move { lock.acquire_within(HOUR).await.unwrap() }
    };
    names.map(acquire).collect()
}

/// Slows the server down until one call for each of `count` locks takes about half a second.
fn keep_busy(rig: &Rig, count: u32) {
    const BYTES_PER_CALL: u32 = 250;
    rig.simulation().1.slow_down(SECOND / 2 / (count * BYTES_PER_CALL));
}

/// The session checks on each of its waiters once a second. The renewals share a connection with these
/// checks.
#[test]
fn renewals_keep_up_with_thousands_of_waiters() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, holder, count) = (rig.client().await, rig.client().await, rounds(10_000));
        let few = acquire_all(&client, 0..20, LEASE).join_all().await;
        let held = acquire_all(&holder, 20..20 + count, 5 * MINUTE).join_all().await;
        keep_busy(rig, count);
        let waiting = acquire_all(&client, 20..20 + count, LEASE);
        sleep(2 * LEASE).await;
        assert!(client.session().statistics().checks > u64::from(count));
        assert!(few.iter().all(Hold::is_held));
        drop(held);
        drop((waiting.join_all().await, few));
        client.is_idle().await;
    });
}

/// The renewals share a connection with thousands of acquires and releases, for longer than a lease.
#[test]
fn renewals_keep_up_with_thousands_of_releases() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, count) = (rig.client().await, rounds(100_000));
        let few = acquire_all(&client, 0..20, LEASE).join_all().await;
        keep_busy(rig, count);
        let (start, mut next) = (Instant::now(), 20);
        while start.elapsed() < LEASE * 3 / 2 {
            drop(acquire_all(&client, next..next + count, 5 * MINUTE).join_all().await);
            next += count;
        }
        let released = async || client.session().statistics().tracked == few.len();
        eventually("the others are released", released).await;
        assert!(few.iter().all(Hold::is_held));
    });
}
