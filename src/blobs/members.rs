//! Replica placement under this node's current view of the membership.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm_types::id::{BlobHash, NodeId};
use faasm_util::zones::Topology;

use super::index::BlobRole;
use super::rendezvous;

/// Returns the current members that should store blobs, excluding those that are leaving.
pub type BlobNodes = Arc<dyn Fn() -> Vec<NodeId> + Send + Sync>;

/// Returns the current zones of the members, and the cluster's number of replicas.
pub type BlobTopology = Arc<dyn Fn() -> Arc<Topology> + Send + Sync>;

/// Everything that determines the targets of a blob, at one instant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobPlacement {
    pub nodes: Vec<NodeId>,
    pub copies: usize,
    topology: Arc<Topology>,
}

impl BlobPlacement {
    /// The nodes that should store a blob, in order of preference.
    pub fn targets(&self, hash: &BlobHash) -> Vec<NodeId> {
        rendezvous::targets(hash, &self.nodes, self.copies, &self.topology)
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobMembers {
    pub me: NodeId,
    /// The setting `blobs.copies`.
    copies: usize,
    nodes: BlobNodes,
    topology: BlobTopology,
    leaving: Arc<AtomicBool>,
    /// Whether this node is never a target, so that its copy counts towards no majority.
    is_cache: bool,
}

impl BlobMembers {
    pub fn new(me: NodeId, copies: usize, nodes: BlobNodes, topology: BlobTopology) -> Self {
        Self { me, copies, nodes, topology, leaving: Arc::default(), is_cache: false }
    }

    pub fn with_cache(self, is_cache: bool) -> Self {
        Self { is_cache, ..self }
    }

    pub fn placement(&self) -> BlobPlacement {
        self.placement_on(self.all())
    }

    /// The placement if these were the members.
    pub fn placement_on(&self, nodes: Vec<NodeId>) -> BlobPlacement {
        let topology = (self.topology)();
        let copies = topology.raised_replicas.map_or(self.copies, |it| it.max(self.copies));
        BlobPlacement { nodes, copies, topology }
    }

    /// The sorted members. This node is always included unless it is leaving or a cache, so that an incomplete
    /// list can only make it retain more blobs than necessary, never fewer.
    pub fn all(&self) -> Vec<NodeId> {
        let mut nodes = (self.nodes)();
        nodes.retain(|node| *node != self.me);
        if !self.is_cache && (!self.leaving.load(Ordering::SeqCst) || nodes.is_empty()) {
            nodes.push(self.me);
        }
        nodes.sort_unstable();
        nodes
    }

    /// A leaving node is not a target of any blob.
    pub fn set_leaving(&self, leaving: bool) {
        self.leaving.store(leaving, Ordering::SeqCst);
    }

    /// The nodes that should store a blob, in order of preference.
    pub fn targets(&self, hash: &BlobHash) -> Vec<NodeId> {
        self.placement().targets(hash)
    }

    /// The role of a blob on this node, unless it was stored as a cache entry.
    pub fn role(&self, hash: &BlobHash) -> BlobRole {
        if self.targets(hash).contains(&self.me) { BlobRole::Target } else { BlobRole::Surplus }
    }

    /// The peers that may have a blob: first its targets, then the other members, and then
    /// connected nodes that are not members.
    pub fn sources(&self, hash: &BlobHash, connected: &[NodeId]) -> Vec<NodeId> {
        let placement = self.placement();
        let targets = placement.targets(hash);
        let mut ranked = rendezvous::ranked(hash, &placement.nodes);
        ranked.sort_by_key(|node| !targets.contains(node));
        let others = connected.iter().filter(|node| !ranked.contains(node));
        let others: Vec<NodeId> = others.copied().collect();
        ranked.extend(others);
        ranked.retain(|node| *node != self.me);
        ranked
    }
}
