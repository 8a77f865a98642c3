//! A timeout names its cause although most waiters of an overload never reach Redis.

use leasehold::{AcquireError, Holder, LockOptions, MultiLock, Mutex, Semaphore};
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use leasehold_tower::LimitError;
use tokio::time::{Instant, sleep};

use super::{Mode, POOLED, WAIT, WORK, offer, serve};
use crate::client::{HAND_OVER, play, spawn};

fn vendor(client: &Client, label: &str) -> Semaphore {
    let options = LockOptions::default().label(label).max_wait(WAIT);
    Semaphore::with_options(client.session(), "vendor", 4, options).unwrap()
}

/// Makes an acquire in each millisecond for a second. Returns their errors, and when each came.
async fn timeouts<T, F: Future<Output = Result<T, AcquireError>> + Send + 'static>(
    client: &Client,
    acquire: impl Fn() -> F + Send + 'static,
) -> Vec<(AcquireError, Instant)> {
    let request = move |_| {
        let acquired = acquire();
        async move { (acquired.await.map(drop).unwrap_err(), Instant::now()) }
    };
    offer(client, (1, SECOND), request).await.unwrap()
}

fn holder(error: &AcquireError) -> Option<&Holder> {
    let AcquireError::TimedOut { holder, .. } = error else { panic!("{error}") };
    holder.as_deref()
}

fn never_reached_redis(error: &AcquireError) -> bool {
    matches!(error, AcquireError::TimedOut { position: None, .. })
}

fn blames_pause(error: &AcquireError) -> bool {
    holder(error).is_some_and(|holder| holder.paused)
}

#[test]
fn every_timeout_names_the_hung_holder() {
    simulated(POOLED, async |rig| {
        let export = LockOptions::default().label("export");
        let hold = rig.client().await.lock_with("lock", export).acquire().await;
        let granted = Instant::now();
        sleep(MINUTE).await;
        let client = rig.client().await;
        let lock = rig.kind().lock(client.session(), "lock", LockOptions::default());
        let errors = timeouts(&client, move || lock.acquire_within(WAIT)).await;
        for (error, at) in &errors {
            let holder = holder(error).unwrap_or_else(|| panic!("{error}"));
            assert_eq!(holder.label, "export");
            assert!(holder.held_for.abs_diff(*at - granted) <= 2 * WAIT);
        }
        assert!(errors.iter().filter(|(error, _)| never_reached_redis(error)).count() > 500);
        let message = errors[500].0.to_string();
        println!("{message}");
        assert!(message.contains("more waiting in this process") && !message.contains("itself"));
        hold.release().await;
    });
}

#[test]
fn healthy_jobs_do_not_seem_to_hang() {
    simulated(POOLED, async |rig| {
        let client = rig.client().await;
        let lock = client.lock();
        let results = offer(&client, (1, SECOND), move |_| serve(lock.clone(), Mode::Waits)).await;
        let errors = results.unwrap().into_iter().filter_map(Result::err);
        let held_back = errors.filter(never_reached_redis);
        let longest = held_back.filter_map(|error| Some(holder(&error)?.held_for)).max().unwrap();
        assert!(longest <= WORK + HAND_OVER, "{longest:?}");
    });
}

#[test]
fn every_timeout_shows_the_end_of_a_pause() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let fetches = vendor(&client, "fetch");
        let _running = fetches.acquire().await.unwrap();
        fetches.pause(HOUR).await.unwrap();
        let end = Instant::now() + HOUR;
        let single = fetches.clone();
        let (session, member) = (client.session().clone(), fetches.clone());
        let both = move || {
            let tenant = Mutex::new(&session, format!("~{:?}", Instant::now())).unwrap();
            let both = MultiLock::of(&member).and(&tenant);
            async move { both.acquire_within(WAIT).await }
        };
        let errors =
            tokio::join!(timeouts(&client, move || single.acquire()), timeouts(&client, both));
        for (error, at) in errors.0.into_iter().chain(errors.1) {
            assert!(error.to_string().contains("paused it for another 35"), "{error}");
            let LimitError::Overloaded { retry_after, .. } = error.into() else { panic!() };
            assert!(retry_after.abs_diff(end - at) <= HAND_OVER, "{retry_after:?}");
        }
        fetches.resume().await.unwrap();
    });
}

