//! A timeout names its cause although most waiters of an overload never reach Redis.

use std::time::Duration;

use leasehold::{AcquireError, Holder, LockOptions, MultiLock, Mutex, Semaphore};
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tower::LimitError;
use tokio::time::{Instant, sleep};

use super::plain::Lock;
use super::{POOLED, WAIT, offer};
use crate::client::{HAND_OVER, HOUR, MINUTE, MS, SECOND, play, spawn};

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

#[track_caller]
fn assert_near(found: Duration, expected: Duration) {
    assert!(found.abs_diff(expected) <= HAND_OVER, "{found:?}, not {expected:?}");
}

#[test]
fn every_timeout_names_the_hung_holder() {
    simulated(POOLED, async |rig| {
        let export = LockOptions::default().label("export");
        let hold = Lock::named(&rig.client().await, "lock", export).acquire().await;
        let granted = Instant::now();
        sleep(MINUTE).await;
        let client = rig.client().await;
        let lock = rig.kind().lock(client.session(), "lock", LockOptions::default());
        let errors = timeouts(&client, move || lock.acquire_within(WAIT)).await;
        for (error, at) in &errors {
            let holder = holder(error).unwrap_or_else(|| panic!("{error}"));
            assert_eq!(holder.label, "export");
            assert_near(holder.held_for, *at - granted);
        }
        assert!(errors.iter().filter(|(error, _)| never_reached_redis(error)).count() > 500);
        let message = errors[500].0.to_string();
        println!("{message}");
        assert!(message.contains("more waiting in this process") && !message.contains("itself"));
        hold.release().await;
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
            assert_near(retry_after, end - at);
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
fn pause_is_not_blamed_after_its_end() {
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
        let blamed = errors.iter().filter(|(error, _)| holder(error).is_some_and(|it| it.paused));
        let last_blamed = blamed.map(|(_, at)| *at).max().unwrap();
        assert!(last_blamed <= resumed + WAIT + 30 * MS);
        permits.release().await.unwrap();
        patient.await.unwrap().unwrap().release().await.unwrap();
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
