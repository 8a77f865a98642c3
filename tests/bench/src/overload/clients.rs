//! How a request passes each limiter, written as its users would write it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::{
    AcquireError, ConfigError, FairLock, LimitError, LockOptions, Mutex, PermitLayer, RwLock,
    Semaphore, Session,
};
use tokio::sync::Notify;
use tokio::time::timeout;
use tower::{Layer, ServiceExt, service_fn};

use super::arrivals::{Service, count_loss, count_outage};
use super::bare::BareSemaphore;
use super::load::{Limiter, Load, LockKind, Setting, Subject};
#[allow(unused_imports, reason = "earlier releases have the method")]
use crate::lowest_limit::LowestLimit;
use crate::{Result, locks};

/// How long a request waits for the limiter.
pub const WAIT: Duration = Duration::from_millis(200);

/// Spawns a task for a request to the lock with this number.
type Client = Box<dyn Fn(usize)>;

type Configured<T> = std::result::Result<T, ConfigError>;

/// A request that passes the tower layer.
struct Request {
    lock: usize,
    /// Stops the outer timeout, if there is one.
    admitted: Option<Arc<Notify>>,
}

/// Returns the clients of a load, and the first session if they use leasehold.
pub async fn connect(load: &Load, service: Service) -> Result<(Vec<Client>, Option<Session>)> {
    let count = match load.setting {
        Setting::Near | Setting::Deadlines | Setting::Labels => 1,
        Setting::Distant => 4,
        Setting::Fleet(sessions) => sessions,
    };
    match load.limiter {
        Limiter::Tokio => return Ok((vec![local(load, service)], None)),
        Limiter::Rslock => {
            return Ok(((0..count).map(|_| rslock(load, service)).collect(), None));
        }
        Limiter::Bare => {
            return Ok((join_all((0..count).map(|_| bare(load, service))).await, None));
        }
        _ => {}
    }
    let (mut clients, mut first) = (Vec::new(), None);
    for _ in 0..count {
        let session = Session::builder(&*load.url)?.on_event(count_loss).connect().await?;
        clients.push(match load.subject {
            Subject::Mutex => mutex(load, &session, service).await?,
            Subject::Semaphore | Subject::Tenants => layer(load, &session, service).await?,
            Subject::BusyNames(kind, _) => busy_names(kind, load.limiter, &session, service),
        });
        first.get_or_insert(session);
    }
    Ok((clients, first))
}

fn options(limiter: Limiter) -> LockOptions {
    let options = LockOptions::default();
    match limiter {
        Limiter::Defaults | Limiter::Dropped => options,
        Limiter::Try => options.max_wait(Duration::ZERO),
        Limiter::MaxWaiters | Limiter::FailOpen => options.max_wait(WAIT).max_waiters(50),
        _ => options.max_wait(WAIT),
    }
}

/// The options of the next request.
fn request_options(limiter: Limiter, setting: Setting) -> LockOptions {
    static REQUESTS: AtomicU64 = AtomicU64::new(0);
    let number = || REQUESTS.fetch_add(1, Ordering::Relaxed);
    let options = options(limiter);
    match setting {
        // The prime scatters the waits between 180 and 200 ms.
        Setting::Deadlines => {
            options.max_wait(WAIT - Duration::from_micros(number() * 7919 % 20_000))
        }
        Setting::Labels => options.label(format!("request {}", number())),
        Setting::Near | Setting::Distant | Setting::Fleet(_) => options,
    }
}

async fn layer(load: &Load, session: &Session, service: Service) -> Result<Client> {
    let Load { subject, limiter, setting, .. } = *load;
    let session = session.clone();
    let create = move |name: String| {
        Semaphore::with_options(&session, name, subject.limit(), request_options(limiter, setting))
            .map(Semaphore::with_lowest_limit)
    };
    // The first use loads the scripts.
    create(format!("process {}", std::process::id()))?.acquire().await?.release().await?;
    let shared = create("reports".into())?;
    let layer = PermitLayer::new(move |request: &Request| match (subject, setting) {
        (Subject::Tenants, _) => create(format!("tenant:{}", request.lock))?.many(1),
        (_, Setting::Deadlines | Setting::Labels) => create("reports".into())?.many(1),
        _ => shared.many(1),
    });
    let layer = match limiter.fails_open() {
        true => layer.fail_open_after(Duration::from_secs(2)),
        false => layer,
    };
    let layer = match limiter {
        Limiter::Passing => layer.passing(crate::service::limit::TURN),
        _ => layer,
    };
    let limited = layer.layer(service_fn(move |request: Request| async move {
        if let Some(admitted) = request.admitted {
            admitted.notify_one();
        }
        service.serve(request.lock).await;
        Ok::<_, Infallible>(())
    }));
    Ok(Box::new(move |lock| {
        let admitted = (limiter == Limiter::Dropped).then(Arc::<Notify>::default);
        let response = limited.clone().oneshot(Request { lock, admitted: admitted.clone() });
        tokio::spawn(async move {
            let result = match admitted {
                None => response.await,
                Some(admitted) => tokio::select! {
                    biased;
                    result = response => result,
                    Err(_) = timeout(WAIT, admitted.notified()) => return,
                },
            };
            if let Err(error) = result
                && let Some(LimitError::Failed { .. }) = error.downcast_ref()
            {
                count_outage();
            }
        });
    }))
}

