//! Panics in code of the user that the session's thread calls.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::{Context, Wake, Waker};

use leasehold_mutex::{Mutex, Session};
use leasehold_runtime::{AcquireError, Event, LockOptions, LostReason};
use leasehold_simulation::{Network, Process, simulate};
use leasehold_tests::scenarios::{Kind, Rig, simulated};
use leasehold_tests::scene::is_loss;
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Recorder, SharedString, Unit};
use tokio::time::{sleep, timeout};
use tracing::{Dispatch, Subscriber, span};

/// A log and a metrics recorder that can be made to panic whenever they are used.
#[derive(Clone, Default)]
struct Fragile {
    is_broken: Arc<AtomicBool>,
    panics: Arc<AtomicU32>,
}

impl Fragile {
    fn used(&self) {
        if self.is_broken.load(Ordering::Relaxed) {
            self.panics.fetch_add(1, Ordering::Relaxed);
            panic!("broken on purpose");
        }
    }

    /// While this is broken, one lock expires, and the renewals of another one succeed, fail and succeed again.
    async fn disturbs_no_hold(&self, rig: &Rig) {
        let client = rig.client().await;
        let healthy = client.lock().acquire().await;
        let expiring = client.lock_with("expiring", LockOptions::default().fixed(SECOND));
        let expiring = expiring.acquire().await;
        self.is_broken.store(true, Ordering::Relaxed);
        sleep(15 * SECOND).await;
        rig.silence(&client, 10 * SECOND);
        sleep(2 * MINUTE).await;
        self.is_broken.store(false, Ordering::Relaxed);
        assert!(self.panics.load(Ordering::Relaxed) > 0);
        assert!(healthy.is_held() && !expiring.is_held());
        assert_eq!(client.reported(is_loss), 1);
        assert!(client.reported(|event| matches!(event, Event::RenewalFailed { .. })) > 0);
        healthy.release().await;
    }
}

impl Subscriber for Fragile {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("leasehold")
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {
        self.used();
    }

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, _: &tracing::Event<'_>) {
        self.used();
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}

    fn try_close(&self, _: span::Id) -> bool {
        if !std::thread::panicking() {
            self.used();
        }
        true
    }
}

impl Recorder for Fragile {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &metrics::Metadata<'_>) -> Counter {
        self.used();
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &metrics::Metadata<'_>) -> Gauge {
        self.used();
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &metrics::Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(self.clone()))
    }
}

impl HistogramFn for Fragile {
    fn record(&self, _: f64) {
        self.used();
    }
}

#[test]
fn panic_of_the_log_stops_no_renewal() {
    simulated(&[Kind::Mutex], async |rig| {
        let log = Fragile::default();
        // While there is only one subscriber, a thread of another test can switch log lines off for all threads.
        let _second = Dispatch::new(log.clone());
        let _installed = tracing::subscriber::set_default(log.clone());
        log.disturbs_no_hold(rig).await;
    });
}

#[test]
fn panic_of_the_recorder_stops_no_renewal() {
    simulated(&[Kind::Mutex], async |rig| {
        let recorder = Fragile::default();
        let _installed = metrics::set_default_local_recorder(&recorder);
        recorder.disturbs_no_hold(rig).await;
    });
}

struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        panic!("broken on purpose");
    }
}

/// The worker dies when it wakes a task, because the lease of that task's lock has ended.
#[test]
fn session_without_its_worker_is_closed() {
    simulate(1, || async {
        let network = Network::new(1);
        network.add_server("server", 1);
        let scenario = async {
            let session = Session::connect("redis://server/").await.unwrap();
            let lock = Mutex::new(&session, "lock").unwrap();
            let guard = lock.acquire().await.unwrap();
            let options = LockOptions::default().fixed(SECOND);
            let expiring = Mutex::with_options(&session, "expiring", options).unwrap();
            let expiring = expiring.acquire().await.unwrap();
            let (mut lost, waker) = (pin!(expiring.lost()), Waker::from(Arc::new(PanickingWaker)));
            assert!(lost.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

            let waited = timeout(2 * SECOND, lock.acquire_within(HOUR)).await.expect("it ends");
            assert!(matches!(waited, Err(AcquireError::Closed { .. })), "{waited:?}");
            assert_eq!(guard.lost().await, LostReason::Shutdown);
            assert!(matches!(lock.try_acquire().await, Err(AcquireError::Closed { .. })));
            assert_eq!(session.shutdown(SECOND).await.unwrap_err().unanswered, 3);
        };
        Box::pin(Process::new("client", &network).run(scenario)).await;
    });
}
