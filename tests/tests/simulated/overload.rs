//! More acquires come than a lock or its server can serve, and none waits for the answer to an earlier one.

mod busy_names;
mod causes;
mod dispatcher;
mod fleet;
mod multi_lock;
mod onset;
mod patience;
mod per_request;
mod reports;
mod saturation;
mod slow_start;
mod stall;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::Mutex;
use leasehold_runtime::{AcquireError, LockOptions, Owner};
use leasehold_tests::scenarios::{Client, Hold, Kind, Lock, Rig, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::client::spawn;

const WAIT: Duration = Duration::from_millis(100);
const WORK: Duration = Duration::from_millis(10);

/// The kinds whose waiters may get any place of their session.
const POOLED: &[Kind] = &[Kind::Mutex, Kind::Write, Kind::OnePermit];

/// Starts `per_ms` tasks every millisecond, and returns their results in that order.
fn offer<F: Future<Output: Send + 'static> + Send + 'static>(
    client: &Client,
    (per_ms, span): (u32, Duration),
    request: impl Fn(u32) -> F + Send + 'static,
) -> JoinHandle<Vec<F::Output>> {
    let client = client.clone();
    tokio::spawn(async move {
        let (start, mut tasks) = (Instant::now(), Vec::new());
        while start.elapsed() < span {
            let first = u32::try_from(tasks.len()).unwrap();
            tasks.extend((first..first + per_ms).map(|number| spawn(&client, request(number))));
            sleep(MS).await;
        }
        join_all(tasks).await.into_iter().map(Result::unwrap).collect()
    })
}

/// Overloads a lock with waiters that give up, and returns once its session has noticed that.
async fn overload(lock: &Lock, span: Duration) -> JoinHandle<Vec<Result<Instant, AcquireError>>> {
    let waiting = lock.clone();
    let load = offer(lock.client(), (1, span), move |_| serve(waiting.clone(), Mode::Waits));
    sleep(3 * WAIT).await;
    load
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    Waits,
    IsDropped,
    FindsFullQueue,
    Tries,
}

/// Returns when it got the lock.
async fn serve(lock: Lock, mode: Mode) -> Result<Instant, AcquireError> {
    let hold = match mode {
        Mode::Waits | Mode::FindsFullQueue => lock.acquire_within(WAIT).await?,
        Mode::Tries => lock.acquire_within(Duration::ZERO).await?,
        Mode::IsDropped => match timeout(WAIT, lock.acquire_within(HOUR)).await {
            Ok(hold) => hold?,
            Err(_) => return Err(AcquireError::Cancelled { name: "dropped".into() }),
        },
    };
    let granted = Instant::now();
    sleep(WORK).await;
    hold.release().await;
    Ok(granted)
}

/// Returns the grants and the server's calls in half a second of steady load.
async fn measure(rig: &Rig, mode: Mode, per_ms: u32) -> (usize, u64) {
    let (client, (_, server)) = (rig.client().await, rig.simulation());
    let options = LockOptions::default();
    let options = if mode == Mode::FindsFullQueue { options.max_waiters(3) } else { options };
    let (lock, free) = (client.lock_with("hot", options), client.lock());
    let load = offer(&client, (per_ms, SECOND), move |_| serve(lock.clone(), mode));
    sleep(SECOND / 2).await;
    let (start, before) = (Instant::now(), server.calls());
    free.acquire_within(10 * MS).await.expect("other locks work").release().await;
    sleep(SECOND / 2 - start.elapsed()).await;
    let (steady, calls) = (start..Instant::now(), server.calls() - before);
    let served = load.await.unwrap().into_iter().flatten().filter(|at| steady.contains(at)).count();
    client.is_idle().await;
    (served, calls)
}

#[test]
fn lock_stays_in_use_and_the_work_of_the_server_does_not_grow() {
    simulated(POOLED, async |rig| {
        rig.simulation().1.set_cost(MS / 4);
        for mode in [Mode::Waits, Mode::IsDropped, Mode::FindsFullQueue, Mode::Tries] {
            let (low, high) = (measure(rig, mode, 1).await, measure(rig, mode, 8).await);
            assert!(low.0 >= 33 && high.0 >= 33, "{mode:?}: {low:?} and {high:?} of at most 50");
            assert!(high.1 <= low.1 * 5 / 4, "{mode:?}: {low:?}, then {high:?}");
        }
    });
}

/// Full batches of tries would keep the latency high, but steady. Each release would wait behind one of them.
#[test]
fn tries_leave_a_slow_server_time_for_releases() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        rig.simulation().1.set_cost(2 * MS);
        let trying = lock.clone();
        let load = offer(lock.client(), (2, 10 * SECOND), move |_| {
            let lock = trying.clone();
            async move {
                let hold = lock.acquire_within(Duration::ZERO).await.ok()?;
                sleep(200 * MS).await;
                hold.release().await;
                Some(())
            }
        });
        let served = load.await.unwrap().into_iter().flatten().count();
        assert!(served >= 33, "{served} of at most 50");
        let since = Instant::now();
        lock.acquire_within(Duration::ZERO).await.unwrap().release().await;
        assert!(since.elapsed() < 300 * MS, "{:?}", since.elapsed());
    });
}

