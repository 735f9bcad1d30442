//! The measurement of links between nodes.

use faasm_api::links::LinkView;
use faasm_net::LinkLimit;
use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use http::Uri;

use crate::error::ApiError;
use crate::input::extract::NodePath;
use crate::input::query;
use crate::state::{self, Gateway, HandlerResult};

/// `POST /v1/nodes/{id}/measure?to=NODE`: saturates one direction of a link for a second.
pub async fn measure(gateway: Gateway, NodePath(from): NodePath, uri: Uri) -> HandlerResult {
    let to = query::parse_single(uri.query(), "to", |to| query::parse_value::<NodeId>("to", to))?;
    let Some(to) = to.filter(|to| *to != from) else {
        return Err(query::invalid_parameter("to", "must name another node"));
    };
    let net = &gateway.handles.net;
    for node in [from, to] {
        if node != gateway.handles.node && !net.peers().borrow().contains_key(&node) {
            return Err(ApiError::new(Errno::NoEnt, format!("node {node} not found")));
        }
    }
    let link = net.measure_link(from, to).await;
    let link = link.map_err(|error| ApiError::new(Errno::Unavailable, error.to_string()))?;
    let LinkLimit { name, advice } = LinkLimit::of(&link, from, to);
    state::json_ok(&LinkView {
        from: from.to_string(),
        to: to.to_string(),
        rtt_us: link.rtt_us,
        bytes_per_second: link.bytes.saturating_mul(1_000_000) / link.duration_us.max(1),
        mtu: link.mtu,
        loss: link.lost_packets as f64 / link.sent_packets.max(1) as f64,
        executors: link.connections,
        limit: name.to_owned(),
        advice,
    })
}
