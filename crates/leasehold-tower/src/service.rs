//! The layer's service, which holds a permit around each call of the inner service.

use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::mem::replace;
use std::pin::Pin;
use std::task::{Context, Poll};

use leasehold_runtime::engine::{PassingRequest, release_promptly};
use leasehold_semaphore::PassingPermit;
use tower_service::Service;

use crate::LimitError;
use crate::layer::{ChoosePermits, Chosen, Options};

type BoxError = Box<dyn Error + Send + Sync>;

/// A service that holds a permit while a request is served. See [`PermitLayer`](crate::PermitLayer).
#[derive(Clone)]
pub struct PermitService<S, F> {
    pub(crate) inner: S,
    pub(crate) permits: F,
    pub(crate) options: Options,
}

impl<R, S, F> Service<R> for PermitService<S, F>
where
    R: Send + 'static,
    S: Service<R, Error: Into<BoxError>, Future: Send> + Clone + Send + 'static,
    F: ChoosePermits<R>,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.poll_inner(context).map_err(Into::into)
    }

    fn call(&mut self, request: R) -> Self::Future {
        Box::pin(self.begin(request).respond())
    }
}

impl<S, F> PermitService<S, F> {
    pub(crate) fn poll_inner<R>(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>>
    where
        S: Service<R>,
    {
        if self.options.reserves_nothing {
            return Poll::Ready(Ok(()));
        }
        self.inner.poll_ready(context)
    }

    pub(crate) fn begin<R>(&mut self, request: R) -> Call<S, R>
    where
        S: Clone,
        F: ChoosePermits<R>,
    {
        let permits = self.permits.choose(&request);
        // The clone may not be ready: the call belongs to the service that was polled.
        let clone = self.inner.clone();
        let inner = replace(&mut self.inner, clone);
        Call { inner, request, permits, options: self.options }
    }
}

/// A request, and all that is needed to serve it.
pub(crate) struct Call<S, R> {
    inner: S,
    request: R,
    permits: Chosen,
    options: Options,
}

/// The reason why a call has no response.
pub(crate) enum Failure<E> {
    Limit(LimitError),
    Inner(E),
}

impl<S: Service<R>, R> Call<S, R> {
    async fn respond(self) -> Result<S::Response, BoxError>
    where
        S::Error: Into<BoxError>,
    {
        match self.serve().await {
            Ok((response, permit)) => {
                // The response need not be `Send`, so this future cannot keep it while it awaits the release.
                drop(release(permit));
                Ok(response)
            }
            Err(Failure::Limit(error)) => Err(error.into()),
            Err(Failure::Inner(error)) => Err(error.into()),
        }
    }

    /// Returns the response with its permit. A request has none if it needs none, or was let through in an outage.
    pub(crate) async fn serve(
        self,
    ) -> Result<(S::Response, Option<PassingPermit>), Failure<S::Error>> {
        let Self { mut inner, request, permits, options } = self;
        let permit = acquire(permits, options).await.map_err(Failure::Limit)?;
        let respond = async move {
            if options.reserves_nothing {
                poll_fn(|context| inner.poll_ready(context)).await?;
            }
            inner.call(request).await
        };
        match respond.await {
            Ok(response) => Ok((response, permit)),
            Err(error) => {
                drop(release(permit));
                Err(Failure::Inner(error))
            }
        }
    }
}

/// Resolves when a permit is released, or the response has waited long enough. Dropping it cancels nothing.
pub(crate) type PendingRelease = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Starts the release of a permit. Returns it if the limit lets nobody wait, so that the response should await it.
pub(crate) fn release(permit: Option<PassingPermit>) -> Option<PendingRelease> {
    Some(Box::pin(release_promptly(permit?.into_unpassed()?)?))
}

async fn acquire(permits: Chosen, options: Options) -> Result<Option<PassingPermit>, LimitError> {
    let Some(request) = permits? else { return Ok(None) };
    let permits = PassingRequest { request, turn: options.turn };
    if let Some(silence) = options.fails_open_after {
        return Ok(permits.acquire_or_bypass_after(silence).await?);
    }
    Ok(Some(permits.acquire(None).await?))
}

impl<S: fmt::Debug, F> fmt::Debug for PermitService<S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PermitService").field("inner", &self.inner).finish_non_exhaustive()
    }
}
