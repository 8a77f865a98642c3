//! Mutexes that pass from task to task within a process.

mod unpolled;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::FutureExt;
use leasehold_mutex::{AcquireError, LockOptions, Mutex, PassingMutex};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::join;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::{block_for, play, spawn};

fn passing(client: &Client, options: LockOptions) -> PassingMutex {
    Mutex::with_options(client.session(), "lock", options).unwrap().passing()
}

/// A lock whose tasks have waited for each other, so its next turn can have several holders.
async fn contended(client: &Client) -> PassingMutex {
    let lock = passing(client, LockOptions::default());
    let guard = lock.acquire().await.unwrap();
    let mut waiting = pin!(lock.acquire());
    assert!(waiting.as_mut().now_or_never().is_none());
    guard.release().await.unwrap();
    lock.clone()
}

/// 64 tasks take one acquire and one release. Each has a larger fencing token.
#[test]
fn tasks_share_one_hold() {
    play(Kind::Mutex, async |rig| {
        let (client, (_, server)) = (rig.client().await, rig.simulation());
        let lock = contended(&client).await;
        let (before, last) = (server.commands(), Arc::new(AtomicU64::new(0)));
        let mut tasks = JoinSet::new();
        for _ in 0..64 {
            let (client, lock, last) = (client.clone(), lock.clone(), last.clone());
            tasks.spawn(async move {
                let guard = client.run(lock.acquire()).await.unwrap();
                let token = guard.fencing_token().get();
                assert!(last.swap(token, Ordering::Relaxed) < token);
                client.run(guard.release()).await.unwrap();
            });
        }
        tasks.join_all().await;
        assert_eq!(server.commands() - before, 2);
        let next = lock.acquire().await.unwrap();
        assert!(next.fencing_token().get() > last.load(Ordering::Relaxed));
        next.release().await.unwrap();
    });
}

/// I5: the clock was set back, so each token follows from the one before.
#[test]
fn tokens_grow_after_a_crash_in_mid_turn() {
    play(Kind::Mutex, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let theirs = Mutex::new(other.session(), "lock").unwrap();
        let lock = contended(&client).await;
        let before = theirs.acquire().await.unwrap().fencing_token();
        sleep(SECOND).await;
        let (_, server) = rig.simulation();
        server.set_time(server.time() - 10 * MINUTE);
        let first = async { lock.acquire().await.unwrap().fencing_token() };
        let (first, second) = client.run(async { join!(first, lock.acquire()) }).await;
        rig.kill(&client);
        let after = theirs.acquire_within(MINUTE).await.unwrap();
        let tokens = [first, second.unwrap().fencing_token(), after.fencing_token()];
        assert_eq!(tokens.map(|token| token.get() - before.get()), [1, 2, 65]);
        after.release().await.unwrap();
    });
}

/// I5: if tokens grew faster than the clock, they would fall back when Redis loses its data.
#[test]
fn lone_task_skips_no_tokens() {
    play(Kind::Mutex, async |rig| {
        let (client, (_, server)) = (rig.client().await, rig.simulation());
        let lock = contended(&client).await;
        lock.acquire().await.unwrap().release().await.unwrap();
        server.set_time(server.time() - MINUTE);
        let token = async || lock.acquire().await.unwrap().fencing_token().get();
        assert_eq!(token().await + 1, token().await);
    });
}

/// Both processes have 20 tasks that always want the lock. Each process gets half of the time.
#[test]
fn processes_take_turns() {
    play(Kind::Mutex, async |rig| {
        let (mut tasks, taken) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        let end = Instant::now() + 10 * SECOND;
        let uses = [Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0))];
        for uses in &uses {
            let client = rig.client().await;
            let lock = passing(&client, LockOptions::default());
            for _ in 0..20 {
                let (client, lock) = (client.clone(), lock.clone());
                let (uses, taken) = (uses.clone(), taken.clone());
                tasks.spawn(async move {
                    while Instant::now() < end {
                        let guard = client.run(lock.acquire()).await.unwrap();
                        assert!(!taken.swap(true, Ordering::Relaxed), "two hold it");
                        sleep(MS).await;
                        taken.store(false, Ordering::Relaxed);
                        client.run(guard.release()).await.unwrap();
                        uses.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        }
        tasks.join_all().await;
        let [one, two] = uses.map(|uses| uses.load(Ordering::Relaxed));
        assert!(one > 2_000 && two > 2_000 && one.abs_diff(two) < one / 20, "{one} {two}");
    });
}

/// A task that has asked for the lock is never polled again. Other processes get it when the turn ends.
#[test]
fn lock_is_not_kept_for_a_silent_task() {
    play(Kind::Mutex, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let lock = contended(&client).await;
        let guard = lock.acquire().await.unwrap();
        let mut silent = Box::pin(lock.acquire());
        assert!(silent.as_mut().now_or_never().is_none());
        guard.release().await.unwrap();
        let start = Instant::now();
        let theirs = Mutex::new(other.session(), "lock").unwrap().acquire().await.unwrap();
        assert!(start.elapsed() < 15 * MS, "{:?}", start.elapsed());
        theirs.release().await.unwrap();
        silent.await.unwrap().release().await.unwrap();
    });
}

/// Each task waits only briefly, but the process keeps its place in the queue until the last one has given up.
#[test]
fn process_keeps_its_place() {
    play(Kind::Mutex, async |rig| {
        let (client, other) = (rig.client().await, rig.client().await);
        let theirs = Mutex::new(other.session(), "lock").unwrap();
        let held = theirs.acquire().await.unwrap();
        let lock = passing(&client, LockOptions::default());
        let mut tasks = JoinSet::new();
        for number in 1..=5 {
            let (client, lock) = (client.clone(), lock.clone());
            tasks.spawn(async move { client.run(lock.acquire_within(number * SECOND)).await });
        }
        sleep(SECOND / 2).await;
        let first = theirs.queue().await.unwrap().waiters;
        sleep(4 * SECOND).await;
        let now = theirs.queue().await.unwrap().waiters;
        assert_eq!((first.len(), now.len(), first[0].trace), (1, 1, now[0].trace));
        for result in tasks.join_all().await {
            assert!(matches!(result, Err(AcquireError::TimedOut { .. })), "{result:?}");
        }
        sleep(10 * MS).await;
        assert_eq!(theirs.queue().await.unwrap().length, 0);
        held.release().await.unwrap();
    });
}

/// After an outage, each task is at the head for only a millisecond before it gives up. A reply takes longer than that.
#[test]
fn backlog_of_tasks_recovers_from_an_outage() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default());
        rig.simulation().0.slow_down(1000, 10 * MS);
        rig.silence(&client, SECOND / 2);
        let mut tasks = Vec::new();
        for _ in 0..1_000 {
            let lock = lock.clone();
            tasks
                .push(spawn(&client, async move { lock.acquire_within(200 * MS).await.map(drop) }));
            sleep(MS).await;
        }
        for task in tasks.split_off(700) {
            task.await.unwrap().unwrap();
        }
    });
}

