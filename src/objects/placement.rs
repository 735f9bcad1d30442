//! Decides which nodes are to receive the replicas of an object. Pure.
//!
//! All nodes rank the candidates alike, so two holders that repair an object at the same time choose
//! the same node, and a reader usually finds a replica with its first request.

use std::cmp::Reverse;
use std::sync::Arc;

use faasm_types::id::NodeId;
use faasm_util::rendezvous;
use faasm_util::zones::{FailureDomain, Topology};
use faasm_wire::objects::{ObjectHolder, ObjectRef};

/// Enough to survive the loss of one node.
const DEFAULT_REPLICAS: usize = 2;

/// Everything that determines where objects belong, at one instant.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ObjectPlacement {
    /// The processes whose replicas count.
    pub eligible: Vec<ObjectHolder>,
    pub topology: Arc<Topology>,
}

impl ObjectPlacement {
    /// The number of replicas, if there are that many nodes. An object needs no quorum, so it
    /// survives as many losses as a shard with a majority of the shard's replicas.
    pub fn replicas(&self) -> usize {
        self.topology.raised_replicas.map_or(DEFAULT_REPLICAS, |replicas| replicas / 2 + 1)
    }

    /// The number of further replicas that an object needs, to have enough and in two zones.
    pub fn missing(&self, holders: &[ObjectHolder]) -> usize {
        let needs_zone = self.only_zone(holders).is_some_and(|zone| {
            self.eligible.iter().any(|it| self.topology.domain(it.node) != zone)
        });
        self.shortfall(holders).max(usize::from(needs_zone))
    }

    /// Whether a replica on `candidate` would bring an object closer to what it needs.
    pub fn is_useful(&self, holders: &[ObjectHolder], candidate: &ObjectHolder) -> bool {
        let zone = self.topology.domain(candidate.node);
        self.shortfall(holders) > 0 || self.only_zone(holders).is_some_and(|only| only != zone)
    }

    /// The eligible nodes without a replica, in order of preference.
    pub fn candidates(&self, object: &ObjectRef, holders: &[ObjectHolder]) -> Vec<ObjectHolder> {
        let mut others = self.eligible.clone();
        others.retain(|other| !holders.contains(other));
        let id = object.id.to_le_bytes();
        others.sort_by_cached_key(|holder| Reverse(rendezvous::weight(&id, holder.node)));
        let first = self.counted(holders).next().or(others.first()).copied();
        if let Some(first) = first {
            let zone = self.topology.domain(first.node);
            others.sort_by_key(|it| *it != first && self.topology.domain(it.node) == zone);
        }
        others
    }

    /// Where the replicas are, unless a node has rejected one or joined since.
    pub fn likely_holders(&self, object: &ObjectRef) -> Vec<NodeId> {
        let first = Some(origin(object)).filter(|origin| self.eligible.contains(origin));
        let others = self.candidates(object, first.as_slice());
        first.into_iter().chain(others).take(self.replicas()).map(|holder| holder.node).collect()
    }

    fn counted<'a>(&self, holders: &'a [ObjectHolder]) -> impl Iterator<Item = &'a ObjectHolder> {
        holders.iter().filter(|holder| self.eligible.contains(holder))
    }

    fn shortfall(&self, holders: &[ObjectHolder]) -> usize {
        self.replicas().min(self.eligible.len()).saturating_sub(self.counted(holders).count())
    }

    /// The zone that has all replicas, if there is one.
    fn only_zone(&self, holders: &[ObjectHolder]) -> Option<FailureDomain> {
        let mut zones = self.counted(holders).map(|holder| self.topology.domain(holder.node));
        zones.next().filter(|first| zones.all(|zone| zone == *first))
    }
}

pub fn origin(object: &ObjectRef) -> ObjectHolder {
    ObjectHolder { node: object.origin, incarnation: object.incarnation }
}
