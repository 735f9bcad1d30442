//! Decides which nodes are to receive the replicas of an object. Pure.
//!
//! All nodes rank the candidates alike, so two holders that repair an object at the same time choose
//! the same node, and a reader usually finds a replica with its first request.

use std::cmp::Reverse;

use faasm_types::id::NodeId;
use faasm_util::rendezvous;
use faasm_wire::objects::{ObjectHolder, ObjectRef};

/// Enough to survive the loss of one node.
pub const REPLICAS: usize = 2;

/// The number of further replicas that an object needs.
pub fn missing(holders: &[ObjectHolder], eligible: &[ObjectHolder]) -> usize {
    let counted = holders.iter().filter(|holder| eligible.contains(holder)).count();
    REPLICAS.min(eligible.len()).saturating_sub(counted)
}

/// The eligible nodes without a replica, in order of preference.
pub fn candidates(
    object: &ObjectRef,
    holders: &[ObjectHolder],
    eligible: &[ObjectHolder],
) -> Vec<ObjectHolder> {
    let mut others: Vec<_> = eligible.iter().copied().filter(|it| !holders.contains(it)).collect();
    let id = object.id.to_le_bytes();
    others.sort_by_cached_key(|holder| Reverse(rendezvous::weight(&id, holder.node)));
    others
}

pub fn origin(object: &ObjectRef) -> ObjectHolder {
    ObjectHolder { node: object.origin, incarnation: object.incarnation }
}

/// Where the replicas are, unless a node has rejected one or joined since.
pub fn likely_holders(object: &ObjectRef, eligible: &[ObjectHolder]) -> Vec<NodeId> {
    let first = Some(origin(object)).filter(|origin| eligible.contains(origin));
    let others = candidates(object, first.as_slice(), eligible);
    first.into_iter().chain(others).take(REPLICAS).map(|holder| holder.node).collect()
}
