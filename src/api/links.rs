//! JSON types for the measurement of links.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response of `POST /v1/nodes/{id}/measure`: one direction of the link between two nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinkView {
    /// The node that sent the data.
    pub from: String,
    /// The node that received it.
    pub to: String,
    /// The median round-trip time of a request, in microseconds.
    pub rtt_us: u64,
    /// The bandwidth, without headers and retransmissions.
    pub bytes_per_second: u64,
    /// The size of the IP packets in use, which may be slightly below the path's MTU.
    pub mtu: u16,
    /// The fraction of the packets that were lost, from 0 to 1.
    pub loss: f64,
    /// The number of executors that the link uses on each node.
    pub executors: u16,
    /// The most likely bottleneck: `offload`, `buffers`, `cpu`, `latency`, `loss`, `network` or
    /// `unknown`.
    pub limit: String,
    /// An explanation of the bottleneck, with its remedy.
    pub advice: String,
}