/// The tower layer takes only semaphores, so these requests acquire their mutex themselves.
async fn mutex(load: &Load, session: &Session, service: Service) -> Result<Client> {
    let limiter = load.limiter;
    let mutex = Arc::new(Mutex::with_options(session, "reports", options(limiter))?);
    mutex.acquire().await?.release().await?;
    Ok(Box::new(move |lock| {
        let mutex = mutex.clone();
        tokio::spawn(async move {
            let result = match limiter {
                Limiter::Dropped => timeout(WAIT, mutex.acquire()).await,
                _ => Ok(mutex.acquire().await),
            };
            match result {
                Ok(Ok(_guard)) => service.serve(lock).await,
                Ok(Err(AcquireError::TimedOut { .. })) | Err(_) => {}
                Ok(Err(_)) => count_outage(),
            }
        });
    }))
}

fn busy_names(kind: LockKind, limiter: Limiter, session: &Session, service: Service) -> Client {
    fn semaphore(session: &Session, name: String, limiter: Limiter) -> Configured<Semaphore> {
        Semaphore::with_options(session, name, 1, options(limiter))
            .map(Semaphore::with_lowest_limit)
    }
    match (kind, limiter) {
        (LockKind::Mutex, _) => {
            named_locks(session, service, |session, name| Ok(Mutex::new(session, name)?.acquire()))
        }
        (LockKind::FairLock, _) => named_locks(session, service, |session, name| {
            Ok(FairLock::new(session, name)?.acquire())
        }),
        (LockKind::Writer, _) => named_locks(session, service, |session, name| {
            Ok(RwLock::new(session, name)?.write().acquire())
        }),
        (LockKind::Semaphore, Limiter::Passing) => {
            named_locks(session, service, |session, name| {
                let semaphore = semaphore(session, name, Limiter::Passing)?;
                Ok(semaphore.passing(crate::service::limit::TURN).acquire())
            })
        }
        (LockKind::Semaphore, _) => named_locks(session, service, |session, name| {
            Ok(semaphore(session, name, Limiter::Defaults)?.acquire())
        }),
    }
}

/// Each request creates the lock of its name, and starts to `acquire` it.
fn named_locks<
    G: Send,
    F: Future<Output = std::result::Result<G, AcquireError>> + Send + 'static,
>(
    session: &Session,
    service: Service,
    acquire: fn(&Session, String) -> Configured<F>,
) -> Client {
    let session = session.clone();
    Box::new(move |lock| {
        let acquiring = acquire(&session, format!("account:{lock}")).expect("a valid lock");
        tokio::spawn(async move {
            match acquiring.await {
                Ok(_guard) => service.serve(lock).await,
                Err(AcquireError::TimedOut { .. }) => {}
                Err(_) => count_outage(),
            }
        });
    })
}

fn local(load: &Load, service: Service) -> Client {
    let create = |_| tokio::sync::Semaphore::new(load.subject.limit() as usize);
    let semaphores: &[_] = Vec::leak((0..load.subject.locks()).map(create).collect());
    Box::new(move |lock| {
        tokio::spawn(async move {
            if let Ok(_permit) = timeout(WAIT, semaphores[lock].acquire()).await {
                service.serve(lock).await;
            }
        });
    })
}

async fn bare(load: &Load, service: Service) -> Client {
    let semaphore = BareSemaphore::connect(&load.url, load.subject.limit()).await;
    Box::new(move |lock| {
        let semaphore = semaphore.clone();
        tokio::spawn(
            async move { semaphore.run(&format!("tenant:{lock}"), service.serve(lock)).await },
        );
    })
}

/// A timeout around rslock could leave its key behind. So it tries three times, with random pauses that fit the wait.
fn rslock(load: &Load, service: Service) -> Client {
    let mut manager = rslock::LockManager::from_clients(vec![locks::client(&load.url)]);
    manager.set_retry(3, WAIT / 2);
    Box::new(move |lock| {
        let manager = manager.clone();
        tokio::spawn(async move {
            if let Ok(held) = manager.lock(&*format!("tenant:{lock}"), locks::LEASE).await {
                service.serve(lock).await;
                manager.unlock(&held).await;
            }
        });
    })
}