/// Each has a place of its own, so the server is as busy as it can be. The oldest reach it with no time left.
#[test]
fn fair_lock_stays_in_use_although_the_server_cannot_keep_up() {
    simulated(&[Kind::FairLock], async |rig| {
        rig.simulation().1.set_cost(MS / 20);
        let (client, lock) = (rig.client().await, rig.lock().await);
        let load = offer(lock.client(), (20, SECOND), {
            let lock = lock.clone();
            move |_| serve(lock.clone(), Mode::Waits)
        });
        let late = Instant::now() + SECOND / 2;
        let served = load.await.unwrap().into_iter().flatten().filter(|at| *at > late).count();
        assert!(served >= 20, "{served}");
        client.is_idle().await;
    });
}

#[test]
fn free_locks_are_granted_although_the_server_cannot_keep_up() {
    simulated(&[Kind::Mutex], async |rig| {
        rig.simulation().1.set_cost(MS / 10);
        for mode in [Mode::Waits, Mode::IsDropped] {
            let client = rig.client().await;
            let lock = {
                let client = client.clone();
                move |number| client.lock_with(&format!("{mode:?}{number}"), LockOptions::default())
            };
            let patient = lock(u32::MAX);
            let load = offer(&client, (12, SECOND), move |number| serve(lock(number), mode));
            sleep(SECOND / 2).await;
            let late = Instant::now();
            patient.acquire_within(HOUR).await.unwrap().release().await;
            assert!(late.elapsed() < 3 * WAIT, "it has starved");
            let served = load.await.unwrap().into_iter().flatten().filter(|at| *at > late).count();
            assert!(served >= 1000, "{mode:?}: {served}, where the server has time for 2,500");
            client.is_idle().await;
        }
    });
}

#[test]
fn waiters_are_served_in_their_order_and_use_all_of_their_time() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        let (client, mutex) = (lock.client(), Mutex::new(lock.client().session(), "lock").unwrap());
        let request = |mutex: Mutex, wait| async move {
            let began = Instant::now();
            match mutex.acquire_within(wait).await {
                Ok(guard) => {
                    let token = guard.fencing_token();
                    sleep(WORK).await;
                    guard.release().await.unwrap();
                    Some(token)
                }
                Err(error) => {
                    assert!(matches!(error, AcquireError::TimedOut { .. }), "{error}");
                    assert!((wait..wait + 10 * MS).contains(&began.elapsed()));
                    None
                }
            }
        };
        let is_patient = |number| number % 200 == 199;
        let load = offer(client, (2, SECOND), move |number| {
            request(mutex.clone(), if is_patient(number) { Duration::MAX } else { WAIT })
        });
        let tokens = load.await.unwrap();
        assert!(tokens.iter().flatten().is_sorted_by(|one, next| one < next));
        assert!(tokens.iter().zip(0..).all(|(token, at)| token.is_some() || !is_patient(at)));
    });
}

#[test]
fn session_keeps_a_few_places_until_the_overload_ends() {
    simulated(POOLED, async |rig| {
        let (hold, lock) = (rig.lock().await.acquire().await, rig.lock().await);
        let load = overload(&lock, SECOND).await;
        assert!((1..=2).contains(&lock.queue().await.length), "one place, and one that leaves");
        let acquire =
            |lock: Lock| async move { lock.acquire_within(HOUR).await.unwrap().release().await };
        let patient: Vec<_> =
            (0..20).map(|_| spawn(lock.client(), acquire(lock.clone()))).collect();
        sleep(2 * WAIT).await;
        assert!((21..=22).contains(&lock.queue().await.length), "and one for each patient waiter");
        load.await.unwrap();
        sleep(SECOND).await;
        assert_eq!(lock.queue().await.length, 20);
        hold.release().await;
        assert!(join_all(patient).await.iter().all(Result::is_ok));
    });
}

