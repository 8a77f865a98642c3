//! The body of a response, which may hold a permit.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, Frame, SizeHint};
use leasehold_semaphore::Permit;
use pin_project_lite::pin_project;

pin_project! {
    /// The body of a response of an [`HttpPermitService`](crate::HttpPermitService): that of the inner service, with
    /// the same data, trailers, errors and size, or the text of a refusal.
    ///
    /// With [`hold_until_body_ends`](crate::HttpPermitLayer::hold_until_body_ends), it holds the request's permit.
    pub struct PermitBody<B> {
        #[pin]
        inner: Option<B>,
        // What is left to send of a refusal, which has no inner body.
        text: Option<String>,
        permit: Option<Permit>,
    }
}

impl<B: Body> PermitBody<B> {
    pub(super) fn served(inner: B, permit: Option<Permit>) -> Self {
        // Nobody has to poll an empty body.
        let permit = permit.filter(|_| !inner.is_end_stream());
        Self { inner: Some(inner), text: None, permit }
    }

    pub(super) fn refused(text: String) -> Self {
        Self { inner: None, text: Some(text), permit: None }
    }
}

impl<B: Body<Data: From<Vec<u8>>>> Body for PermitBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let this = self.project();
        let Some(mut inner) = this.inner.as_pin_mut() else {
            let text = this.text.take();
            return Poll::Ready(text.map(|text| Ok(Frame::data(text.into_bytes().into()))));
        };
        let frame = ready!(inner.as_mut().poll_frame(context));
        // A server need not poll again after an error, the trailers or the last data.
        let goes_on = matches!(&frame, Some(Ok(frame)) if !frame.is_trailers());
        if !goes_on || inner.is_end_stream() {
            *this.permit = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().map_or(self.text.is_none(), Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let of_text = || SizeHint::with_exact(self.text.as_ref().map_or(0, String::len) as u64);
        self.inner.as_ref().map_or_else(of_text, Body::size_hint)
    }
}

impl<B> fmt::Debug for PermitBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PermitBody").field("permit", &self.permit).finish_non_exhaustive()
    }
}
