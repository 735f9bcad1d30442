//! The transport to other nodes: [`Net`] in production, or an in-memory one in tests.

use std::time::Instant;

use bytes::Bytes;
use faasm_net::{Net, RequestError, SendError, ServiceId};
use faasm_types::id::NodeId;
use faasm_wire::consensus::{ConsensusMessage, ConsensusRequest, ConsensusResponse};
use futures_util::future::BoxFuture;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftRequestError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Malformed(#[from] faasm_wire::MalformedMessage),
}

/// An unreliable transport: messages may be lost.
pub trait RaftTransport: Send + Sync + 'static {
    /// Queues a message without blocking.
    fn send(&self, to: NodeId, message: &ConsensusMessage, body: Bytes) -> Result<(), SendError>;
    /// Sends a request and waits for the response.
    fn request(
        &self,
        to: NodeId,
        request: ConsensusRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<ConsensusResponse, RaftRequestError>>;
    /// The reason why `node` is unreachable, or `None` if it is reachable.
    fn unreachable_reason(&self, node: NodeId) -> Option<String>;
}

pub struct NetTransport(pub Net);

impl RaftTransport for NetTransport {
    fn send(&self, to: NodeId, message: &ConsensusMessage, body: Bytes) -> Result<(), SendError> {
        self.0.send(to, ServiceId::Consensus, message, body)
    }

    fn request(
        &self,
        to: NodeId,
        request: ConsensusRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<ConsensusResponse, RaftRequestError>> {
        let net = self.0.clone();
        Box::pin(async move {
            let reply = net.request(to, ServiceId::Consensus, &request, Bytes::new(), deadline);
            Ok(faasm_wire::decode("consensus response", &reply.await?.head)?)
        })
    }

    fn unreachable_reason(&self, node: NodeId) -> Option<String> {
        let peers = self.0.peers().borrow().clone();
        match peers.get(&node) {
            None => Some("not a known peer".into()),
            Some(peer) if peer.up.is_some() => None,
            Some(peer) => Some(peer.last_error.clone().unwrap_or_else(|| "not connected".into())),
        }
    }
}
