//! The message of a timeout names its cause.

use std::fmt::Debug;

use futures_util::future::join_all;
use leasehold::{AcquireError, LockOptions, Mutex, RwLock, Semaphore};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use crate::client::{play, spawn};

fn labelled(label: &str) -> LockOptions {
    LockOptions::default().label(label)
}

fn semaphore(client: &Client, limit: u32, options: LockOptions) -> Semaphore {
    Semaphore::with_options(client.session(), "vendor", limit, options).unwrap()
}

/// None of these callers has waited for itself.
#[track_caller]
fn assert_says(result: Result<impl Debug, AcquireError>, parts: &[&str]) {
    let message = result.unwrap_err().to_string();
    println!("{message}");
    assert!(parts.iter().all(|part| message.contains(part)), "expected {parts:?}");
    assert!(!message.contains("itself"));
}

/// Starts jobs of 100 ms at once, and returns the errors of those that time out.
async fn run_jobs(semaphore: &Semaphore, count: u32) -> Vec<AcquireError> {
    let job = async |_| {
        let permit = semaphore.acquire().await?;
        sleep(100 * MS).await;
        permit.release().await.unwrap();
        Ok(())
    };
    join_all((0..count).map(job)).await.into_iter().filter_map(Result::err).collect()
}

/// In the larger semaphore, the healthy jobs alone would fill a sample of the holds that end first.
#[test]
fn hung_holder_is_named_instead_of_healthy_jobs() {
    play(Kind::AllPermits, async |rig| {
        for (hung, healthy, wait, jobs) in
            [(3, 1, 5 * SECOND, 70), (80, 20, 250 * MS, 80), (4, 30, 250 * MS, 110)]
        {
            let limit = hung + healthy;
            let exports = semaphore(&rig.client().await, limit, labelled("export"));
            exports.set_limit(limit).await.unwrap();
            let permits = join_all((0..hung).map(|_| exports.acquire())).await;
            sleep(5 * MINUTE).await;
            let fetches = semaphore(&rig.client().await, limit, labelled("fetch").max_wait(wait));
            let errors = run_jobs(&fetches, jobs).await;
            assert_eq!(errors.len(), 20);
            for error in errors {
                assert_says(Err::<(), _>(error), &["export on ", " for 30", "waiters were ahead"]);
            }
            for permit in permits {
                permit.unwrap().release().await.unwrap();
            }
        }
    });
}

#[test]
fn full_semaphore_reports_its_limit_and_backlog() {
    play(Kind::AllPermits, async |rig| {
        let fetches = semaphore(&rig.client().await, 2, labelled("fetch"));
        let error = run_jobs(&fetches, 120).await.pop().unwrap();
        assert_says(Err::<(), _>(error), &["2 of 2 permits", "117 waiters were ahead at first"]);
    });
}

#[test]
fn light_request_blames_the_heavy_one_ahead() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let pool = semaphore(&client, 4, labelled("fetch"));
        let permit = pool.acquire().await.unwrap();
        let all = pool.many(4).unwrap();
        assert_says(all.acquire().await, &["1 of 4 permits", "this request needs more"]);
        let heavy = spawn(&client, all.acquire_within(HOUR));
        sleep(SECOND).await;
        assert_says(pool.acquire().await, &["1 waiter was ahead", "first waiter needs more"]);
        permit.release().await.unwrap();
        heavy.await.unwrap().unwrap().release().await.unwrap();
    });
}

#[test]
fn reader_blames_the_waiting_writer() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = [rig.client().await, rig.client().await];
        let lock = |client: &Client| {
            RwLock::with_options(client.session(), "catalog", labelled("report")).unwrap()
        };
        let reading = lock(&theirs).read().acquire().await.unwrap();
        let writer = spawn(&theirs, lock(&theirs).write().acquire_within(HOUR));
        sleep(SECOND).await;
        let parts =
            ["1 waiter was ahead", "first waiter is a writer", "held for reading by report"];
        assert_says(lock(&ours).read().acquire().await, &parts);
        reading.release().await.unwrap();
        writer.await.unwrap().unwrap().release().await.unwrap();
    });
}

#[test]
fn used_up_rate_limit_is_no_deadlock() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let options = labelled("fetch").hold_at_least(MINUTE);
        let calls = semaphore(&client, 10, options.clone());
        assert!(run_jobs(&calls, 10).await.is_empty());
        assert_says(calls.acquire().await, &["10 of 10 permits", "hold_at_least", "another 54s"]);

        let mutex = Mutex::with_options(client.session(), "refresh", options).unwrap();
        mutex.acquire().await.unwrap().release().await.unwrap();
        sleep(SECOND / 2).await;
        assert_says(mutex.acquire().await, &["released", "hold_at_least", "another 54s"]);
        sleep(MINUTE).await;
    });
}

#[test]
fn second_acquire_of_a_lock_blames_its_session() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let mutex = Mutex::new(client.session(), "order:42").unwrap();
        let guard = mutex.acquire().await.unwrap();
        let message = mutex.acquire().await.unwrap_err().to_string();
        println!("{message}");
        assert!(message.contains("held by this session itself"));
        assert!(message.contains(&guard.trace().to_string()));
        guard.release().await.unwrap();
    });
}

#[test]
fn rate_limit_is_named_instead_of_running_jobs() {
    play(Kind::AllPermits, async |rig| {
        let calls = semaphore(&rig.client().await, 48, labelled("fetch").hold_at_least(MINUTE));
        let jobs = semaphore(&rig.client().await, 48, labelled("job"));
        let mut running = join_all((0..9).map(|_| jobs.acquire())).await;
        for _ in 0..39 {
            assert!(run_jobs(&calls, 1).await.is_empty());
            sleep(400 * MS).await;
        }
        assert_says(calls.acquire().await, &["hold_at_least"]);
        while let Some(permit) = running.pop() {
            permit.unwrap().release().await.unwrap();
        }
        assert!(run_jobs(&calls, 9).await.is_empty());
        assert_says(calls.acquire().await, &["hold_at_least", "another 30s"]);
        sleep(MINUTE).await;
    });
}
