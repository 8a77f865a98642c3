//! Credentials that rotate.
//!
//! A session subscribes to the user's provider once, on a thread of its own, and passes the latest credentials on to its
//! connections. So a provider that blocks or fails delays no renewal and no new connection, and a connection on a
//! blocked runtime does not hold up the provider.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use redis::{BasicAuth, RedisResult, StreamingCredentialsProvider};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::error::{BackendError, BackendErrorKind};

/// How long a session waits for its first credentials. Fetching a token may take much longer than connecting.
const FIRST_CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(30);

/// The shortest interval between two subscriptions to a provider whose streams end.
const MIN_RESUBSCRIBE_INTERVAL: Duration = Duration::from_secs(1);

/// The latest credentials of a provider. The subscription to it ends with the last clone.
#[derive(Clone)]
pub(crate) struct Credentials {
    latest: watch::Receiver<Latest>,
    /// Notified when the credentials are missing or a server has refused them.
    refused: Arc<Notify>,
}

#[derive(Default)]
struct Latest {
    credentials: Option<BasicAuth>,
    /// Why the provider has given no newer credentials.
    trouble: Option<String>,
}

impl Credentials {
    /// Subscribes to a provider.
    pub(crate) fn of(
        provider: Box<dyn StreamingCredentialsProvider>,
    ) -> Result<Self, BackendError> {
        let (sender, latest) = watch::channel(Latest::default());
        let this = Self { latest, refused: Arc::default() };
        let refused = this.refused.clone();
        let run = move || {
            let following = async {
                tokio::select! {
                    () = follow(&*provider, &sender, &refused) => {}
                    () = sender.closed() => {}
                }
            };
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(following),
                Err(error) => report(&sender, format!("has no runtime: {error}")),
            }
        };
        let thread = std::thread::Builder::new().name("leasehold-auth".to_owned()).spawn(run);
        thread.map(|_| this).map_err(|error| provider_error(&format!("has no thread: {error}")))
    }

    /// Waits for the first credentials. If there are none, a provider whose stream has ended is asked again.
    pub(super) async fn first(&self) -> Result<(), BackendError> {
        let mut latest = self.latest.clone();
        let has_answered = |it: &Latest| it.credentials.is_some() || it.trouble.is_some();
        drop(timeout(FIRST_CREDENTIALS_TIMEOUT, latest.wait_for(has_answered)).await);
        let cause = match &*latest.borrow() {
            Latest { credentials: Some(_), .. } => return Ok(()),
            Latest { trouble: Some(trouble), .. } => trouble.clone(),
            Latest { .. } => format!("gave nothing within {FIRST_CREDENTIALS_TIMEOUT:?}"),
        };
        self.refused.notify_one();
        Err(provider_error(&cause))
    }

    /// The latest credentials.
    pub(super) fn current(&self) -> BasicAuth {
        self.latest.borrow().credentials.clone().unwrap_or_default()
    }

    /// Reports that a server has refused `tried`, and waits for other credentials. Returns whether there are any.
    pub(super) async fn replace(&self, tried: &BasicAuth, within: Duration) -> bool {
        self.refused.notify_one();
        let is_other =
            |it: &BasicAuth| (it.username(), it.password()) != (tried.username(), tried.password());
        let mut latest = self.latest.clone();
        let other = latest.wait_for(|latest| latest.credentials.as_ref().is_some_and(is_other));
        timeout(within, other.map(|other| other.is_ok())).await.unwrap_or(false)
    }

    /// Adds to a server's refusal why there are no newer credentials, if that is known.
    pub(super) fn explain(&self, refusal: BackendError) -> BackendError {
        let Some(trouble) = self.latest.borrow().trouble.clone() else { return refusal };
        let text = format!("{} (the credentials provider {trouble})", refusal.detail());
        refusal.reworded(text).with_source(refusal)
    }
}

/// For the client library, which logs a connection in again with each item of the stream.
impl StreamingCredentialsProvider for Credentials {
    fn subscribe(&self) -> BoxStream<'static, RedisResult<BasicAuth>> {
        let mut this = self.clone();
        this.latest.mark_changed();
        let next = |mut this: Self| async move {
            this.latest.changed().await.ok()?;
            Some((Ok(this.current()), this))
        };
        stream::unfold(this, next).boxed()
    }
}

fn provider_error(cause: &str) -> BackendError {
    BackendError::new(BackendErrorKind::Auth, format!("the credentials provider {cause}"))
}

/// Publishes what the provider gives. If its stream ends, it is asked again when a server refuses the last credentials.
async fn follow(
    provider: &dyn StreamingCredentialsProvider,
    latest: &watch::Sender<Latest>,
    refused: &Notify,
) {
    loop {
        let backoff = sleep(MIN_RESUBSCRIBE_INTERVAL);
        let read = std::panic::AssertUnwindSafe(read(provider, latest)).catch_unwind().await;
        if read.is_err() {
            report(latest, "has panicked".to_owned());
        } else if matches!(*latest.borrow(), Latest { credentials: None, trouble: None }) {
            report(latest, "gave nothing".to_owned());
        }
        refused.notified().await;
        backoff.await;
    }
}

async fn read(provider: &dyn StreamingCredentialsProvider, latest: &watch::Sender<Latest>) {
    let mut items = provider.subscribe();
    while let Some(item) = items.next().await {
        match item {
            Ok(mut credentials) => {
                if credentials.username().is_empty() {
                    credentials.set_username("default".to_owned());
                }
                latest.send_replace(Latest { credentials: Some(credentials), trouble: None });
            }
            Err(error) => report(latest, format!("has failed: {error}")),
        }
        // A stream that is always ready must not keep this task from seeing the end of the session.
        tokio::task::yield_now().await;
    }
}

/// Records a failure of the provider. The last credentials stay in use, so receivers are woken only if there are none
/// yet.
fn report(latest: &watch::Sender<Latest>, trouble: String) {
    #[cfg(feature = "tracing")]
    crate::shield::shielded(|| tracing::warn!(trouble, "no new credentials from the provider"));
    latest.send_if_modified(|latest| {
        latest.trouble = Some(trouble);
        latest.credentials.is_none()
    });
}
