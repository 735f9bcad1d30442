//! Locates an object and reads it, from this node or chunk by chunk from a holder.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::objects::{OBJECT_CHUNK_BYTES, ObjectKey, ObjectOwner, ObjectReply, ObjectRequest};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;

use super::cache::{CachedObject, LocalObject};
use super::error::ObjectError;
use super::service::{READ_AHEAD_CHUNKS, RETRY_INTERVAL};
use super::storage::{chunk_range, slice_chunk};
use super::table::{ObjectEntry, ObjectRole};
use super::{MAX_OBJECT_BYTES, Objects, metrics as names};

/// The most that one reader buffers.
pub const READ_AHEAD_BYTES: u64 = READ_AHEAD_CHUNKS as u64 * OBJECT_CHUNK_BYTES;
/// How long a reader waits for unreachable nodes to return or to lose their sessions.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// An object that existed when it was opened.
#[derive(Clone)]
pub struct ObjectReader {
    objects: Objects,
    key: Arc<ObjectKey>,
    local: LocalObject,
}

impl ObjectReader {
    /// Limits a range to the object. Fails if it starts beyond the end.
    pub fn clamp(&self, offset: u64, max_len: u64) -> Result<Range<u64>, ObjectError> {
        let len = self.key.object.len;
        let rest = len.checked_sub(offset).ok_or(ObjectError::Offset { offset, len })?;
        Ok(offset..offset + rest.min(max_len))
    }

    /// Reads a range from [`Self::clamp`], in pieces of at most one chunk.
    pub fn read(self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, ObjectError>> {
        let Range { start, end } = range;
        let count = if start < end { end.div_ceil(OBJECT_CHUNK_BYTES) } else { 0 };
        let pieces = (start / OBJECT_CHUNK_BYTES..count).map(move |index| {
            let chunk = chunk_range(end, index);
            self.clone().read_piece(index, chunk.start.max(start)..chunk.end)
        });
        stream::iter(pieces).buffered(READ_AHEAD_CHUNKS).boxed()
    }

    async fn read_piece(self, index: u64, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let disk_error = match &self.local {
            LocalObject::Replica(replica) => match replica.read(range.clone()).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => {
                    tracing::warn!(%error, "failed to read a spilled object; trying other nodes");
                    Some(error)
                }
            },
            LocalObject::Cached(cached) => match cached.get(index) {
                Some(chunk) => return Ok(slice_chunk(chunk, &range)),
                None => None,
            },
        };
        // Other readers may wait for this fetch, so it must not stall when its own reader does.
        let runtime = self.objects.node.net.runtime().clone();
        match runtime.spawn(self.fetch(index)).await? {
            Ok(chunk) => Ok(slice_chunk(&chunk, &range)),
            Err(error) => Err(disk_error.map_or(error, ObjectError::Disk)),
        }
    }

    async fn fetch(self, index: u64) -> Result<Bytes, ObjectError> {
        match &self.local {
            LocalObject::Cached(cached) => {
                let fetch = self.fetch_with_failover(index, &cached.holder);
                cached.get_or_fetch(index, &self.objects.node.storage.memory, fetch).await
            }
            LocalObject::Replica(_) => {
                let (holder, _) =
                    self.objects.locate(&self.key, &[self.objects.node.me.node]).await?;
                self.fetch_with_failover(index, &Mutex::new(holder)).await
            }
        }
    }

    async fn fetch_with_failover(
        &self,
        index: u64,
        holder: &Mutex<NodeId>,
    ) -> Result<Bytes, ObjectError> {
        let (mut deadline, mut failed) = (None, Vec::new());
        loop {
            let node = *holder.lock();
            let error = match self.objects.read_chunk(node, &self.key, index).await {
                Ok(chunk) => {
                    metrics::counter!(names::FETCHED_BYTES).increment(chunk.len() as u64);
                    return Ok(chunk);
                }
                Err(error) => error,
            };
            if Instant::now() >= *deadline.get_or_insert(Instant::now() + FAILOVER_TIMEOUT) {
                return Err(error);
            }
            match error {
                ObjectError::Remote { .. } | ObjectError::Disk(_) => failed.push(node),
                _ => tokio::time::sleep(RETRY_INTERVAL).await,
            }
            let (next, _) = self.objects.locate(&self.key, &failed).await?;
            *holder.lock() = next;
        }
    }
}

impl Objects {
    pub(super) async fn open(&self, key: ObjectKey) -> Result<ObjectReader, ObjectError> {
        let known = self.node.table.lock().touch(&key, Instant::now()).map(|it| it.data.clone());
        let local = match known {
            Some(local) => local,
            None => Box::pin(self.open_remote(&key)).await?,
        };
        Ok(ObjectReader { objects: self.clone(), key: Arc::new(key), local })
    }

    async fn open_remote(&self, key: &ObjectKey) -> Result<LocalObject, ObjectError> {
        if key.object.len > MAX_OBJECT_BYTES || key.object.origin == NodeId(0) {
            return Err(ObjectError::NotFound);
        }
        let (holder, owner) = self.locate(key, &[]).await?;
        let cached = CachedObject::new(key.object.len, holder, &self.node.storage.memory);
        let is_accounted = cached.share.is_some();
        let data = LocalObject::Cached(Arc::new(cached));
        if !is_accounted {
            return Ok(data);
        }
        let (role, last_used) = (ObjectRole::Cached, Instant::now());
        let entry = ObjectEntry { data, owner, role, holders: Vec::new(), last_used };
        let mut table = self.node.table.lock();
        table.insert(key, entry).map(|entry| entry.data.clone()).ok_or(ObjectError::NotFound)
    }

    /// Finds a holder other than the `failed` ones. A repair may have made this node one.
    async fn locate(
        &self,
        key: &ObjectKey,
        failed: &[NodeId],
    ) -> Result<(NodeId, ObjectOwner), ObjectError> {
        if self.node.table.lock().was_released(key) {
            return Err(ObjectError::NotFound);
        }
        let deadline = Instant::now() + FAILOVER_TIMEOUT;
        let guessed = self.locate_among(key, self.likely_holders(&key.object), failed).await;
        if matches!(guessed, Ok(_) | Err(ObjectError::NotFound)) {
            return guessed;
        }
        loop {
            let everyone = [self.peers(), vec![self.node.me.node]].concat();
            match self.locate_among(key, everyone, failed).await {
                Err(error) if error.is_retryable() && Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Returns with the first conclusive reply, so that a node that has just crashed delays nobody.
    async fn locate_among(
        &self,
        key: &ObjectKey,
        mut nodes: Vec<NodeId>,
        failed: &[NodeId],
    ) -> Result<(NodeId, ObjectOwner), ObjectError> {
        nodes.retain(|node| !failed.contains(node));
        let mut replies = self.request_each(nodes, &ObjectRequest::Locate(key.clone()));
        let mut doubt = (!self.node.consensus.session_is_live()).then_some(ObjectError::NoSession);
        while let Some((node, reply)) = replies.next().await {
            match reply {
                Ok(ObjectReply::Held(owner)) => return Ok((node, owner)),
                Ok(ObjectReply::Released) => return Err(ObjectError::NotFound),
                Ok(ObjectReply::Unknown) => {}
                Ok(_) => doubt = Some(ObjectError::unexpected_reply(node)),
                Err(error) => doubt = Some(error),
            }
        }
        Err(doubt.unwrap_or(ObjectError::Lost))
    }
}