/// A task that hangs loses the lock after a while, and then the others of its process can go on.
#[test]
fn lost_lock_does_not_block_the_process() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default().lease(SECOND).hold_at_most(2 * SECOND));
        let hangs = lock.acquire().await.unwrap();
        let start = Instant::now();
        let next = lock.acquire().await.unwrap();
        assert!(!hangs.is_held() && start.elapsed() < 2 * SECOND + 10 * MS);
        assert!(next.fencing_token() > hangs.fencing_token());
        drop(hangs);
        assert!(next.is_held() && lock.try_acquire().await.unwrap().is_none());
        next.release().await.unwrap();
    });
}

/// The next task of the same process has to wait too.
#[test]
fn cool_down_applies_to_each_task() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default().hold_at_least(SECOND));
        let guard = lock.acquire().await.unwrap();
        let waiting = {
            let lock = lock.clone();
            spawn(&client, async move { lock.acquire().await.unwrap() })
        };
        sleep(MS).await;
        let start = Instant::now();
        guard.release().await.unwrap();
        drop(waiting.await.unwrap());
        assert!(start.elapsed() > SECOND * 9 / 10, "{:?}", start.elapsed());
        sleep(2 * SECOND).await;
    });
}

/// A single attempt, and a server that does not reply.
#[test]
fn failed_attempts_say_why() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default());
        let guard = lock.try_acquire().await.unwrap().expect("it is free");
        assert!(lock.try_acquire().await.unwrap().is_none());
        let busy = lock.acquire_within(SECOND).await;
        assert!(matches!(busy, Err(AcquireError::TimedOut { .. })), "{busy:?}");
        guard.release().await.unwrap();
        rig.silence(&client, MINUTE);
        let (first, second) = join!(lock.acquire_within(SECOND), lock.acquire_within(SECOND));
        for unreachable in [first, second] {
            assert!(matches!(unreachable, Err(AcquireError::Backend { .. })), "{unreachable:?}");
        }
        sleep(2 * MINUTE).await;
    });
}

#[test]
fn loss_in_the_last_step_fails_the_work() {
    play(Kind::Mutex, async |rig| {
        let lock = passing(&rig.client().await, LockOptions::default());
        let guard = lock.acquire().await.unwrap();
        assert!(guard.while_held(async { block_for(SECOND) }).await.is_ok());
        assert!(guard.while_held(async { block_for(MINUTE) }).await.is_err());
    });
}

/// The holder releases the lock at every moment shortly before the wait of the next task ends.
#[test]
fn end_of_a_wait_blames_no_healthy_server() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        rig.simulation().0.slow_down(1000, 30 * MS);
        for held in 0..100 {
            let lock = passing(&client, LockOptions::default());
            let guard = lock.acquire().await.unwrap();
            let releasing = async {
                sleep(held * MS).await;
                drop(guard);
            };
            let (next, ()) = join!(lock.acquire_within(100 * MS), releasing);
            let is_blamed = matches!(next, Err(AcquireError::Backend { .. }));
            assert!(!is_blamed, "after {held} ms: {next:?}");
            drop(next);
            sleep(SECOND).await;
        }
    });
}

/// The next call of the process does not arrive before its release, when the queue has no room for it.
#[test]
fn own_release_saturates_no_queue() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = passing(&client, LockOptions::default().max_waiters(0));
        let task = async || {
            for _ in 0..100 {
                let guard = lock.acquire().await.unwrap();
                sleep(6 * MS).await;
                guard.release().await.unwrap();
            }
        };
        join!(task(), task());
    });
}

#[test]
fn task_that_was_passed_a_lost_lock_is_skipped_like_any_other() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = contended(&client).await;
        let guard = lock.acquire().await.unwrap();
        let mut unpolled = pin!(lock.acquire());
        assert!(unpolled.as_mut().now_or_never().is_none());
        guard.release().await.unwrap();
        Mutex::new(client.session(), "lock").unwrap().force_release(|_| true).await.unwrap();
        sleep(2 * MS).await;
        assert!(unpolled.as_mut().now_or_never().is_none());
        let began = Instant::now();
        let _guard = lock.acquire().await.unwrap();
        assert!((50 * MS..200 * MS).contains(&began.elapsed()), "{:?}", began.elapsed());
    });
}
