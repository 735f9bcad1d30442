//! The call that serves a request, and what becomes of it when the client disconnects. hyper
//! reports a disconnect by dropping the request's future or the response's body.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::endpoint::{EndpointFailure, ResponseHead};
use faasm_records::EndpointCall;
use faasm_types::errno::{CallError, Errno};
use futures_util::future::BoxFuture;
use http::StatusCode;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::admission::EndpointPermits;
use crate::admission::access::{RequestPrincipal, UserDirectory};
use crate::error::ApiError;

/// The pause after each discarded piece, so that an endless response cannot saturate the network.
const DISCARD_INTERVAL: Duration = Duration::from_millis(5);
/// Before the head of the response, a disconnect is reported repeatedly, because the call may not
/// have started yet.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A call, and what its request holds until the end of the response. Dropping it before then
/// cancels the call.
pub struct ServedCall {
    pub call: EndpointCall,
    /// The caller, if the endpoint is not public.
    pub token: Option<(Arc<UserDirectory>, RequestPrincipal)>,
    pub _permits: EndpointPermits,
}

impl ServedCall {
    /// The sender of `client` is dropped when the client disconnects.
    pub async fn head(
        &mut self,
        client: oneshot::Receiver<()>,
    ) -> Result<ResponseHead, EndpointFailure> {
        let report = self.call.disconnect_reporter();
        let report_disconnect = async move {
            let _closed = client.await;
            loop {
                report();
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            head = unless_revoked(self.token.as_ref(), self.call.head()) => head,
            never = report_disconnect => never,
        }
    }

    /// Returns no bytes at the end of the body.
    pub async fn next_piece(&self) -> Result<Bytes, EndpointFailure> {
        unless_revoked(self.token.as_ref(), self.call.next_piece()).await
    }

    /// Discards the rest of the body. The call's run-time limit bounds this.
    pub async fn discard_body(self) {
        while self.next_piece().await.is_ok_and(|piece| !piece.is_empty()) {
            tokio::time::sleep(DISCARD_INTERVAL).await;
        }
    }

    async fn finish_without_client(self) {
        self.call.report_disconnect();
        self.discard_body().await;
    }
}

async fn unless_revoked<T>(
    token: Option<&(Arc<UserDirectory>, RequestPrincipal)>,
    work: impl Future<Output = Result<T, EndpointFailure>>,
) -> Result<T, EndpointFailure> {
    let Some((directory, caller)) = token else { return work.await };
    tokio::select! {
        biased;
        () = directory.wait_for_revocation(caller) => {
            let error = CallError::new(Errno::Perm, "the token was revoked or expired");
            Err(EndpointFailure { status: StatusCode::UNAUTHORIZED, error })
        }
        result = work => result,
    }
}

pub type StartResult = Result<(ServedCall, ResponseHead), ApiError>;

/// Runs a call up to the head of its response. If this is dropped, the call finishes in the
/// background.
pub struct FinishOnDrop {
    /// `None` once it has completed.
    start: Option<BoxFuture<'static, StartResult>>,
    runtime: Handle,
}

impl FinishOnDrop {
    pub fn new(start: BoxFuture<'static, StartResult>, runtime: Handle) -> Self {
        Self { start: Some(start), runtime }
    }
}

impl Future for FinishOnDrop {
    type Output = StartResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<StartResult> {
        let start = self.start.as_mut().expect("a completed future is not polled");
        let result = ready!(start.as_mut().poll(cx));
        self.start = None;
        Poll::Ready(result)
    }
}

impl Drop for FinishOnDrop {
    fn drop(&mut self) {
        let Some(start) = self.start.take() else { return };
        self.runtime.spawn(async move {
            match start.await {
                Ok((served, _)) => served.finish_without_client().await,
                Err(error) => tracing::debug!(?error, "a request failed after its client left"),
            }
        });
    }
}

/// The body of a response that the function is still writing.
pub struct StreamedBody {
    /// `None` after the end of the body, or a failure.
    served: Option<ServedCall>,
    /// Where the call finishes if this is dropped. Without a runtime, it is cancelled.
    finish_on: Option<Handle>,
}

impl StreamedBody {
    pub fn new(served: ServedCall, finish_on: Option<Handle>) -> Self {
        Self { served: Some(served), finish_on }
    }

    /// Returns no bytes at the end of the body. A failure cancels the call.
    pub async fn next_piece(&mut self) -> Result<Bytes, EndpointFailure> {
        let served = self.served.as_ref().expect("a body is not read after its end");
        let piece = served.next_piece().await;
        if let Err(EndpointFailure { error, .. }) = &piece {
            tracing::debug!(call = %served.call.id(), %error, "aborting a response");
        }
        if !piece.as_ref().is_ok_and(|piece| !piece.is_empty()) {
            self.served = None;
        }
        piece
    }
}

impl Drop for StreamedBody {
    fn drop(&mut self) {
        if let (Some(served), Some(runtime)) = (self.served.take(), &self.finish_on)
            && !served.call.is_complete()
        {
            runtime.spawn(served.finish_without_client());
        }
    }
}
