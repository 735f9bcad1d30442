//! Root calls that serve an HTTP request.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use faasm_calls::Calls;
use faasm_calls::endpoint::{EndpointFailure, HttpExchange, RequestBody, ResponseHead};
use faasm_calls::role::CallRole;
use faasm_types::errno::CallError;
use faasm_types::id::CallId;
use faasm_wire::calls::endpoint::{EndpointMessage, EndpointRequest};

use super::invoker::{AwaitedRoot, Invoker};
use super::request::InvokeRequest;

/// The response of an endpoint call. Dropping it cancels the call, unless the function has written
/// the whole response.
pub struct EndpointCall {
    call: CallId,
    calls: Arc<Calls>,
    exchange: Arc<HttpExchange>,
    /// Present until the head of the response has been awaited.
    awaited: Option<AwaitedRoot>,
}

impl Invoker {
    /// Creates a non-durable call for an HTTP request. `body` is what follows the request's input.
    pub async fn start_endpoint(
        &self,
        request: InvokeRequest,
        http: EndpointRequest,
        body: Option<Box<dyn RequestBody>>,
    ) -> Result<EndpointCall, CallError> {
        debug_assert!(http.has_more_body == body.is_some(), "the request must announce its body");
        // Taken first, so that a node that closes its relay either rejects the call or waits for it.
        let _admission = self.records.calls.accounts.begin_admission()?;
        self.records.check_relay_open()?;
        let is_relayed = !self.records.calls.node.scheduler.accepts_remote_calls();
        let exchange = Arc::new(HttpExchange::new(body, is_relayed));
        let role = CallRole::Endpoint(Arc::new(http), Some(exchange.clone()));
        let mut awaited = self.start_non_durable(request, role).await?;
        awaited.cancel_on_drop = false;
        let (call, calls) = (awaited.running.root.spec.call, self.records.calls.clone());
        Ok(EndpointCall { call, calls, exchange, awaited: Some(awaited) })
    }
}

impl EndpointCall {
    pub fn id(&self) -> CallId {
        self.call
    }

    /// Waits for the head of the response. Call this once, before [`Self::next_piece`].
    pub async fn head(&mut self) -> Result<ResponseHead, EndpointFailure> {
        let exchange = &self.exchange;
        // A call that is still running when this is dropped is completed by a background task.
        if let Some(awaited) = self.awaited.take() {
            tokio::select! {
                biased;
                _outcome = awaited.running.wait_and_publish() => {}
                head = poll_fn(|cx| exchange.poll_head(cx)) => return head,
            }
        }
        poll_fn(|cx| exchange.poll_head(cx)).await
    }

    /// Whether the function has written the whole response, so that the next piece is the last.
    pub fn is_complete(&self) -> bool {
        self.exchange.is_complete()
    }

    /// Tells a function that is still writing its body that the client has left.
    pub fn report_disconnect(&self) {
        if let Some(host) = self.exchange.host().filter(|_| !self.is_complete()) {
            self.calls.send_to_host(host, EndpointMessage::Disconnected, Bytes::new());
        }
    }

    /// Returns a function that does the same while [`Self::head`] is awaited. A call that is queued
    /// or is retried later misses such a report.
    pub fn disconnect_reporter(&self) -> impl Fn() + Send + use<> {
        let (calls, call) = (self.calls.clone(), self.call);
        move || calls.report_disconnect(call)
    }

    /// Waits for more of the response body, and lets the function write as much again. Returns no
    /// bytes at the end of the body.
    pub async fn next_piece(&self) -> Result<Bytes, EndpointFailure> {
        poll_fn(|cx| {
            let (piece, credit) = self.exchange.poll_body(cx);
            if let Some(host) = self.exchange.host().filter(|_| credit > 0) {
                let message = EndpointMessage::OutputConsumed(credit);
                self.calls.send_to_host(host, message, Bytes::new());
            }
            piece
        })
        .await
    }
}

impl Drop for EndpointCall {
    fn drop(&mut self) {
        if !self.is_complete() && self.calls.read(|tree| tree.originated(self.call).is_some()) {
            self.calls.cancel_tree(self.call);
        }
    }
}
