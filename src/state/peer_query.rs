//! Queries about the state of another node.

use std::time::Instant;

use bytes::Bytes;
use faasm_net::{Net, ServiceId};
use faasm_types::id::NodeId;
use faasm_wire::decode;
use faasm_wire::state::{StateNodeRequest, StateNodeResponse};

/// Sends a request without a body to another node. Returns `None` unless a valid reply arrives.
pub(super) async fn query_node(
    net: &Net,
    node: NodeId,
    request: &StateNodeRequest,
    deadline: Instant,
) -> Option<StateNodeResponse> {
    let reply = net.request(node, ServiceId::State, request, Bytes::new(), deadline).await;
    decode("state reply", &reply.ok()?.head).ok()
}