#[test]
fn some_waiters_always_take_a_place_of_their_own() {
    simulated(&[Kind::Mutex, Kind::FairLock], async |rig| {
        let (_hold, client) = (rig.lock().await.acquire().await, rig.client().await);
        let load = overload(&client.lock(), SECOND).await;
        let options = |label| LockOptions::default().label(label).max_wait(WAIT);
        let member = |options| rig.kind().lock(client.session(), "lock", options);
        let (owned, placed) = (member(options("owner")), member(options("position")));
        let (enqueued, bounded) =
            (member(options("enqueue")), member(options("full").max_waiters(999)));
        let all = Arc::new((owned, placed, enqueued, bounded));
        let others = offer(&client, (4, SECOND / 2), move |number| {
            let all = all.clone();
            async move {
                match number % 4 {
                    0 => all.0.by(&Owner::new()).acquire().await.is_ok(),
                    1 => all.1.with_position().0.acquire().await.is_ok(),
                    2 => all.2.enqueue().await.unwrap().acquire().await.is_ok(),
                    _ => all.3.acquire().await.is_ok(),
                }
            }
        });
        sleep(3 * WAIT).await;
        let plain = if rig.kind() == Kind::FairLock { 100 } else { 1 };
        assert!(client.lock().queue().await.length.abs_diff(400 + plain) <= 10);
        assert!(!others.await.unwrap().contains(&true));
        load.await.unwrap();
    });
}

/// The reader begins last, so it must not share the lock with the present one.
#[test]
fn acquires_of_one_task_keep_their_order() {
    simulated(&[Kind::Write], async |rig| {
        let (writer, options) = (rig.lock().await, LockOptions::default().max_wait(MINUTE));
        let reader = Kind::Read.lock(writer.client().session(), "lock", options);
        let present = writer.client().run(reader.acquire()).await.unwrap();
        let load = overload(&writer, 4 * WAIT).await;
        let write = async {
            let hold = writer.acquire_within(MINUTE).await.unwrap();
            hold.release().await;
            Instant::now()
        };
        let read = writer.client().run(async {
            let guard = reader.acquire().await.unwrap();
            let granted = Instant::now();
            sleep(WORK).await;
            guard.release().await.unwrap();
            granted
        });
        let release = writer.client().run(async {
            sleep(SECOND).await;
            present.release().await.unwrap();
        });
        let (written, read, ()) = tokio::join!(biased; write, read, release);
        assert!(written < read + WORK && read > Instant::now() - 3 * WORK);
        load.await.unwrap();
    });
}

#[test]
fn tries_and_releases_of_one_task_keep_their_order() {
    simulated(&[Kind::Mutex], async |rig| {
        let (lock, client) = (rig.lock().await, rig.client().await);
        let other = lock.client().lock_with("other", LockOptions::default());
        let _busy = client.lock_with("other", LockOptions::default()).acquire().await;
        let mut hold: Hold = lock.acquire().await;
        for crowd in [2, 20, 300] {
            // Both locks have a local queue, whose calls meet the release in one batch.
            let tries = |lock| join_all((0..crowd).map(move |_| Lock::try_acquire(lock)));
            tokio::join!(tries(&lock), tries(&other));
            let (before, (), after, _) = tokio::join!(biased; tries(&lock), hold.release(), lock.try_acquire(), tries(&other));
            assert!(before.iter().all(|it| matches!(it, Ok(None))));
            hold = after.unwrap().expect("it is free");
        }
    });
}

