//! What a limit with room costs, with and without `passing`, beside tokio's semaphore and two bare scripts.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt};
use leasehold::{PermitLayer, Semaphore, Session};
use tokio::task::JoinSet;
use tower::{Layer, ServiceExt, service_fn};

use crate::load::{Load, Sample, Work};
#[allow(unused_imports, reason = "earlier releases have the method")]
use crate::lowest_limit::LowestLimit;
use crate::overload::bare::BareSemaphore;
use crate::server::Meter;

pub const TOKIO: &str = "tokio";
pub const BARE: &str = "two scripts";
pub const PLAIN: &str = "plain";
pub const PASSING: &str = "passing";
pub const LIMITERS: &[&str] = &[TOKIO, BARE, PLAIN, PASSING];

/// The recommended turn.
pub const TURN: Duration = Duration::from_millis(100);

const LIMIT: u32 = 100;
const NAME: &str = "requests";

/// The work of a request, and a limiter that runs it under a permit.
type Request = BoxFuture<'static, ()>;
type Limiter = Arc<dyn Fn(Request) -> Request + Send + Sync>;

/// Requests arrive at random times. Without a rate, one task acquires and releases in a loop.
pub async fn run(kind: &str, load: &Load) -> Sample {
    let limiter = connect(kind, load).await;
    limiter(async {}.boxed()).await;
    let mut meter = Meter::connect(&load.servers, &["evalsha"]).await;
    let began = Instant::now();
    let (mut count, waits) = (0, Arc::new(Mutex::new(Vec::new())));
    let mut requests = JoinSet::new();
    let mut next = began;
    while began.elapsed() < load.window {
        count += 1;
        if load.rate == 0 {
            limiter(async {}.boxed()).await;
            continue;
        }
        next += Duration::from_secs_f64(-(1.0 - fastrand::f64()).ln() / f64::from(load.rate));
        tokio::time::sleep_until(next.into()).await;
        let (arrived, waits, work) = (Instant::now(), waits.clone(), load.work);
        requests.spawn(limiter(Box::pin(async move {
            waits.lock().expect("no panic").push(arrived.elapsed());
            if let Work::For(time) = work {
                tokio::time::sleep(time).await;
            }
        })));
    }
    let window = began.elapsed();
    requests.join_all().await;
    // The last releases count too.
    tokio::time::sleep(Duration::from_millis(30)).await;
    let latencies = std::mem::take(&mut *waits.lock().expect("no panic"));
    let during = meter.end_phase().await;
    Sample { window, acquired: vec![count], latencies, during, ..Sample::default() }
}

async fn connect(kind: &str, load: &Load) -> Limiter {
    if kind == TOKIO {
        let semaphore = &*Box::leak(Box::new(tokio::sync::Semaphore::new(LIMIT as usize)));
        return with_permit(|| semaphore.acquire());
    }
    if kind == BARE {
        let semaphore = &*Box::leak(Box::new(BareSemaphore::connect(&load.url, LIMIT).await));
        return Arc::new(|work| semaphore.run(NAME, work).boxed());
    }
    let session = Session::connect(&load.url).await.expect("a server");
    let create = move || Semaphore::new(&session, NAME, LIMIT).map(Semaphore::with_lowest_limit);
    if load.rate == 0 {
        let semaphore = create().expect("a valid limit");
        if kind == PASSING {
            let semaphore = semaphore.passing(TURN);
            return with_permit(move || semaphore.acquire());
        }
        return with_permit(move || semaphore.acquire());
    }
    let layer = PermitLayer::new(move |_: &Request| create()?.many(1));
    let layer = if kind == PASSING { layer.passing(TURN) } else { layer };
    let service = layer.layer(service_fn(|work: Request| work.map(Ok::<_, Infallible>)));
    Arc::new(move |work| service.clone().oneshot(work).map(|it| it.expect("a permit")).boxed())
}

/// The permit is dropped after the work, as in a layer.
fn with_permit<P: Send, E: std::fmt::Debug, F: Future<Output = Result<P, E>> + Send + 'static>(
    acquire: impl Fn() -> F + Send + Sync + 'static,
) -> Limiter {
    Arc::new(move |work| {
        let acquired = acquire();
        Box::pin(async move {
            let _permit = acquired.await.expect("a permit");
            work.await;
        })
    })
}
