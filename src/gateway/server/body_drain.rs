//! Handles request bodies that the handler did not read completely. A small remainder is drained,
//! so that the connection can be reused. Otherwise the response carries `Connection: close`, so
//! that the client does not send another request on it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::sync::SetOnce;

const MAX_DRAIN_BYTES: usize = 64 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the end of an HTTP/2 response waits for the end of its request.
const HTTP2_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The rest of a request's body that its handler did not read.
#[derive(Clone, Default)]
pub struct UnreadBody(Arc<BodyRemainder>);

#[derive(Default)]
struct BodyRemainder {
    body: Mutex<Option<Incoming>>,
    /// Set once the handler has dropped the body.
    released: SetOnce<()>,
}

/// Wraps a body, and hands its unread remainder to [`UnreadBody`] on drop.
struct TrackedBody {
    body: Option<Incoming>,
    ended: bool,
    unread: UnreadBody,
}

impl UnreadBody {
    /// Returns the body for the handler, and a handle to what the handler leaves unread.
    pub fn track(body: Incoming) -> (Body, Self) {
        let unread = Self::default();
        if body.is_end_stream() {
            return (Body::new(body), unread);
        }
        let tracked = TrackedBody { body: Some(body), ended: false, unread: unread.clone() };
        (Body::new(tracked), unread)
    }

    pub fn has_remainder(&self) -> bool {
        self.0.body.lock().is_some()
    }

    /// Discards the remainder. Returns false if it is too large, arrives too slowly or fails.
    pub async fn drain(&self) -> bool {
        let Some(mut body) = self.0.body.lock().take() else { return true };
        if body.size_hint().lower() > MAX_DRAIN_BYTES as u64 {
            return false;
        }
        let mut read = 0;
        let reading = async {
            while let Some(frame) = body.frame().await {
                let Ok(frame) = frame else { return false };
                read += frame.data_ref().map_or(0, Bytes::len);
                if read > MAX_DRAIN_BYTES {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(DRAIN_TIMEOUT, reading).await.unwrap_or(false)
    }

    /// Delays the end of an HTTP/2 response until the request has ended. Some clients, such as curl
    /// 7.88, hang or report an error if a response ends while they are still sending.
    pub async fn drain_before_end(self, response: Response) -> Response {
        if Arc::strong_count(&self.0) == 1 && !self.has_remainder() {
            return response;
        }
        if response.body().size_hint().exact().is_some() {
            self.discard_all().await;
            return response;
        }
        let end = stream::once(self.discard_all());
        let end = end.filter_map(|()| std::future::ready(None::<Result<Bytes, axum::Error>>));
        response.map(|body| Body::from_stream(body.into_data_stream().chain(end)))
    }

    async fn discard_all(self) {
        let discard = async {
            self.0.released.wait().await;
            let Some(mut body) = self.0.body.lock().take() else { return };
            while let Some(Ok(_)) = body.frame().await {}
        };
        // After the timeout, the stream is reset when the response has been sent.
        let _ended = tokio::time::timeout(HTTP2_DRAIN_TIMEOUT, discard).await;
    }
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(cx);
        self.ended |= matches!(polled, Poll::Ready(None | Some(Err(_))));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if !self.is_end_stream() {
            *self.unread.0.body.lock() = self.body.take();
        }
        self.unread.0.released.set(()).expect("a body is dropped once");
    }
}
