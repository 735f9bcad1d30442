//! Gives every object its replicas: when it is put, and again when a holder is lost, drains or stops.
//! Each holder repairs its own objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::objects::{
    OBJECT_CHUNK_BYTES, ObjectKey, ObjectReply, ObjectRequest, ReplicateObject,
};
use faasm_wire::protocol::PROTOCOL_0_4;
use futures_util::{StreamExt, stream};

use super::cache::LocalObject;
use super::error::ObjectError;
use super::placement::ObjectPlacement;
use super::service::{READ_AHEAD_CHUNKS, RETRY_INTERVAL};
use super::storage::SMALL_OBJECT_BYTES;
use super::table::{ObjectEntry, ObjectRole};
use super::{Objects, metrics as names};

/// How long a put waits for unreachable nodes to return or to lose their sessions.
const PUT_RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the members are checked for changes.
const REPAIR_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a repair that left objects without their replicas.
const REPAIR_BACKOFF: Duration = Duration::from_secs(2);
/// Enough to keep the transfers to several nodes busy.
const MAX_CONCURRENT_REPAIRS: usize = 8;
/// Hides the round trips of small objects, of which at most 1 MiB is then in flight.
const MAX_CONCURRENT_SMALL_REPAIRS: usize = 64;
/// How long a node that stops may take to replace its replicas. The other holders do the rest.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The replicas that the cluster lacks.
#[derive(Debug, Default)]
pub struct ObjectCensus {
    /// The number that each node has yet to receive. Each holder of an object counts it.
    pub lacking: BTreeMap<NodeId, usize>,
    /// The number of objects for whose replica no node had capacity.
    pub rejected: usize,
    pub unanswered: Vec<NodeId>,
}

impl Objects {
    /// Asks `nodes` which of their objects lack replicas.
    pub async fn census(&self, nodes: Vec<NodeId>, deadline: Instant) -> ObjectCensus {
        if !self.node.consensus.cluster_version().allows(PROTOCOL_0_4) {
            return ObjectCensus::default();
        }
        let mut census = ObjectCensus { unanswered: nodes.clone(), ..ObjectCensus::default() };
        let mut replies = self.request_each(nodes, &ObjectRequest::Census(self.eligible_holders()));
        while let Ok(Some(reply)) = tokio::time::timeout_at(deadline.into(), replies.next()).await {
            let (node, Ok(ObjectReply::Census(missing))) = reply else { continue };
            census.unanswered.retain(|other| *other != node);
            census.rejected = census.rejected.saturating_add(missing.rejected as usize);
            for (target, count) in missing.pending {
                let total = census.lacking.entry(target).or_default();
                *total = total.saturating_add(count as usize);
            }
        }
        census
    }

    /// Stops accepting replicas, and replaces this node's by replicas on others.
    pub async fn hand_over(&self) {
        self.node.is_stopping.store(true, Ordering::Relaxed);
        if tokio::time::timeout(HANDOVER_TIMEOUT, self.repair()).await.is_err() {
            tracing::warn!("stopping before all replicas of objects were replaced");
        }
    }

