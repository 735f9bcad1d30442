//! The network services of the state: requests from peers, and replication messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier};
use faasm_wire::state::replicas::ReplicaBatch;
use faasm_wire::state::{MAX_FRAGMENT, MAX_USERS, StateNodeRequest, StateNodeResponse};
use faasm_wire::{MalformedMessage, decode};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::driver::outbound::split_batch;
use super::driver::pending_ops::{OpReplyTarget, PendingOp};
use super::driver::{ShardDriverHandle, ShardInput};
use super::local::LocalTier;

/// Further requests from peers are rejected.
const MAX_CONCURRENT_REQUESTS: usize = 8_192;
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves other nodes' requests about this node's shards and cached values.
pub struct PrimaryService {
    driver: ShardDriverHandle,
    local: LocalTier,
    permits: Arc<Semaphore>,
    runtime: Handle,
}

impl PrimaryService {
    pub fn new(driver: ShardDriverHandle, local: LocalTier, runtime: Handle) -> Self {
        Self { driver, local, permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)), runtime }
    }
}

impl Inbound for PrimaryService {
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
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            reply.fail("the primary is overloaded");
            return Ok(());
        };
        match request {
            StateNodeRequest::Owner(op_request) => {
                let reply_to = OpReplyTarget::Peer { reply, _permit: permit };
                let deadline = Instant::now() + MAX_REQUEST_TIMEOUT;
                self.driver.submit(PendingOp::new(op_request, body, deadline, reply_to));
            }
            StateNodeRequest::List(list) => {
                let driver = self.driver.clone();
                self.runtime.spawn(async move {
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
                self.runtime.spawn(async move {
                    let _permit = permit;
                    let (rows, shards) = driver.list_rows(list).await;
                    reply.send(&StateNodeResponse::Rows(rows, shards), Bytes::new());
                });
            }
            StateNodeRequest::Usage(mut used) => {
                let driver = self.driver.clone();
                used.truncate(MAX_USERS);
                let users = used.iter().map(|(user, _)| user.clone()).collect();
                driver.send(ShardInput::RemoteUsage(from.node, used));
                self.runtime.spawn(async move {
                    let _permit = permit;
                    match driver.usage(users).await {
                        Some(used) => reply.send(&StateNodeResponse::Usage(used), Bytes::new()),
                        None => reply.fail("the primary is overloaded"),
                    }
                });
            }
            StateNodeRequest::Repair(_) => reply.fail("this node does not repair replicas"),
            StateNodeRequest::Cached(key) => {
                reply.send(&StateNodeResponse::Cached(self.local.residency(&key)), Bytes::new());
            }
        }
        Ok(())
    }
}

/// Receives messages from the replicas on other nodes.
pub struct ReplicaService(pub ShardDriverHandle);

impl Inbound for ReplicaService {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        let batch: ReplicaBatch = decode("replication batch", head)?;
        // The replicas retransmit messages that a full inbox drops.
        self.0.send(ShardInput::Messages(from.node, split_batch(batch, &body)?, body.len()));
        Ok(())
    }
}
