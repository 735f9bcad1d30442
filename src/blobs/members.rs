//! Replica placement under this node's current view of the membership.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm_types::id::{BlobHash, NodeId};

use super::index::BlobRole;
use super::rendezvous;

/// Returns the current members that should store blobs, excluding those that are leaving.
pub type BlobNodes = Arc<dyn Fn() -> Vec<NodeId> + Send + Sync>;

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobMembers {
    pub me: NodeId,
    pub replication_factor: usize,
    nodes: BlobNodes,
    leaving: Arc<AtomicBool>,
}

impl BlobMembers {
    pub fn new(me: NodeId, replication_factor: usize, nodes: BlobNodes) -> Self {
        Self { me, replication_factor, nodes, leaving: Arc::default() }
    }

    /// The sorted members. This node is always included unless it is leaving, so that an incomplete
    /// list can only make it retain more blobs than necessary, never fewer.
    pub fn all(&self) -> Vec<NodeId> {
        let mut nodes = (self.nodes)();
        nodes.retain(|node| *node != self.me);
        if !self.leaving.load(Ordering::SeqCst) || nodes.is_empty() {
            nodes.push(self.me);
        }
        nodes.sort_unstable();
        nodes
    }

    /// A leaving node is not a target of any blob.
    pub fn set_leaving(&self, leaving: bool) {
        self.leaving.store(leaving, Ordering::SeqCst);
    }

    /// The nodes that should store a blob, in rendezvous order.
    pub fn targets(&self, hash: &BlobHash) -> Vec<NodeId> {
        rendezvous::targets(hash, &self.all(), self.replication_factor)
    }

    /// The role of a blob on this node, unless it was stored as a cache entry.
    pub fn role(&self, hash: &BlobHash) -> BlobRole {
        if self.targets(hash).contains(&self.me) { BlobRole::Target } else { BlobRole::Surplus }
    }

    /// The peers that may have a blob: first its targets, then the other members, and then
    /// connected nodes that are not members.
    pub fn sources(&self, hash: &BlobHash, connected: &[NodeId]) -> Vec<NodeId> {
        let mut ranked = rendezvous::ranked(hash, &self.all());
        let others = connected.iter().filter(|node| !ranked.contains(node));
        let others: Vec<NodeId> = others.copied().collect();
        ranked.extend(others);
        ranked.retain(|node| *node != self.me);
        ranked
    }
}