#[test]
fn silent_server_gets_a_bounded_number_of_calls() {
    simulated(&[Kind::Mutex, Kind::FairLock], async |rig| {
        for (locks, members, most) in [(1, 1, 1152), (5000, 1, 1152), (5000, 2, 2 * 1152)] {
            let client = rig.client().await;
            client.lock().acquire().await.release().await;
            rig.connections(&client)
                .into_iter()
                .for_each(|it| rig.simulation().1.silence(it, SECOND));
            let (kind, session) = (rig.kind(), client.session().clone());
            let acquire = move |number: u32| {
                let name = |member| format!("{}-{member}", number % locks);
                let lock = |member| kind.lock(&session, name(member), LockOptions::default());
                let all: Vec<_> = (0..members).map(lock).collect();
                async move {
                    match all.as_slice() {
                        [one] => one.acquire_within(HOUR).await.map(drop),
                        all => MultiLock::all(all.to_vec()).acquire_within(HOUR).await.map(drop),
                    }
                }
            };
            let load = offer(&client, (15, WAIT), acquire);
            sleep(2 * WAIT).await;
            let sent = client.session().statistics().tracked;
            assert!((128..=most).contains(&sent), "{sent}");
            assert!(load.await.unwrap().iter().all(Result::is_ok));
            client.is_idle().await;
        }
    });
}

/// A stream with a buffer does that while its consumer is busy.
#[test]
fn acquires_that_are_not_polled_hold_up_no_others() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let lock = |number: u32| client.lock_with(&number.to_string(), LockOptions::default());
        let locks: Vec<_> = (0..1500).map(lock).collect();
        let mut parked: Vec<_> = locks.iter().map(|lock| Box::pin(lock.acquire())).collect();
        assert!(parked.iter_mut().all(|acquire| acquire.now_or_never().is_none()));
        for _ in 0..3 {
            client.lock().acquire_within(WAIT).await.unwrap().release().await;
        }
        drop(parked);
        client.is_idle().await;
    });
}

#[test]
fn last_waiter_for_a_place_learns_who_holds_the_lock() {
    simulated(POOLED, async |rig| {
        let (_hold, lock) = (rig.lock().await.acquire().await, rig.lock().await);
        let errors = overload(&lock, SECOND / 2).await.await.unwrap();
        let last = errors.last().unwrap();
        assert!(matches!(last, Err(AcquireError::TimedOut { holder: Some(_), .. })), "{last:?}");
        lock.client().is_idle().await;
    });
}

#[test]
fn shutdown_ends_the_waits_in_the_process() {
    simulated(POOLED, async |rig| {
        let (_hold, lock) = (rig.lock().await.acquire().await, rig.lock().await);
        let load = overload(&lock, 3 * WAIT).await;
        let wait = |lock: Lock| async move { lock.acquire_within(HOUR).await.map(drop) };
        let waits: Vec<_> = (0..500).map(|_| spawn(lock.client(), wait(lock.clone()))).collect();
        sleep(MS).await;
        let start = Instant::now();
        lock.client().run(lock.client().session().shutdown(SECOND)).await.unwrap();
        let is_closed = |ended| matches!(ended, Ok(Err(AcquireError::Closed { .. })));
        assert!(join_all(waits).await.into_iter().all(is_closed));
        assert!(start.elapsed() < WAIT);
        load.await.unwrap();
    });
}

#[test]
fn waiter_in_the_process_reports_an_outage_in_time_and_with_its_cause() {
    simulated(&[Kind::Mutex], async |rig| {
        let lock = rig.lock().await;
        lock.acquire().await.release().await;
        rig.simulation().1.answer_scripts(Some("-LOADING the data"));
        let start = Instant::now();
        for ended in join_all((0..1000).map(|_| lock.acquire_within(WAIT))).await {
            let error = ended.map(drop).unwrap_err();
            assert!(error.to_string().contains("LOADING"), "{error}");
        }
        assert!(start.elapsed() < WAIT + 5 * MS);
        rig.simulation().1.answer_scripts(None);
        lock.acquire().await.release().await;
        lock.client().is_idle().await;
    });
}

/// Jumps in the latency look like a saturated server, but the short queue must not run empty because of them.
#[test]
fn noisy_network_keeps_a_short_queue_in_use() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let lock = client.lock_with("hot", LockOptions::default().max_waiters(2));
        let mut served = Vec::new();
        for delays in [[6; 7], [1, 11, 3, 9, 6, 0, 12]] {
            let mut requests = Vec::new();
            for delay in delays.repeat(60) {
                let connections = rig.connections(&client);
                connections.into_iter().for_each(|id| rig.simulation().1.delay(id, delay * MS));
                requests.push(spawn(&client, serve(lock.clone(), Mode::FindsFullQueue)));
                sleep(10 * MS).await;
            }
            served.push(join_all(requests).await.into_iter().flat_map(Result::unwrap).count());
        }
        assert!(served[1] >= served[0] * 9 / 10, "{served:?}");
    });
}
