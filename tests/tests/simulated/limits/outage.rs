//! `fail_open`: requests pass while Redis is unreachable, and only then.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use leasehold_tower::{AcquireError, Event, LimitError, LockOptions, PermitLayer, Semaphore};
use tokio::time::{Instant, sleep};
use tower::{BoxError, Layer, ServiceExt, service_fn};

use super::limit_error;
use crate::client::{HAND_OVER, play, spawn};

fn semaphore(client: &Client, options: LockOptions) -> Semaphore {
    Semaphore::with_options(client.session(), "a", 1, options).unwrap()
}

/// Sends a request that takes no time, and returns how long it was delayed. Each request gets a new layer, so whatever
/// is remembered belongs to the session.
fn request(client: Client, options: LockOptions) -> BoxFuture<'static, Result<Duration, BoxError>> {
    request_with(client, options, None)
}

/// The same, with `fail_open_after` if a `silence` is given.
fn request_with(
    client: Client,
    options: LockOptions,
    silence: Option<Duration>,
) -> BoxFuture<'static, Result<Duration, BoxError>> {
    request_passing(client, options, silence, Duration::ZERO)
}

/// The same with a turn.
fn request_passing(
    client: Client,
    options: LockOptions,
    silence: Option<Duration>,
    turn: Duration,
) -> BoxFuture<'static, Result<Duration, BoxError>> {
    let (semaphore, start) = (semaphore(&client, options), Instant::now());
    let layer = PermitLayer::new(move |(): &()| semaphore.many(1)).passing(turn);
    let layer = match silence {
        Some(silence) => layer.fail_open_after(silence),
        None => layer.fail_open_after(Duration::ZERO),
    };
    let served = layer.layer(service_fn(|()| ready(Ok::<_, Infallible>(())))).oneshot(()).boxed();
    async move { client.run(served).await.map(|()| start.elapsed()) }.boxed()
}

async fn refusal(client: &Client, options: LockOptions) -> LimitError {
    limit_error(request(client.clone(), options).await.map(drop))
}

fn brief() -> LockOptions {
    LockOptions::default().max_wait(200 * MS)
}

fn reports(client: &Client) -> usize {
    client.reported(|event| matches!(event, Event::Bypassed { .. }))
}

#[derive(Debug, Clone, Copy)]
enum Outage {
    Stopped,
    Silent,
    Says(&'static str),
}

const OUTAGES: [Outage; 4] = [
    Outage::Stopped,
    Outage::Silent,
    Outage::Says("-LOADING later"),
    Outage::Says("-CLUSTERDOWN later"),
];

impl Outage {
    /// Returns how long the session may take to recognise it.
    fn begin(self, rig: &Rig, client: &Client) -> Duration {
        match self {
            Self::Stopped => rig.simulation().1.restart(HOUR),
            Self::Silent => rig.silence(client, HOUR),
            Self::Says(line) => rig.simulation().1.answer_scripts(Some(line)),
        }
        if matches!(self, Self::Silent) { 5300 * MS } else { 2300 * MS }
    }
}

fn heal(rig: &Rig) {
    rig.simulation().1.heal();
    rig.simulation().1.answer_scripts(None);
}

async fn assert_limit_applies(client: &Client) {
    let permit = client.run(semaphore(client, LockOptions::default()).acquire()).await.unwrap();
    assert!(matches!(refusal(client, brief()).await, LimitError::Overloaded { .. }));
    client.run(permit.release()).await.unwrap();
}

#[test]
fn plain_fail_open_tolerates_two_seconds_of_silence() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = semaphore(&client, brief());
        let layer = PermitLayer::new(move |(): &()| semaphore.many(1)).fail_open();
        let service = layer.layer(service_fn(|()| ready(Ok::<_, Infallible>(()))));
        client.run(service.clone().oneshot(())).await.unwrap();
        rig.simulation().1.freeze(10 * SECOND);
        let start = Instant::now();
        while client.run(service.clone().oneshot(())).await.is_err() {}
        assert!((2 * SECOND..3 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
        sleep(2 * MINUTE).await;
    });
}

#[test]
fn only_the_first_requests_of_an_outage_wait() {
    play(Kind::AllPermits, async |rig| {
        let waits = [brief(), LockOptions::default(), LockOptions::default().wait_forever()];
        for outage in OUTAGES {
            for (options, max_wait) in waits.iter().zip([200 * MS, 5 * SECOND, HOUR]) {
                let client = rig.client().await;
                let (recognised, start) = (outage.begin(rig, &client), Instant::now());
                while start.elapsed() < MINUTE {
                    let longest = recognised.saturating_sub(start.elapsed()).min(max_wait + 2 * MS);
                    let delay = request(client.clone(), options.clone()).await.unwrap();
                    assert!(delay <= longest, "{outage:?}: {delay:?} at {:?}", start.elapsed());
                    sleep(100 * MS).await;
                }
                assert_eq!(client.session().statistics().tracked, 0, "nothing piles up");
                heal(rig);
                sleep(3 * SECOND).await;
                if matches!(outage, Outage::Silent) {
                    // The first acquires have arrived only now, and would hold the permit for one lease.
                    rig.lose_data().await;
                }
                assert_limit_applies(&client).await;
            }
        }
    });
}

