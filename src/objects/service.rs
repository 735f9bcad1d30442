//! Requests between nodes. A node answers its own requests in the same way, without the network.
//!
//! The receiver of an object requests its chunks, so no more are in flight than it has space for,
//! and a transfer can continue from another holder. Only a small object is sent with its offer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_net::{Inbound, Peer, Replier, RequestError, ServiceId};
use faasm_types::id::NodeId;
use faasm_wire::objects::{ObjectKey, ObjectOwner, ObjectReply, ObjectRequest};
use faasm_wire::{MalformedMessage, decode};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::Semaphore;

use super::cache::LocalObject;
use super::error::ObjectError;
use super::storage::chunk_range;
use super::{Objects, placement};

/// The number of chunks that are requested ahead by one reader, and from one peer by all readers.
/// Other replies queue behind them, and they fit in the smallest sensible `net.queue_bytes`.
pub const READ_AHEAD_CHUNKS: usize = 4;
/// The pause before unreachable nodes are tried again.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Generous, because a request to a crashed node already fails with its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A replica may take this much longer for each MiB.
const REPLICATION_TIME_PER_MIB: Duration = Duration::from_secs(2);

type ReplyResult = Result<(ObjectReply, Bytes), ObjectError>;
type NodeReply = (NodeId, Result<ObjectReply, ObjectError>);

impl Inbound for Objects {
    fn request(
        &self,
        from: Peer,
        head: &[u8],
        body: Bytes,
        replier: Replier,
    ) -> Result<(), MalformedMessage> {
        let (objects, request) = (self.clone(), decode("object request", head)?);
        self.node.net.runtime().spawn(async move {
            match objects.answer(from.node, request, body).await {
                Ok((reply, body)) => replier.send(&reply, body),
                Err(error) => replier.send(&ObjectReply::Failed(error.into()), Bytes::new()),
            }
        });
        Ok(())
    }
}

impl Objects {
    /// Sends a request to any node, including this one.
    pub(super) fn ask(&self, node: NodeId, request: ObjectRequest) -> BoxFuture<'_, ReplyResult> {
        self.ask_with_body(node, request, Bytes::new())
    }

    pub(super) fn ask_with_body(
        &self,
        node: NodeId,
        request: ObjectRequest,
        body: Bytes,
    ) -> BoxFuture<'_, ReplyResult> {
        if node == self.node.me.node {
            return self.answer(node, request, body).boxed();
        }
        let mut deadline = Instant::now() + REQUEST_TIMEOUT;
        if let ObjectRequest::Replicate(order) = &request {
            deadline += REPLICATION_TIME_PER_MIB * (order.key.object.len >> 20) as u32;
        }
        Box::pin(async move {
            let net = &self.node.net;
            let reply = net.request(node, ServiceId::Objects, &request, body, deadline).await?;
            match decode("object reply", &reply.head) {
                Ok(ObjectReply::Failed(error)) => Err(ObjectError::Remote { node, error }),
                Ok(head) => Ok((head, reply.body)),
                Err(error) => Err(RequestError::Failed(node, error.to_string()).into()),
            }
        })
    }

    /// Sends a request to several nodes, and yields the replies as they arrive.
    pub(super) fn request_each(
        &self,
        nodes: Vec<NodeId>,
        request: &ObjectRequest,
    ) -> FuturesUnordered<BoxFuture<'_, NodeReply>> {
        let ask = |node| {
            let reply = self.ask(node, request.clone());
            reply.map(move |reply| (node, reply.map(|(head, _)| head))).boxed()
        };
        nodes.into_iter().map(ask).collect()
    }

    /// Applies a request here and on every node that can be reached.
    pub(super) async fn broadcast(&self, request: ObjectRequest) {
        let everyone = [self.peers(), vec![self.node.me.node]].concat();
        let mut replies = self.request_each(everyone, &request);
        while let Some((node, reply)) = replies.next().await {
            if let Err(error) = reply {
                tracing::debug!(%node, %error, "a node missed a release or renewal of objects");
            }
        }
    }

    /// Reads a chunk from a holder.
    pub(super) async fn read_chunk(
        &self,
        node: NodeId,
        key: &ObjectKey,
        index: u64,
    ) -> Result<Bytes, ObjectError> {
        let new_window = || Arc::new(Semaphore::new(READ_AHEAD_CHUNKS));
        let window =
            self.node.transfer_windows.lock().entry(node).or_insert_with(new_window).clone();
        let _permit = window.acquire().await.expect("a window is never closed");
        let range = chunk_range(key.object.len, index);
        match self.ask(node, ObjectRequest::Read(key.clone(), index)).await? {
            (ObjectReply::Done, chunk) if chunk.len() as u64 == range.end - range.start => {
                Ok(chunk)
            }
            (ObjectReply::Released, _) => Err(ObjectError::NotFound),
            _ => Err(ObjectError::unexpected_reply(node)),
        }
    }

    async fn answer(&self, from: NodeId, request: ObjectRequest, body: Bytes) -> ReplyResult {
        let table = &self.node.table;
        let reply = match request {
            ObjectRequest::Locate(key) => self.describe(&key),
            ObjectRequest::Read(key, index) => {
                let local = table.lock().touch(&key, Instant::now()).map(|it| it.data.clone());
                if let Some(LocalObject::Replica(replica)) = local {
                    let chunk = replica.read(chunk_range(key.object.len, index)).await?;
                    return Ok((ObjectReply::Done, chunk));
                }
                self.describe(&key)
            }
            ObjectRequest::Replicate(order) => self.receive_replica(from, *order, body).await?,
            ObjectRequest::Release(user, objects) => {
                for object in objects {
                    let _freed = table.lock().release(&ObjectKey { user: user.clone(), object });
                }
                ObjectReply::Done
            }
            ObjectRequest::RenewSession(user, session) => {
                self.node.disconnected.lock().on_renewed(&(user.clone(), session), Instant::now());
                table.lock().renew(user, ObjectOwner::Session(session), Instant::now());
                ObjectReply::Done
            }
            ObjectRequest::CloseSession(user, session) => {
                let node = self.node.clone();
                let close = move || {
                    let _freed = node.table.lock().end_owner(&user, ObjectOwner::Session(session));
                };
                self.node.net.runtime().spawn_blocking(close).await?;
                ObjectReply::Done
            }
            ObjectRequest::ActiveTrees(roots) => {
                let filter = self.node.active_trees.get().expect("calls are registered at startup");
                ObjectReply::ActiveTrees(filter(roots))
            }
            ObjectRequest::Census(eligible) => {
                let placement = self.placement_on(eligible);
                ObjectReply::Census(table.lock().census(&placement))
            }
        };
        Ok((reply, Bytes::new()))
    }

    /// The process that created an object keeps it for as long as it exists, and so needs no
    /// tombstone to know of its release.
    fn describe(&self, key: &ObjectKey) -> ObjectReply {
        let mut table = self.node.table.lock();
        if let Some(entry) = table.replica(key) {
            ObjectReply::Held(entry.owner)
        } else if table.was_released(key) || placement::origin(&key.object) == self.node.me {
            ObjectReply::Released
        } else {
            ObjectReply::Unknown
        }
    }
}
