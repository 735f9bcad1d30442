//! Queries about the state of another node.

use std::time::Instant;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::state::repair::{RepairRequest, RepairResponse};
use faasm_wire::state::shards::{ShardId, ShardSet};
use faasm_wire::state::{ListValues, StateNodeRequest, StateNodeResponse};

use crate::ports::StateNetwork;

/// Not a valid user name, so it has no values.
pub(super) const PROBE_USER: &str = "?";

/// Sends a request without a body to another node. Returns `None` unless a valid reply arrives.
pub(super) async fn query_node(
    net: &dyn StateNetwork,
    node: NodeId,
    request: &StateNodeRequest,
    deadline: Instant,
) -> Option<StateNodeResponse> {
    Some(net.request(node, request, Bytes::new(), deadline).await.ok()?.0)
}

/// Like [`query_node`], but also returns the body of the reply.
pub(super) async fn request_repair(
    net: &dyn StateNetwork,
    node: NodeId,
    request: RepairRequest,
    deadline: Instant,
) -> Option<(RepairResponse, Bytes)> {
    let request = StateNodeRequest::Repair(Box::new(request));
    let reply = net.request(node, &request, Bytes::new(), deadline).await.ok()?;
    let (StateNodeResponse::Repair(response), body) = reply else { return None };
    Some((*response, tokio::time::timeout_at(deadline.into(), body.read_to_end()).await.ok()??))
}

/// The shards that another node serves as their primary. Returns `None` if it does not say.
pub(super) async fn served_shards(
    net: &dyn StateNetwork,
    node: NodeId,
    deadline: Instant,
) -> Option<ShardSet> {
    let list = ListValues { user: PROBE_USER.into(), prefix: String::new(), after: None, limit: 1 };
    match query_node(net, node, &StateNodeRequest::List(list), deadline).await? {
        StateNodeResponse::Listed { shards, .. } => Some(shards),
        _ => None,
    }
}

pub(super) fn has_shard(shards: ShardSet, shard: ShardId) -> bool {
    shards.union(ShardSet::from_iter([shard])) == shards
}
