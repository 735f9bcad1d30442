//! Routes the messages of [endpoint](super::endpoint) calls between their origins and their hosts.

use std::sync::Arc;

use bytes::Bytes;
use faasm_instance::TerminationReason;
use faasm_net::SendError;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::CallMessage;
use faasm_wire::calls::endpoint::{EndpointMessage, EndpointRequest};

use super::Calls;
use super::completion::AttemptId;
use super::endpoint::{EndpointAttempt, HttpExchange, MAX_WINDOW};
use super::live::LiveCall;
use super::role::CallRole;

impl Calls {
    /// Connects an attempt that is about to run here to its origin.
    pub(super) fn attach_endpoint(
        self: &Arc<Self>,
        live: &LiveCall,
        request: Arc<EndpointRequest>,
    ) -> Box<EndpointAttempt> {
        let origin = live.caller.map_or(self.node.me, |peer| peer.node);
        let (calls, id, control) = (self.clone(), live.id(), live.control.clone());
        let send = move |message, body| {
            let Err(error) = calls.send_to_endpoint(origin, id, message, body) else { return true };
            let detail = format!("failed to reach the node with the HTTP client: {error}");
            control.terminate_with_message(TerminationReason::Cancelled, &detail);
            false
        };
        let streams = live.caller.map(|_| self.remote_streams.clone());
        Box::new(EndpointAttempt::new(request, Box::new(send), streams))
    }

    /// Sends a message from an origin to its host. The call is cancelled if that fails, because the
    /// function would wait for the message.
    pub fn send_to_host(
        self: &Arc<Self>,
        (host, id): (NodeId, AttemptId),
        message: EndpointMessage,
        body: Bytes,
    ) {
        if let Err(error) = self.send_to_endpoint(host, id, message, body) {
            tracing::debug!(call = %id.0, %error, "failed to reach the host of an endpoint call");
            self.cancel_tree(id.0);
        }
    }

    /// Tells the current attempt of a call, if it is running, that the client has left.
    pub fn report_disconnect(self: &Arc<Self>, call: CallId) {
        let current =
            self.read(|tree| tree.originated(call).map(|(_, attempt, host)| (attempt, host)));
        let Some((attempt, Some(host))) = current else { return };
        let message = EndpointMessage::Disconnected;
        if let Err(error) = self.send_to_endpoint(host, (call, attempt), message, Bytes::new()) {
            tracing::debug!(%call, %error, "failed to report a disconnect");
        }
    }

    fn send_to_endpoint(
        self: &Arc<Self>,
        to: NodeId,
        id: AttemptId,
        message: EndpointMessage,
        body: Bytes,
    ) -> Result<(), SendError> {
        if to != self.node.me {
            return self.node.net.send(to, &CallMessage::Endpoint(id.0, id.1, message), body);
        }
        self.on_endpoint_message(to, id, message, body);
        Ok(())
    }

    /// Handles a message, unless its attempt has completed or does not involve the sender.
    pub fn on_endpoint_message(
        self: &Arc<Self>,
        from: NodeId,
        id: AttemptId,
        message: EndpointMessage,
        body: Bytes,
    ) {
        match message {
            EndpointMessage::Output => {
                self.with_exchange(from, id, |exchange| exchange.on_output(&body));
            }
            EndpointMessage::OutputClosed => {
                self.with_exchange(from, id, |exchange| exchange.on_output_closed());
            }
            EndpointMessage::ReadBody(max_len) => self.with_exchange(from, id, |exchange| {
                let max_len = (max_len as usize).clamp(1, MAX_WINDOW);
                self.node.spawn(self.clone().forward_body(exchange, (from, id), max_len));
            }),
            EndpointMessage::OutputConsumed(len) => {
                self.with_attempt(from, id, |attempt| attempt.on_consumed(len as usize));
            }
            EndpointMessage::Disconnected => {
                self.with_attempt(from, id, EndpointAttempt::on_disconnected)
            }
            EndpointMessage::Body => self.with_attempt(from, id, |attempt| attempt.on_body(body)),
        }
    }

    /// Sends the next piece of the request body. If the body breaks off, the call is cancelled, so
    /// that the function never mistakes a part for the whole.
    async fn forward_body(
        self: Arc<Self>,
        exchange: Arc<HttpExchange>,
        (host, id): (NodeId, AttemptId),
        max_len: usize,
    ) {
        match exchange.read_body(max_len).await {
            Some(bytes) => self.send_to_host((host, id), EndpointMessage::Body, bytes),
            None => self.cancel_tree(id.0),
        }
    }

    fn with_exchange(&self, host: NodeId, id: AttemptId, action: impl FnOnce(Arc<HttpExchange>)) {
        let exchange = self.read(|tree| {
            let (spec, attempt, node) = tree.originated(id.0)?;
            let CallRole::Endpoint(_, Some(exchange)) = &spec.role else { return None };
            // Bound under the tree's lock, so that the tree cannot decide on a retry meanwhile.
            let is_current = attempt == id.1 && node == Some(host);
            is_current.then(|| exchange.bind(host, id)).map(|()| exchange.clone())
        });
        if let Some(exchange) = exchange {
            action(exchange);
        }
    }

    fn with_attempt(&self, origin: NodeId, id: AttemptId, action: impl FnOnce(&EndpointAttempt)) {
        let Some(live) = self.live(id.0) else { return };
        let is_origin = live.caller.map_or(self.node.me, |peer| peer.node) == origin;
        if let Some(attempt) = live.endpoint.get().filter(|_| is_origin && live.id() == id) {
            action(attempt);
        }
    }
}
