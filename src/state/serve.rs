//! The network services of the state: requests from peers, and replication messages.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier};
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::state::replicas::ReplicaBatch;
use faasm_wire::state::{MAX_FRAGMENT, MAX_USERS, StateNodeRequest, StateNodeResponse};
use faasm_wire::{MalformedMessage, decode};
use tokio::sync::Semaphore;

use super::driver::outbound::split_batch;
use super::driver::pending_ops::{OpReplyTarget, PendingOp};
use super::driver::{ShardDriverHandle, ShardInput};
use super::local::LocalTier;
use super::ports::{NodePorts, PeerReply};
use super::repair::service::RepairService;

/// Further requests from peers are rejected.
const MAX_CONCURRENT_REQUESTS: usize = 8_192;
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Decodes other nodes' requests, and answers those about cached values.
pub struct StateService {
    pub shards: ShardService,
    pub local: LocalTier,
}

impl Inbound for StateService {
    fn request(
        &self,
        from: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let request: StateNodeRequest = decode("state request", head)?;
        if body.len() > MAX_FRAGMENT {
            let reason =
                format!("a body of {} bytes exceeds the limit of {MAX_FRAGMENT}", body.len());
            return Err(MalformedMessage { what: "state request", reason });
        }
        match request {
            StateNodeRequest::Cached(key) => {
                reply.send(&StateNodeResponse::Cached(self.local.residency(&key)), Bytes::new());
            }
            request => self.shards.serve(from.node, request, body, Box::new(reply)),
        }
        Ok(())
    }
}

/// Serves other nodes' requests about this node's shards.
pub struct ShardService {
    driver: ShardDriverHandle,
    ports: NodePorts,
    permits: Arc<Semaphore>,
}

impl ShardService {
    pub fn new(driver: ShardDriverHandle, ports: NodePorts) -> Self {
        Self { driver, ports, permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)) }
    }

    pub fn serve(
        &self,
        from: NodeId,
        request: StateNodeRequest,
        body: Bytes,
        reply: Box<dyn PeerReply>,
    ) {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return reply.fail("the primary is overloaded");
        };
        match request {
            StateNodeRequest::Owner(op_request) => {
                let reply_to = OpReplyTarget::Peer { reply, _permit: permit };
                let deadline = clock::now() + MAX_REQUEST_TIMEOUT;
                self.driver.submit(PendingOp::new(op_request, body, deadline, reply_to));
            }
            StateNodeRequest::List(list) => {
                let driver = self.driver.clone();
                self.ports.spawn(async move {
                    let _permit = permit;
                    match driver.list(list).await {
                        Some((values, shards)) => {
                            reply.send(&StateNodeResponse::Listed { values, shards }, Bytes::new());
                        }
                        None => reply.fail("the primary is overloaded"),
                    }
                });
            }
            StateNodeRequest::Rows(list) => {
                let driver = self.driver.clone();
                self.ports.spawn(async move {
                    let _permit = permit;
                    let (rows, shards) = driver.list_rows(list).await;
                    reply.send(&StateNodeResponse::Rows(rows, shards), Bytes::new());
                });
            }
            StateNodeRequest::Usage(mut used) => {
                let driver = self.driver.clone();
                used.truncate(MAX_USERS);
                let users = used.iter().map(|(user, _)| user.clone()).collect();
                driver.send(ShardInput::RemoteUsage(from, used));
                self.ports.spawn(async move {
                    let _permit = permit;
                    match driver.usage(users).await {
                        Some(used) => reply.send(&StateNodeResponse::Usage(used), Bytes::new()),
                        None => reply.fail("the primary is overloaded"),
                    }
                });
            }
            StateNodeRequest::Repair(request) => {
                let service =
                    RepairService { ports: self.ports.clone(), driver: self.driver.clone() };
                self.ports.spawn(async move {
                    let _permit = permit;
                    let (response, body) = service.serve(*request).await;
                    reply.send(&StateNodeResponse::Repair(Box::new(response)), body);
                });
            }
            StateNodeRequest::SpareMetadata => {
                let spare = self.driver.spare_metadata();
                reply.send(&StateNodeResponse::SpareMetadata(spare), Bytes::new());
            }
            StateNodeRequest::Cached(_) => reply.fail("the shards do not know about cached values"),
        }
    }
}

/// Receives messages from the replicas on other nodes.
pub struct ReplicaService(pub ShardDriverHandle);

impl ReplicaService {
    pub fn deliver(
        &self,
        from: NodeId,
        batch: ReplicaBatch,
        body: &Bytes,
    ) -> Result<(), MalformedMessage> {
        // The replicas retransmit messages that a full inbox drops.
        self.0.send(ShardInput::Messages(from, split_batch(batch, body)?, body.len()));
        Ok(())
    }
}

impl Inbound for ReplicaService {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        self.deliver(from.node, decode("replication batch", head)?, &body)
    }
}
