//! The network services of the state: requests from peers, and replication messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::driver::{OwnedShards, ShardInput};
use super::local::LocalTier;
use super::outbound::cut;
use super::pending_ops::{AnswerTarget, OwnerOp};
use crate::net::{Inbound, Peer, Replier};
use crate::wire::replicas::ReplicaBatch;
use crate::wire::state::{MAX_PIECE, MAX_USERS, NodeAnswer, NodeQuestion};
use crate::wire::{MalformedMessage, decode};

/// Further requests from peers are rejected.
const ADMITTED: usize = 8_192;
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Serves other nodes' requests about this node's shards and cached values.
pub struct OwnerService {
    owners: OwnedShards,
    local: LocalTier,
    admitted: Arc<Semaphore>,
    runtime: Handle,
}

impl OwnerService {
    pub fn new(owners: OwnedShards, local: LocalTier, runtime: Handle) -> Self {
        Self { owners, local, admitted: Arc::new(Semaphore::new(ADMITTED)), runtime }
    }
}

impl Inbound for OwnerService {
    fn request(
        &self,
        from: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let request: NodeQuestion = decode("state request", head)?;
        if body.len() > MAX_PIECE {
            let why = format!("a body of {} bytes exceeds the limit of {MAX_PIECE}", body.len());
            return Err(MalformedMessage { what: "state request", why });
        }
        let Ok(admitted) = self.admitted.clone().try_acquire_owned() else {
            reply.fail("the primary is overloaded");
            return Ok(());
        };
        match request {
            NodeQuestion::Ask(ask) => {
                let asker = AnswerTarget::Peer { reply, _admitted: admitted };
                self.owners.put(OwnerOp::new(ask, body, Instant::now() + MAX_WAIT, asker));
            }
            NodeQuestion::List(list) => {
                let owners = self.owners.clone();
                self.runtime.spawn(async move {
                    let _admitted = admitted;
                    match owners.list(list).await {
                        Some((values, shards)) => {
                            reply.send(&NodeAnswer::Listed { values, shards }, Bytes::new());
                        }
                        None => reply.fail("the primary is overloaded"),
                    }
                });
            }
            NodeQuestion::Rows(list) => {
                let owners = self.owners.clone();
                self.runtime.spawn(async move {
                    let _admitted = admitted;
                    let (rows, shards) = owners.list_rows(list).await;
                    reply.send(&NodeAnswer::Rows(rows, shards), Bytes::new());
                });
            }
            NodeQuestion::Usage(mut used) => {
                let owners = self.owners.clone();
                used.truncate(MAX_USERS);
                let users = used.iter().map(|(user, _)| user.clone()).collect();
                owners.tell(ShardInput::Elsewhere(from.node, used));
                self.runtime.spawn(async move {
                    let _admitted = admitted;
                    match owners.used(users).await {
                        Some(used) => reply.send(&NodeAnswer::Usage(used), Bytes::new()),
                        None => reply.fail("the primary is overloaded"),
                    }
                });
            }
            NodeQuestion::Copy(key) => {
                reply.send(&NodeAnswer::Copy(self.local.copy(&key)), Bytes::new());
            }
        }
        Ok(())
    }
}

/// Receives messages from the replicas on other nodes.
pub struct ReplicaService(pub OwnedShards);

impl Inbound for ReplicaService {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        let batch: ReplicaBatch = decode("replication batch", head)?;
        self.0.messages(from.node, cut(batch, &body)?, body.len());
        Ok(())
    }
}