#[test]
fn held_back_request_blames_the_heavy_one_ahead() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = [rig.client().await, rig.client().await];
        let exports = vendor(&theirs, "export");
        let permit = exports.acquire().await.unwrap();
        let heavy = spawn(&theirs, exports.many(4).unwrap().acquire_within(HOUR));
        sleep(SECOND).await;
        let fetches = vendor(&ours, "fetch");
        for (error, _) in timeouts(&ours, move || fetches.acquire()).await {
            assert!(error.to_string().contains("the first waiter needs more"), "{error}");
        }
        permit.release().await.unwrap();
        heavy.await.unwrap().unwrap().release().await.unwrap();
    });
}

/// A patient waiter takes the session's only place, so Redis names no holder to the session after the pause.
#[test]
fn pause_is_not_blamed_for_later_waits() {
    play(Kind::AllPermits, async |rig| {
        let [ours, theirs] = [rig.client().await, rig.client().await];
        let exports = vendor(&theirs, "export");
        let permits = exports.many(4).unwrap().acquire().await.unwrap();
        exports.pause(HOUR).await.unwrap();
        let fetches = vendor(&ours, "fetch");
        let patient = fetches.acquire_within(HOUR);
        let operator = async {
            sleep(3 * WAIT).await;
            let patient = spawn(&ours, patient);
            sleep(3 * WAIT).await;
            exports.resume().await.unwrap();
            (patient, Instant::now())
        };
        let (errors, (patient, resumed)) =
            tokio::join!(timeouts(&ours, move || fetches.acquire()), operator);
        let blamed = errors.iter().filter(|(error, _)| blames_pause(error));
        let last_blamed = blamed.map(|(_, at)| *at).max().unwrap();
        assert!(last_blamed <= resumed + WAIT + 30 * MS);
        permits.release().await.unwrap();
        patient.await.unwrap().unwrap().release().await.unwrap();
    });
}

#[test]
fn pause_is_not_blamed_after_a_grant() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let fetches = vendor(&client, "fetch");
        let operator = vendor(&rig.client().await, "operator");
        operator.pause(HOUR).await.unwrap();
        let load = offer(&client, (2, SECOND), move |_| {
            let acquired = fetches.acquire();
            async move {
                let permit = acquired.await.map_err(|error| (error, Instant::now()))?;
                let granted = Instant::now();
                sleep(WAIT).await;
                permit.release().await.unwrap();
                Ok::<_, (AcquireError, Instant)>(granted)
            }
        });
        sleep(SECOND / 2 + WAIT / 2).await;
        operator.resume().await.unwrap();
        let results = load.await.unwrap();
        let first_grant = results.iter().flatten().min().unwrap();
        let errors = results.iter().filter_map(|result| result.as_ref().err());
        let (_, last_blamed) = errors.rev().find(|(error, _)| blames_pause(error)).unwrap();
        assert!(last_blamed <= first_grant);
    });
}

/// All permits are taken, so no grant shows the end of the pause.
#[test]
fn expired_pause_is_not_blamed() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let fetches = vendor(&client, "fetch");
        let permits = fetches.many(4).unwrap().acquire().await.unwrap();
        fetches.pause(SECOND / 2 + WAIT / 2).await.unwrap();
        let end = Instant::now() + SECOND / 2 + WAIT / 2;
        let errors = timeouts(&client, move || fetches.acquire()).await;
        let blamed = errors.iter().filter(|(error, _)| blames_pause(error));
        let last_blamed = blamed.map(|(_, at)| *at).max().unwrap();
        assert!(last_blamed <= end + HAND_OVER);
        permits.release().await.unwrap();
    });
}

#[test]
fn overload_is_not_mentioned_before_or_after_it() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let fetches = vendor(&client, "fetch");
        let permits = fetches.many(4).unwrap().acquire().await.unwrap();
        let is_overloaded = |error: &AcquireError| error.to_string().contains("overloaded");
        assert!(!is_overloaded(&fetches.acquire().await.unwrap_err()));
        let flood = fetches.clone();
        assert!(is_overloaded(&timeouts(&client, move || flood.acquire()).await[500].0));
        sleep(SECOND).await;
        assert!(!is_overloaded(&fetches.acquire().await.unwrap_err()));
        permits.release().await.unwrap();
    });
}