/// The session notices the end of the outage although no request arrives.
#[test]
fn first_request_after_an_outage_is_limited() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        Outage::Stopped.begin(rig, &client);
        request(client.clone(), brief()).await.unwrap();
        sleep(MINUTE).await;
        heal(rig);
        sleep(250 * MS + HAND_OVER).await;
        assert_limit_applies(&client).await;
        sleep(MINUTE).await;
        let commands = rig.simulation().1.commands();
        sleep(MINUTE).await;
        assert_eq!(
            rig.simulation().1.commands() - commands,
            12,
            "only tests of the inbox, greetings and INFO"
        );
    });
}

#[test]
fn queued_requests_pass_when_an_outage_begins() {
    play(Kind::AllPermits, async |rig| {
        for outage in OUTAGES {
            let client = rig.client().await;
            let options = LockOptions::default().wait_forever();
            let permit = client.run(semaphore(&client, options.clone()).acquire()).await.unwrap();
            let queued = spawn(&client, request(client.clone(), options));
            sleep(MINUTE).await;
            assert!(!queued.is_finished(), "a busy semaphore is no outage");
            let (recognised, start) = (outage.begin(rig, &client), Instant::now());
            queued.await.unwrap().unwrap();
            assert!(start.elapsed() <= recognised + SECOND, "{outage:?}: {:?}", start.elapsed());
            heal(rig);
            drop(permit);
            sleep(MINUTE).await;
        }
    });
}

#[test]
fn brief_faults_let_no_queued_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        let options = LockOptions::default().wait_forever();
        let permit = client.run(semaphore(&client, options.clone()).acquire()).await.unwrap();
        let queued = spawn(&client, request(client.clone(), options));
        for round in 0..30 {
            match round % 3 {
                0 => rig.cut(&client),
                1 => server.restart(900 * MS),
                _ => rig.connections(&client).into_iter().for_each(|id| server.silence(id, MINUTE)),
            }
            sleep(10_170 * MS).await;
        }
        assert!(!queued.is_finished());
        client.run(permit.release()).await.unwrap();
        queued.await.unwrap().unwrap();
        assert_eq!(reports(&client), 0);
        sleep(2 * MINUTE).await;
    });
}

#[test]
fn refusals_of_redis_let_no_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let lines = ["-NOPERM no", "-NOAUTH no", "-OOM no", "-BUSY no", "-READONLY no", "-ERR no"];
        for line in lines {
            // Also if the refusals follow an outage.
            Outage::Says("-LOADING later").begin(rig, &client);
            request(client.clone(), LockOptions::default()).await.unwrap();
            Outage::Says(line).begin(rig, &client);
            sleep(250 * MS + HAND_OVER).await;
            let error = refusal(&client, LockOptions::default()).await;
            assert!(matches!(error, LimitError::Failed(AcquireError::Backend { .. })), "{error}");
        }
        heal(rig);
    });
}

#[test]
fn closed_session_lets_no_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        Outage::Stopped.begin(rig, &client);
        request(client.clone(), LockOptions::default()).await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(request(client.clone(), brief()).await.unwrap(), Duration::ZERO);
        client.run(client.session().shutdown(SECOND)).await.unwrap();
        let error = refusal(&client, brief()).await;
        assert!(matches!(error, LimitError::Failed(AcquireError::Closed { .. })), "{error}");
        heal(rig);
    });
}

#[test]
fn outage_is_reported_once_in_ten_seconds() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        Outage::Stopped.begin(rig, &client);
        request(client.clone(), LockOptions::default()).await.unwrap();
        for _ in 0..350 {
            sleep(100 * MS).await;
            request(client.clone(), brief()).await.unwrap();
        }
        let of =
            |requests| client.reported(|it| *it == Event::Bypassed { name: "a".into(), requests });
        assert_eq!((of(1), of(100), reports(&client)), (1, 3, 4));
        heal(rig);
    });
}

#[test]
fn outage_fails_requests_by_default() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        Outage::Stopped.begin(rig, &client);
        request(client.clone(), LockOptions::default()).await.unwrap();
        let service = super::Load::default().service(&client, brief());
        let error = limit_error(client.run(service.oneshot(super::Request("a", 1))).await);
        assert!(matches!(error, LimitError::Failed(AcquireError::Backend { .. })), "{error}");
        heal(rig);
    });
}

