//! The network service that receives consensus messages and requests from peers. A malformed
//! message closes the connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier};
use faasm_types::id::NodeId;
use faasm_wire::consensus::{ConsensusMessage, ConsensusRequest, ConsensusResponse, MAX_PROPOSALS};
use faasm_wire::{MalformedMessage, decode};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::inbox::{RaftDriverInbox, RaftDriverInput};
use super::raft::frames::MessageAssembler;
use super::raft::message_checks;
use super::shared::LocalReplica;

/// The limit on concurrent `WaitApplied` requests. Further requests get no response.
const MAX_PENDING_REQUESTS: usize = 4096;
/// The limit on the wait time that a peer may request.
const MAX_REQUEST_WAIT: Duration = Duration::from_secs(60);

pub struct ConsensusService {
    me: NodeId,
    inbox: RaftDriverInbox,
    shared: Arc<LocalReplica>,
    assemblers: Mutex<HashMap<NodeId, MessageAssembler>>,
    pending_requests: Arc<AtomicUsize>,
    runtime: Handle,
}

impl ConsensusService {
    pub fn new(
        me: NodeId,
        inbox: RaftDriverInbox,
        shared: Arc<LocalReplica>,
        runtime: Handle,
    ) -> Self {
        let (assemblers, pending_requests) = (Mutex::default(), Arc::default());
        Self { me, inbox, shared, assemblers, pending_requests, runtime }
    }

    /// Handles a message that arrived on connection `link`.
    pub fn receive(
        &self,
        from: NodeId,
        link: u64,
        message: ConsensusMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        match message {
            ConsensusMessage::Raft(part) => {
                let assembled =
                    self.assemblers.lock().entry(from).or_default().push(link, part, body)?;
                if let Some(bytes) = assembled {
                    let message = message_checks::parse(from, self.me, &bytes)?;
                    self.inbox.push_or_drop(RaftDriverInput::Raft(message, bytes.len()));
                }
            }
            ConsensusMessage::Propose(proposals) if proposals.len() > MAX_PROPOSALS => {
                let len = proposals.len();
                let reason =
                    format!("batch of {len} proposals exceeds the limit of {MAX_PROPOSALS}");
                return Err(MalformedMessage { what: "consensus message", reason });
            }
            other => self.inbox.push_or_drop(RaftDriverInput::Peer(from, other)),
        }
        Ok(())
    }

    /// Returns a future for the response, or `None` if too many requests are pending.
    pub fn respond(
        &self,
        request: ConsensusRequest,
    ) -> Option<impl Future<Output = ConsensusResponse> + Send + use<>> {
        let permit = RequestPermit::try_acquire(&self.pending_requests)?;
        let (shared, runtime) = (self.shared.clone(), self.runtime.clone());
        Some(async move {
            let _permit = permit;
            match request {
                ConsensusRequest::WaitApplied { index, wait_ms } => {
                    let mut applied = shared.applied();
                    let wait = Duration::from_millis(wait_ms).min(MAX_REQUEST_WAIT);
                    // After a timeout, the response still reports the applied index.
                    let _ = tokio::time::timeout(wait, applied.wait_for(|now| *now >= index)).await;
                    ConsensusResponse::Applied(*applied.borrow())
                }
                ConsensusRequest::FetchKey(id) => {
                    ConsensusResponse::Key(shared.secrets.keyring.get(id))
                }
                ConsensusRequest::StoreKey(key) => {
                    let stored = runtime.spawn_blocking(move || shared.secrets.keyring.store(key));
                    let stored = stored.await;
                    if let Ok(Err(error)) = &stored {
                        tracing::warn!(%error, "failed to store the key that encrypts secrets");
                    }
                    ConsensusResponse::KeyStored(matches!(stored, Ok(Ok(()))))
                }
            }
        })
    }
}

/// Counts one request towards [`MAX_PENDING_REQUESTS`].
struct RequestPermit(Arc<AtomicUsize>);

impl RequestPermit {
    fn try_acquire(pending: &Arc<AtomicUsize>) -> Option<Self> {
        let permit = Self(pending.clone());
        (pending.fetch_add(1, Ordering::Relaxed) < MAX_PENDING_REQUESTS).then_some(permit)
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Inbound for ConsensusService {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        self.receive(from.node, from.link, decode("consensus message", head)?, body)
    }

    fn request(
        &self,
        _from: Peer,
        head: &[u8],
        _body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let request = decode("consensus request", head)?;
        if let Some(response) = self.respond(request) {
            self.runtime.spawn(async move { reply.send(&response.await, Bytes::new()) });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Incarnation;
    use faasm_wire::consensus::{RaftFragmentHeader, RenewalRequest, SessionId};

    use super::*;

    fn service() -> (ConsensusService, RaftDriverInbox) {
        let inbox = RaftDriverInbox::new();
        (
            ConsensusService::new(
                NodeId(1),
                inbox.clone(),
                Arc::new(LocalReplica::new()),
                Handle::current(),
            ),
            inbox,
        )
    }

    #[tokio::test]
    async fn malformed_messages_do_not_reach_the_driver() {
        let (service, inbox) = service();
        let part = ConsensusMessage::Raft(RaftFragmentHeader { message: 1, index: 0, count: 1 });
        assert!(service.receive(NodeId(2), 1, part, Bytes::from_static(b"\xff\xff")).is_err());
        assert!(decode::<ConsensusMessage>("consensus message", &[7; 40]).is_err());
        assert!(inbox.recv_batch(Duration::ZERO, 1).is_empty());
    }

    #[tokio::test]
    async fn a_renewal_reaches_the_driver() {
        let (service, inbox) = service();
        let session = SessionId { node: NodeId(2), incarnation: Incarnation(1), opened: 3 };
        let renew = ConsensusMessage::Renew(RenewalRequest { session, number: 1, applied: 3 });
        service.receive(NodeId(2), 1, renew.clone(), Bytes::new()).unwrap();
        let inputs = inbox.recv_batch(Duration::ZERO, 2);
        assert!(
            matches!(&inputs[..], [RaftDriverInput::Peer(NodeId(2), message)] if *message == renew)
        );
    }

    #[tokio::test]
    async fn a_wait_ends_when_the_index_is_applied_and_there_are_not_too_many() {
        let (service, _inbox) = service();
        let request = ConsensusRequest::WaitApplied { index: 5, wait_ms: 60_000 };
        let waits: Vec<_> =
            (0..MAX_PENDING_REQUESTS).map(|_| service.respond(request).unwrap()).collect();
        assert!(service.respond(request).is_none());
        let status = super::super::RaftStatus { applied: 5, ..Default::default() };
        service.shared.set_status(status);
        for wait in waits {
            assert_eq!(wait.await, ConsensusResponse::Applied(5));
        }
        assert!(service.respond(request).is_some());
    }
}
