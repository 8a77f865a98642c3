//! The body of a response, which may hold a permit.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use http::response::Parts;
use http_body::{Body, Frame, SizeHint};
use leasehold_semaphore::PassingPermit;
use pin_project_lite::pin_project;

use crate::service::{PendingRelease, release};

/// Buffered data is copied on its way back into a `B::Data`. Small pieces keep a slow client from holding a large copy.
const MAX_PIECE_LEN: usize = 64 * 1024;

pin_project! {
    /// The body of a response of an [`HttpPermitService`](crate::HttpPermitService): that of the inner service, with
    /// the same data, trailers, errors and size, or the text of a refusal.
    ///
    /// With [`hold_until_body_ends`](crate::HttpPermitLayer::hold_until_body_ends), it holds the request's permit.
    pub struct PermitBody<B> {
        #[pin]
        inner: Option<B>,
        permit: Option<PassingPermit>,
        // How much of the announced length is still to come from `inner`.
        bytes_left: Option<u64>,
        // The body yields nothing until this has resolved.
        release: Option<PendingRelease>,
        // The text of a refusal, or the rest of the frame that waits for the release. `B::Data` need not be `Send`.
        buffered: Option<Frame<Bytes>>,
    }
}

impl<B: Body> PermitBody<B> {
    pub(super) fn served(
        head: &Parts,
        inner: B,
        permit: Option<PassingPermit>,
        holds_permit: bool,
    ) -> Self {
        let announced = || head.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        let bytes_left = inner.size_hint().exact().or_else(announced);
        // Nobody has to poll a body without data.
        if !holds_permit || ends_with_head(head, &inner) || bytes_left == Some(0) {
            return Self { inner: Some(inner), release: release(permit), ..Self::empty() };
        }
        Self { inner: Some(inner), permit, bytes_left, ..Self::empty() }
    }

    pub(super) fn refused(text: String) -> Self {
        Self { buffered: Some(Frame::data(text.into())), ..Self::empty() }
    }

    pub(super) fn empty() -> Self {
        Self { inner: None, permit: None, bytes_left: None, release: None, buffered: None }
    }

    /// Without a body, a response ends with its head. So the head has to await the release.
    pub(super) fn take_release_if_empty(&mut self, head: &Parts) -> Option<PendingRelease> {
        self.release.take_if(|_| self.inner.as_ref().is_none_or(|body| ends_with_head(head, body)))
    }
}

/// A length of zero is not enough, because trailers may follow.
fn ends_with_head(head: &Parts, body: &impl Body) -> bool {
    body.is_end_stream() || matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

impl<B: Body<Data: From<Vec<u8>>>> Body for PermitBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let mut this = self.as_mut().project();
        if let Some(release) = this.release {
            ready!(release.as_mut().poll(context));
            *this.release = None;
        }
        if let Some(frame) = take_piece(this.buffered) {
            return Poll::Ready(Some(Ok(frame.map_data(|piece| Vec::from(piece).into()))));
        }
        let Some(mut inner) = this.inner.as_mut().as_pin_mut() else { return Poll::Ready(None) };
        let frame = ready!(inner.as_mut().poll_frame(context));
        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        if let Some((left, data)) = this.bytes_left.as_mut().zip(data) {
            *left = left.saturating_sub(data.remaining() as u64);
        }
        // A server need not poll again after an error, the trailers or the last data.
        if data.is_none() || inner.is_end_stream() || *this.bytes_left == Some(0) {
            *this.release = release(this.permit.take());
        }
        match frame {
            Some(Ok(last)) if this.release.is_some() => {
                *this.buffered = Some(last.map_data(into_bytes))
            }
            None if this.release.is_some() => this.inner.set(None),
            frame => return Poll::Ready(frame),
        }
        self.poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.release.is_none()
            && self.buffered.is_none()
            && self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let buffered =
            self.buffered.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len) as u64;
        let mut hint = self.inner.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint);
        if let Some(upper) = hint.upper() {
            hint.set_upper(upper.saturating_add(buffered));
        }
        hint.set_lower(hint.lower().saturating_add(buffered));
        hint
    }
}

fn take_piece(buffered: &mut Option<Frame<Bytes>>) -> Option<Frame<Bytes>> {
    match buffered.as_mut()?.data_mut() {
        Some(data) if data.len() > MAX_PIECE_LEN => Some(Frame::data(data.split_to(MAX_PIECE_LEN))),
        Some(_) | None => buffered.take(),
    }
}

/// Copies nothing if the data is `Bytes` already.
fn into_bytes(mut data: impl Buf) -> Bytes {
    data.copy_to_bytes(data.remaining())
}

impl<B> fmt::Debug for PermitBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PermitBody").field("permit", &self.permit).finish_non_exhaustive()
    }
}
