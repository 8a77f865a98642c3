//! Silent servers, lost keys, clock changes and very short waits.

use std::pin::pin;
use std::time::Duration;

use leasehold_mutex::LockOptions;
use leasehold_tests::scenarios::{Kind, Lock, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

/// The longest time between two checks of a waiter.
const CHECK_INTERVAL: Duration = SECOND;

/// Spawns a task that acquires and releases the lock.
fn acquire_and_release(lock: &Lock) -> tokio::task::JoinHandle<()> {
    let lock = lock.clone();
    tokio::spawn(async move { lock.acquire().await.release().await })
}

/// Each call has its own limit. A reply may take up to 2 s, and a try or a release waits for two.
#[test]
fn silent_server_delays_no_call_beyond_its_limit() {
    simulated(Kind::ALL, async |rig: &Rig| {
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let (_, server) = rig.simulation();
        server.silence_process(lock.client().process().name(), 60 * SECOND);
        let start = Instant::now();
        lock.acquire_within(SECOND / 2).await.unwrap_err();
        assert!(start.elapsed() <= SECOND / 2 + 10 * MS, "{:?}", start.elapsed());
        let start = Instant::now();
        lock.try_acquire().await.unwrap_err();
        assert!(start.elapsed() <= 2 * 2 * SECOND + 10 * MS, "{:?}", start.elapsed());
        let start = Instant::now();
        hold.extend(SECOND).await.unwrap_err();
        lock.adopt(hold.owner()).await.unwrap_err();
        assert!(start.elapsed() <= 2 * 2 * SECOND + 10 * MS, "{:?}", start.elapsed());
        let start = Instant::now();
        hold.try_release().await.unwrap_err();
        assert!(start.elapsed() <= 2 * 2 * SECOND + 10 * MS, "{:?}", start.elapsed());
        server.heal();
    });
}

/// Keys lose their expiry with `PERSIST`, or when a backup is restored without it.
#[test]
fn lease_ends_although_its_key_never_expires() {
    simulated(Kind::EXCLUSIVE, async |rig: &Rig| {
        let (lock, (_, server)) = (rig.lock().await, rig.simulation());
        let start = Instant::now();
        drop(lock.acquire().await.detach());
        for key in server.snapshot().keys() {
            server.run(&["PERSIST", str::from_utf8(&key.0).unwrap()]);
        }
        assert!(server.snapshot().values().all(|item| item.expires_ms.is_none()));
        lock.acquire().await.release().await;
        assert!((30 * SECOND..31 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
    });
}

/// This is tested for each key, with a held lock and a free one.
#[test]
fn lock_works_again_after_losing_any_key() {
    async fn lose_key(rig: &Rig, number: usize, is_held: bool) -> bool {
        let (_, server) = rig.simulation();
        let (holder, lock) = (rig.lock().await, rig.lock().await);
        let hold = holder.acquire().await;
        let waiting = acquire_and_release(&lock);
        sleep(100 * MS).await;
        let held = if is_held {
            Some(hold)
        } else {
            hold.release().await;
            sleep(100 * MS).await; // The waiter has the lock for a moment.
            None
        };
        let Some(key) = server.snapshot().into_keys().nth(number) else { return false };
        server.remove(&key);
        drop(held);
        let start = Instant::now();
        waiting.await.unwrap();
        acquire_and_release(&lock).await.unwrap();
        assert!(start.elapsed() <= CHECK_INTERVAL + 100 * MS, "{key:?}: {:?}", start.elapsed());
        true
    }
    simulated(Kind::ALL, async |rig: &Rig| {
        for is_held in [true, false] {
            let mut number = 0;
            while lose_key(rig, number, is_held).await {
                number += 1;
            }
            assert!(number > 0 || !is_held);
        }
    });
}

/// The server then keeps the hold for longer, but the guard keeps its old deadline (I2). The tokens still grow (I5).
#[test]
fn backward_clock_step_extends_no_guard() {
    simulated(Kind::ALL, async |rig: &Rig| {
        let lease = 3 * SECOND;
        let lock = rig.lock_with(LockOptions::default().lease(lease)).await;
        let hold = lock.acquire().await;
        let (_, server) = rig.simulation();
        server.set_time(server.time() - 3600 * SECOND);
        sleep(5 * lease).await;
        assert!(hold.is_held());
        let token = hold.token;
        hold.release().await;
        let hold = lock.acquire().await;
        assert!(rig.kind() == Kind::Read || hold.token.is_none() || hold.token > token);
        server.silence_process(lock.client().process().name(), 60 * SECOND);
        let start = Instant::now();
        hold.lost().await;
        assert!(start.elapsed() <= lease);
        server.heal();
    });
}

/// The server has already granted the lock when the future is dropped, but the client never held it.
#[test]
fn dropped_acquire_starts_no_cool_down() {
    simulated(Kind::EXCLUSIVE, async |rig: &Rig| {
        let options = LockOptions::default().hold_at_least(5 * SECOND);
        let (lock, other) = (rig.lock_with(options).await, rig.lock().await);
        acquire_and_release(&other).await.unwrap();
        let (network, server) = rig.simulation();
        network.slow_down(1000, 100 * MS);
        let before = server.commands();
        {
            let mut acquiring = pin!(lock.acquire_within(SECOND));
            while server.commands() == before {
                assert!(timeout(MS, &mut acquiring).await.is_err(), "there is no reply yet");
            }
        }
        lock.client().is_idle().await;
        network.slow_down(0, Duration::ZERO);
        other.try_acquire().await.unwrap().expect("nobody held it").release().await;
        lock.acquire().await.release().await;
        assert!(other.try_acquire().await.unwrap().is_none(), "a real hold starts the cool-down");
        sleep(90 * SECOND).await;
    });
}

/// If a caller gives up after a very short wait, this does not mean that the connection is broken.
#[test]
fn short_waits_keep_the_connection() {
    simulated(Kind::ALL, async |rig: &Rig| {
        let lock = rig.lock().await;
        acquire_and_release(&lock).await.unwrap();
        let (network, server) = rig.simulation();
        let connections = server.connections();
        network.slow_down(1000, 20 * MS);
        for _ in 0..20 {
            drop(lock.acquire_within(MS).await);
        }
        network.slow_down(0, Duration::ZERO);
        acquire_and_release(&lock).await.unwrap();
        assert_eq!(server.connections(), connections);
    });
}
