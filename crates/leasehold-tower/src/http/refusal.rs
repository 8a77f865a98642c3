//! The response to a request that got no permit.

use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;
use leasehold_runtime::AcquireError;

use super::PermitBody;
use crate::LimitError;

pub(super) fn response<B: Body>(error: LimitError) -> Response<PermitBody<B>> {
    let (status, text) = describe(&error);
    let mut response = Response::new(PermitBody::refused(text + "\n"));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(RETRY_AFTER, seconds_until_retry(&error).into());
    }
    response.extensions_mut().insert(Arc::new(error));
    response
}

/// Strangers read the text, so it contains neither the semaphore's name nor anything that Redis has said.
fn describe(error: &LimitError) -> (StatusCode, String) {
    let LimitError::Failed(error) = error else {
        return (StatusCode::SERVICE_UNAVAILABLE, "too many requests".to_owned());
    };
    let broken = |cause: String| {
        (StatusCode::INTERNAL_SERVER_ERROR, format!("the request limit failed: {cause}"))
    };
    if let AcquireError::Config(error) = error {
        return match error.setting() {
            "name" => (StatusCode::BAD_REQUEST, format!("no limit fits this request: its {error}")),
            _ => broken(error.to_string()),
        };
    }
    if matches!(error, AcquireError::NeverFits { .. } | AcquireError::TooManyEntries { .. }) {
        return broken("this request needs more than the limit allows".to_owned());
    }
    if let AcquireError::Backend { source, .. } = error
        && !error.is_retryable()
    {
        return broken(source.kind().to_string());
    }
    (StatusCode::SERVICE_UNAVAILABLE, "temporarily unavailable".to_owned())
}

/// Rounded up, and never 0, which would invite clients to retry in a loop.
fn seconds_until_retry(error: &LimitError) -> u64 {
    let wait = match error {
        LimitError::Overloaded { retry_after, .. } => *retry_after,
        LimitError::Failed(_) => Duration::ZERO,
    };
    wait.as_secs().saturating_add(u64::from(wait.subsec_nanos() > 0)).max(1)
}
