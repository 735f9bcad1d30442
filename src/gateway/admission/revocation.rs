//! Ends a request when its caller loses access: while the handler runs, and while the response is
//! sent. Every guarded route passes through here, so no handler has to watch its token.
//!
//! The request ends as if its client had disconnected: the handler or the body is dropped, and with
//! it a call that it has started or a session that it holds.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::extract::{MatchedPath, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;
use hyper::body::{Frame, SizeHint};

use super::access::{RequestPrincipal, UserDirectory, revoked};

/// The connection gets a response in pieces of at most this size, because it sends what it has
/// buffered even after a revocation.
const MAX_PIECE_BYTES: usize = 1 << 20;

/// Runs an authorized request until it completes, or until its caller loses access.
pub async fn run_while_authorized(
    directory: Arc<UserDirectory>,
    principal: RequestPrincipal,
    request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    // These requests may themselves revoke their token or end open mode.
    if route.starts_with("/v1/users/") && !request.method().is_safe() {
        return next.run(request).await;
    }
    // A restore may end open mode or change its caller's role, but it revokes no token.
    let is_restore = route == "/v1/restore" && request.method() == Method::PUT;
    let revocation = async {
        if is_restore {
            directory.wait_for_invalid_token(&principal).await;
        } else {
            directory.wait_for_revocation(&principal).await;
        }
    };
    let response = tokio::select! {
        // Polled first, so that a request makes no progress after the revocation.
        biased;
        () = revocation => return revoked(&principal).into_response(),
        response = next.run(request) => response,
    };
    let length = response.body().size_hint().exact();
    if is_restore || length.is_some_and(|length| length <= MAX_PIECE_BYTES as u64) {
        return response;
    }
    let revocation = Box::pin(async move { directory.wait_for_revocation(&principal).await });
    response.map(|body| Body::new(RevocableBody::new(body, revocation)))
}

#[derive(Debug, thiserror::Error)]
#[error("the caller lost access during the response")]
struct ResponseRevoked;

/// A body that fails at a revocation. hyper then aborts the connection, so that the client cannot
/// mistake the response for a complete one.
struct RevocableBody {
    body: Body,
    /// The rest of a frame that is larger than a piece.
    unsent: Bytes,
    /// `None` once it has completed.
    revocation: Option<BoxFuture<'static, ()>>,
}

impl RevocableBody {
    fn new(body: Body, revocation: BoxFuture<'static, ()>) -> Self {
        Self { body, unsent: Bytes::new(), revocation: Some(revocation) }
    }
}

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revocation.as_mut().is_none_or(|it| it.as_mut().poll(cx).is_ready()) {
            self.revocation = None;
            return Poll::Ready(Some(Err(axum::Error::new(ResponseRevoked))));
        }
        if self.unsent.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
                return Poll::Ready(None);
            };
            match frame?.into_data() {
                Ok(data) => self.unsent = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        let length = self.unsent.len().min(MAX_PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.body.size_hint().exact();
        let length = length.map(|length| length + self.unsent.len() as u64);
        length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use http_body_util::BodyExt;
    use tokio::sync::oneshot;

    use super::*;

    fn large_output() -> Bytes {
        (0..2 * MAX_PIECE_BYTES + 1).map(|at| (at % 251) as u8).collect()
    }

    #[tokio::test]
    async fn a_large_body_keeps_its_length_and_its_bytes() {
        let output = large_output();
        let body = RevocableBody::new(output.clone().into(), std::future::pending().boxed());
        assert_eq!(body.size_hint().exact(), Some(output.len() as u64));
        assert!(body.collect().await.unwrap().to_bytes() == output);
    }

    #[tokio::test]
    async fn a_revocation_withholds_the_rest_of_a_large_frame() {
        let (revoke, revocation) = oneshot::channel::<()>();
        let mut body = RevocableBody::new(large_output().into(), revocation.map(drop).boxed());
        let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(first.len(), MAX_PIECE_BYTES);
        assert_eq!(body.size_hint().exact(), Some(MAX_PIECE_BYTES as u64 + 1));
        revoke.send(()).unwrap();
        assert!(body.frame().await.unwrap().is_err());
    }
}
