//! Verifies a slice of one of this node's replicas, and restores what is damaged from the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::state::repair::{
    PartCopy, RepairRequest, RepairResponse, StoredItem, StoredParts, VerifyPosition,
};
use faasm_wire::state::shards::ShardId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::metrics::{REPAIRED_PARTS, VERIFIED_BYTES};
use crate::peer_query::request_repair;
use crate::ports::NodePorts;
use crate::store::{DamagedParts, ShardStore, StoreError, VerifyScope};
use crate::values::{DamageState, Restoration};

const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// A copy from a replica that is ahead is tried this often, while this replica catches up.
const CATCH_UP_ATTEMPTS: usize = 4;
const CATCH_UP_DELAY: Duration = Duration::from_millis(100);

/// The result of verifying and repairing a slice.
#[derive(Debug, Default)]
pub struct RepairedSlice {
    /// `None` at the end of the scope.
    pub next: Option<VerifyPosition>,
    pub bytes: u64,
    pub repaired: u64,
    /// The pages that remain damaged.
    pub damaged: BTreeMap<(StoredItem, u64), DamageState>,
    /// Whether a node was not asked for a copy, because it is down.
    pub has_skipped_nodes: bool,
}

impl RepairedSlice {
    /// Whether no node has a copy of any page that remains damaged.
    pub fn is_final(&self) -> bool {
        self.damaged.values().all(|state| *state == DamageState::Lost && !self.has_skipped_nodes)
    }

    /// An item is lost if any of its pages is.
    pub fn damaged_items(&self) -> BTreeMap<StoredItem, DamageState> {
        let mut items = BTreeMap::new();
        for ((item, _), state) in &self.damaged {
            if *state == DamageState::Lost || !items.contains_key(item) {
                items.insert(item.clone(), *state);
            }
        }
        items
    }
}

/// One of this node's replicas, for the duration of a repair.
#[derive(Clone)]
pub struct ReplicaRepair {
    pub ports: NodePorts,
    pub store: Arc<ShardStore>,
    pub shard: ShardId,
}

/// The other members of the cluster.
pub(super) struct RepairPeers {
    /// The running nodes that should have a replica.
    pub replicas: BTreeSet<NodeId>,
    /// The other running nodes, which may still have a replica that was moved.
    pub others: BTreeSet<NodeId>,
    pub is_any_down: bool,
}

/// The pages that are still damaged, by their position in [`DamagedParts`].
type OpenPages = BTreeMap<usize, DamageState>;

/// A peer's answer for each part, with the bytes of those that it has found.
type FetchedParts = Vec<(PartCopy, Bytes)>;