#[test]
fn pause_lets_no_request_through() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let operator = semaphore(&rig.client().await, brief());
        operator.pause(HOUR).await.unwrap();
        for _ in 0..50 {
            assert!(matches!(refusal(&client, brief()).await, LimitError::Overloaded { .. }));
        }
        operator.resume().await.unwrap();
        assert!(request(client.clone(), brief()).await.unwrap() <= HAND_OVER);
        assert_eq!(reports(&client), 0);
    });
}

/// Sends a request every 20 ms for `span`, without waiting for answers. Returns when the first one was served.
async fn first_served(
    client: &Client,
    silence: Option<Duration>,
    span: Duration,
) -> Option<Duration> {
    let start = Instant::now();
    let mut requests = Vec::new();
    while start.elapsed() < span {
        let request = request_with(client.clone(), brief().lease(SECOND), silence);
        requests.push(spawn(client, request.map(move |it| it.ok().map(|_| start.elapsed()))));
        sleep(20 * MS).await;
    }
    join_all(requests).await.into_iter().filter_map(Result::unwrap).min()
}

#[test]
fn tolerated_stalls_keep_the_limit() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let permit = semaphore(&rig.client().await, brief()).acquire().await.unwrap();
        for stall in [300 * MS, 1900 * MS, 1900 * MS] {
            rig.silence(&client, stall);
            assert_eq!(first_served(&client, Some(2 * SECOND), stall + 500 * MS).await, None);
        }
        rig.silence(&client, 600 * MS);
        assert!(first_served(&client, None, SECOND).await.is_some(), "as with plain fail_open");
        permit.release().await.unwrap();
        sleep(MINUTE).await;
    });
}

/// The longest silence outlasts the opening of the circuit breaker.
#[test]
fn requests_pass_after_the_stated_silence() {
    play(Kind::AllPermits, async |rig| {
        for outage in OUTAGES {
            for silence in [SECOND / 2, 2 * SECOND, 10 * SECOND] {
                let client = rig.client().await;
                outage.begin(rig, &client);
                let expected = if matches!(outage, Outage::Silent) { silence } else { 200 * MS };
                let first = first_served(&client, Some(silence), expected + SECOND).await.unwrap();
                assert!((expected..expected + 100 * MS).contains(&first), "{outage:?}: {first:?}");
                heal(rig);
                sleep(3 * SECOND).await;
                let permit = client.run(semaphore(&client, LockOptions::default()).acquire()).await;
                assert_eq!(first_served(&client, Some(silence), 100 * MS).await, None);
                client.run(permit.unwrap().release()).await.unwrap();
            }
        }
    });
}

#[test]
fn unlimited_wait_passes_after_the_stated_silence() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        Outage::Silent.begin(rig, &client);
        let options = LockOptions::default().wait_forever();
        let delay = request_with(client.clone(), options, Some(20 * SECOND)).await.unwrap();
        assert!((20 * SECOND..=21 * SECOND).contains(&delay), "{delay:?}");
        heal(rig);
        sleep(2 * MINUTE).await;
    });
}

#[test]
fn stated_silence_applies_before_a_lazy_session_is_open() {
    play(Kind::AllPermits, async |rig| {
        for (outage, expected) in [(Outage::Silent, 10 * SECOND), (Outage::Stopped, 200 * MS)] {
            let client = rig.lazy_client(|builder| builder).await;
            outage.begin(rig, &client);
            let first = first_served(&client, Some(10 * SECOND), expected + SECOND).await.unwrap();
            assert!(first.abs_diff(expected) < 100 * MS, "{outage:?}: {first:?}");
            heal(rig);
            sleep(MINUTE).await;
        }
    });
}

/// The semaphore is busy when the outage begins, so an ask of the passing layer is queued.
#[test]
fn passing_layer_fails_open_like_a_plain_one() {
    play(Kind::AllPermits, async |rig| {
        for (outage, silence) in OUTAGES.iter().flat_map(|it| [(it, None), (it, Some(2 * SECOND))])
        {
            let mut refusing = Vec::new();
            for turn in [Duration::ZERO, 100 * MS] {
                let (client, other) = (rig.client().await, rig.client().await);
                let request = || request_passing(client.clone(), brief(), silence, turn);
                let held = other.run(semaphore(&other, brief()).acquire()).await.unwrap();
                request().await.unwrap_err();
                let (recognised, start) = (outage.begin(rig, &client), Instant::now());
                while request().await.is_err() {}
                refusing.push(start.elapsed());
                sleep(recognised).await;
                assert_eq!(request().await.unwrap(), Duration::ZERO);
                heal(rig);
                sleep(3 * SECOND).await;
                drop(held);
                sleep(MINUTE).await;
                let _held = other.run(semaphore(&other, brief()).acquire()).await.unwrap();
                request().await.unwrap_err();
                sleep(3 * SECOND).await;
            }
            let apart = refusing[0].abs_diff(refusing[1]);
            assert!(apart <= 250 * MS, "{outage:?}, {silence:?}: {refusing:?}");
        }
    });
}