    /// Completes a put, or releases its object.
    pub(super) async fn replicate_new(self, key: ObjectKey) -> Result<(), ObjectError> {
        let deadline = Instant::now() + PUT_RETRY_TIMEOUT;
        while let Err(error) = self.replicate(&key).await {
            if !error.is_retryable() || Instant::now() >= deadline {
                self.broadcast(ObjectRequest::Release(key.user, vec![key.object])).await;
                return Err(error);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.set_role(&key, ObjectRole::Replica);
        Ok(())
    }

    /// Changes the role of a replica, and schedules a repair if it needs one.
    pub(super) fn set_role(&self, key: &ObjectKey, role: ObjectRole) {
        if let Some(entry) = self.node.table.lock().replica(key) {
            entry.role = role;
            // The members are read under the lock, so the scan after a later change sees this role.
            let is_lacking = entry.missing(&self.placement()) > 0;
            self.node.needs_repair.fetch_or(is_lacking, Ordering::Relaxed);
        }
    }

    pub(super) async fn keep_replicated(&self) {
        let mut repaired_for = ObjectPlacement::default();
        loop {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            if !self.node.consensus.session_is_live() {
                continue;
            }
            let previous = std::mem::replace(&mut repaired_for, self.placement());
            let is_needed = self.node.needs_repair.swap(false, Ordering::Relaxed);
            if (is_needed || previous != repaired_for) && !self.repair().await {
                tokio::time::sleep(REPAIR_BACKOFF).await;
            }
        }
    }

    /// Tries once to create each missing replica. Returns whether there was no error.
    async fn repair(&self) -> bool {
        let placement = self.placement();
        let lacking = self.node.table.lock().under_replicated(&placement);
        let (small, large) =
            lacking.into_iter().partition(|key| key.object.len <= SMALL_OBJECT_BYTES);
        let repairs = |keys: Vec<ObjectKey>| stream::iter(keys).map(|key| self.repair_object(key));
        let mut results = stream::select(
            repairs(small).buffer_unordered(MAX_CONCURRENT_SMALL_REPAIRS),
            repairs(large).buffer_unordered(MAX_CONCURRENT_REPAIRS),
        );
        let mut last_error = None;
        while let Some(result) = results.next().await {
            last_error = result.err().or(last_error);
            // Requests to a node that is down fail without waiting.
            tokio::task::coop::consume_budget().await;
        }
        if let Some(error) = &last_error {
            tracing::warn!(%error, "failed to restore the replicas of some objects");
        }
        last_error.is_none()
    }

    async fn repair_object(&self, key: ObjectKey) -> Result<(), ObjectError> {
        let result = self.replicate(&key).await;
        match &result {
            // This node may have missed the release.
            Err(ObjectError::NotFound) => {
                let _freed = self.node.table.lock().release(&key);
                return Ok(());
            }
            Err(error) if !error.is_retryable() => self.set_role(&key, ObjectRole::Stranded),
            _ => self.set_role(&key, ObjectRole::Replica),
        }
        result
    }

    /// Offers an object to one node after another, until it has enough replicas. Nodes that are
    /// stopping do not cause an error.
    async fn replicate(&self, key: &ObjectKey) -> Result<(), ObjectError> {
        let placement = self.placement();
        let (mut order, body) = self.offer(key).await?;
        // A node that has just started may not know the other members yet.
        let has_session = self.node.consensus.session_is_live();
        let mut failure = (!has_session).then_some(ObjectError::NoSession);
        let is_complete = |order: &ReplicateObject| match order.is_repair {
            true => placement.missing(&order.holders) == 0,
            false => order.holders.len() >= placement.replicas(),
        };
        let mut candidates = placement.candidates(&key.object, &order.holders).into_iter();
        while !is_complete(&order) {
            let is_useful = |it: &_| !order.is_repair || placement.is_useful(&order.holders, it);
            let Some(target) = candidates.find(|it| it.node != self.node.me.node && is_useful(it))
            else {
                return failure.map_or(Ok(()), Err);
            };
            let request = ObjectRequest::Replicate(Box::new(order.clone()));
            match self.ask_with_body(target.node, request, body.clone()).await {
                Ok((ObjectReply::Done, _)) => {
                    let mut table = self.node.table.lock();
                    let entry = table.replica(key).ok_or(ObjectError::NotFound)?;
                    entry.add_holder(target);
                    order.holders.clone_from(&entry.holders);
                }
                Ok((ObjectReply::Released, _)) => return Err(ObjectError::NotFound),
                Ok((ObjectReply::Stopping, _)) => {}
                Ok(_) => failure = Some(ObjectError::unexpected_reply(target.node)),
                Err(error) => failure = failure.filter(ObjectError::is_retryable).or(Some(error)),
            }
        }
        Ok(())
    }

    /// The request for another replica, and its body: the object if it is small, or else nothing.
    async fn offer(&self, key: &ObjectKey) -> Result<(ReplicateObject, Bytes), ObjectError> {
        let (order, data) = {
            let mut table = self.node.table.lock();
            let entry = table.replica(key).ok_or(ObjectError::NotFound)?;
            let (owner, holders) = (entry.owner, entry.holders.clone());
            let is_repair = entry.role != ObjectRole::Creating;
            (ReplicateObject { key: key.clone(), owner, holders, is_repair }, entry.data.clone())
        };
        match data {
            LocalObject::Replica(replica) if key.object.len <= SMALL_OBJECT_BYTES => {
                Ok((order, replica.read(0..key.object.len).await?))
            }
            _ => Ok((order, Bytes::new())),
        }
    }

    pub(super) async fn receive_replica(
        &self,
        from: NodeId,
        order: ReplicateObject,
        body: Bytes,
    ) -> Result<ObjectReply, ObjectError> {
        let ReplicateObject { key, owner, holders, is_repair } = order;
        let is_stopping = || self.node.is_stopping.load(Ordering::Relaxed);
        if is_stopping() {
            return Ok(ObjectReply::Stopping);
        }
        let known = self.node.table.lock().replica(&key).map(|entry| entry.data.clone());
        let data = match known {
            Some(data) => data,
            None => match self.download(from, &key, is_repair, body).await {
                Err(ObjectError::NotFound) => return Ok(ObjectReply::Released),
                result => result?,
            },
        };
        let (role, last_used) = (ObjectRole::Replica, Instant::now());
        let mut entry = ObjectEntry { data, owner, role, holders, last_used };
        entry.add_holder(self.node.me);
        if self.node.table.lock().insert(&key, entry).is_none() {
            return Ok(ObjectReply::Released);
        }
        self.set_role(&key, role);
        // A handover that began meanwhile does not cover this replica.
        Ok(if is_stopping() { ObjectReply::Stopping } else { ObjectReply::Done })
    }

    async fn download(
        &self,
        from: NodeId,
        key: &ObjectKey,
        is_repair: bool,
        first_chunk: Bytes,
    ) -> Result<LocalObject, ObjectError> {
        let len = key.object.len;
        let mut replica = self.node.storage.allocate(&key.user, len, is_repair).await?;
        let received = u64::from(!first_chunk.is_empty());
        if received > 0 {
            replica.append(first_chunk).await?;
        }
        let indexes = stream::iter(received..len.div_ceil(OBJECT_CHUNK_BYTES));
        let mut chunks =
            indexes.map(|at| self.read_chunk(from, key, at)).buffered(READ_AHEAD_CHUNKS);
        while let Some(chunk) = chunks.next().await {
            replica.append(chunk?).await?;
        }
        metrics::counter!(names::REPLICATED_BYTES).increment(len);
        Ok(LocalObject::Replica(Arc::new(replica)))
    }
}