impl ReplicaRepair {
    /// Runs a method of the store on a blocking thread.
    pub async fn with_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&ShardStore, ShardId) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (store, shard) = (self.store.clone(), self.shard);
        let result = self.ports.run_blocking(move || job(&store, shard)).await;
        result.unwrap_or_else(|| Err(StoreError::Io(format!("the repair of {shard} has panicked"))))
    }

    pub async fn repair_slice(
        &self,
        from: VerifyPosition,
        scope: VerifyScope,
    ) -> Result<RepairedSlice, StoreError> {
        let found = self.with_store(move |store, shard| store.verify(shard, &from, scope)).await?;
        let mut slice = RepairedSlice {
            next: found.next,
            bytes: found.bytes,
            repaired: found.repaired,
            ..RepairedSlice::default()
        };
        for damaged in found.damaged {
            self.restore(Arc::new(damaged), &mut slice).await?;
        }
        metrics::counter!(VERIFIED_BYTES).increment(slice.bytes);
        metrics::counter!(REPAIRED_PARTS).increment(slice.repaired);
        let items = slice.damaged_items();
        if !items.is_empty() {
            self.with_store(move |store, shard| {
                for (item, state) in &items {
                    store.record_failed_repair(shard, item, *state, clock::now());
                }
                Ok(())
            })
            .await?;
        }
        Ok(slice)
    }

    pub(super) fn peers(&self) -> RepairPeers {
        let NodePorts { me, consensus, .. } = &self.ports;
        let entry = consensus.shard(self.shard);
        let is_assigned = |node: &NodeId| {
            entry.as_ref().is_some_and(|it| it.in_sync.contains(node) || it.targets.contains(node))
        };
        let members = consensus.member_ids().into_iter().filter(|node| node != me);
        let (running, down): (Vec<_>, Vec<_>) =
            members.partition(|node| consensus.session_of(*node).is_some());
        let (replicas, others) = running.into_iter().partition(is_assigned);
        RepairPeers { replicas, others, is_any_down: !down.is_empty() }
    }

    /// Asks the `peers` at once, and yields their answers as they arrive.
    pub(super) fn fetch(
        &self,
        peers: BTreeSet<NodeId>,
        parts: &StoredParts,
        written: u64,
    ) -> FuturesUnordered<impl Future<Output = Option<FetchedParts>>> {
        let ask = |node| {
            let request = RepairRequest::Fetch { shard: self.shard, parts: parts.clone(), written };
            async move {
                let deadline = clock::now() + FETCH_TIMEOUT;
                let response =
                    request_repair(&*self.ports.network, node, request, deadline).await?;
                let (RepairResponse::Copies(copies), mut body) = response else { return None };
                let with_bytes = |copy| match copy {
                    PartCopy::Found { len, .. } => {
                        (len as usize <= body.len()).then(|| (copy, body.split_to(len as usize)))
                    }
                    PartCopy::Lacking | PartCopy::Unknown => Some((copy, Bytes::new())),
                };
                copies.into_iter().map(with_bytes).collect()
            }
        };
        peers.into_iter().map(ask).collect()
    }

    async fn restore(
        &self,
        damaged: Arc<DamagedParts>,
        slice: &mut RepairedSlice,
    ) -> Result<(), StoreError> {
        // A page is lost unless some peer may yet have it.
        let mut open: OpenPages =
            (0..damaged.pages.len()).map(|position| (position, DamageState::Lost)).collect();
        let peers = self.peers();
        slice.has_skipped_nodes |= peers.is_any_down;
        slice.repaired += self.restore_from(peers.replicas, true, &damaged, &mut open).await?;
        slice.repaired += self.restore_from(peers.others, false, &damaged, &mut open).await?;
        let (shard, item) = (self.shard, &damaged.item);
        if open.is_empty() {
            tracing::warn!(%shard, %item, "repaired damaged data from another replica");
        } else if open.values().any(|state| *state == DamageState::Lost) {
            tracing::error!(%shard, %item, "no running node has an intact copy of damaged data");
        }
        let pages = open.into_iter().map(|(at, state)| ((item.clone(), damaged.pages[at]), state));
        slice.damaged.extend(pages);
        Ok(())
    }

    /// Asks `peers` for the open pages, and returns how many they have supplied. Only nodes that
    /// `are_assigned` to the shard will get newer copies.
    async fn restore_from(
        &self,
        peers: BTreeSet<NodeId>,
        are_assigned: bool,
        damaged: &Arc<DamagedParts>,
        open: &mut OpenPages,
    ) -> Result<u64, StoreError> {
        let mut restored = 0;
        let mut answers = self.fetch(peers, &damaged.parts, damaged.written);
        while !open.is_empty()
            && let Some(answer) = answers.next().await
        {
            let answer = answer.unwrap_or_default();
            let mut copies = Vec::new();
            for (position, state) in &mut *open {
                match answer.get(*position) {
                    Some((PartCopy::Found { seq, .. }, bytes)) => {
                        copies.push((*position, *seq, bytes.clone()));
                    }
                    Some((PartCopy::Lacking, _)) => {}
                    Some((PartCopy::Unknown, _)) | None => *state = DamageState::Unrepaired,
                }
            }
            restored += self.store_copies(damaged, copies, are_assigned, open).await?;
        }
        Ok(restored)
    }

    /// Stores one peer's copies, and removes their pages from `open`. Returns how many it has used.
    async fn store_copies(
        &self,
        damaged: &Arc<DamagedParts>,
        mut copies: Vec<(usize, u64, Bytes)>,
        is_assigned: bool,
        open: &mut OpenPages,
    ) -> Result<u64, StoreError> {
        let mut restored = 0;
        for attempt in 0..CATCH_UP_ATTEMPTS {
            if copies.is_empty() {
                break;
            }
            if attempt > 0 {
                tokio::time::sleep(CATCH_UP_DELAY).await;
            }
            let (parts, offered) = (damaged.clone(), copies.clone());
            let results =
                self.with_store(move |store, shard| store.restore(shard, &parts, &offered));
            for (copy, result) in std::mem::take(&mut copies).into_iter().zip(results.await?) {
                restored += u64::from(result == Restoration::Restored);
                match result {
                    Restoration::Restored | Restoration::Unneeded => drop(open.remove(&copy.0)),
                    Restoration::TooOld if is_assigned => {
                        open.insert(copy.0, DamageState::Unrepaired);
                    }
                    Restoration::TooNew => {
                        open.insert(copy.0, DamageState::Unrepaired);
                        copies.push(copy);
                    }
                    Restoration::TooOld | Restoration::Unusable => {}
                }
            }
        }
        Ok(restored)
    }
}
