//! Network metrics. All but [`REJECTED`] are labelled by peer, and those of queues also by service.

use faasm_types::id::NodeId;
use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

use crate::ServiceId;

pub const BYTES_SENT: &str = "faasm_net_bytes_sent_total";
pub const BYTES_RECEIVED: &str = "faasm_net_bytes_received_total";
pub const FRAMES_RECEIVED: &str = "faasm_net_frames_received_total";
pub const QUEUE_FULL: &str = "faasm_net_queue_full_total";
pub const QUEUE_BYTES: &str = "faasm_net_queue_bytes";
pub const PENDING: &str = "faasm_net_pending_requests";
pub const PEER_UP: &str = "faasm_net_peer_up";
pub const RTT: &str = "faasm_net_rtt_seconds";
pub const CONNECTS: &str = "faasm_net_connects_total";
pub const REJECTED: &str = "faasm_net_refused_total";

/// Registers the metric descriptions. Call it after the recorder is installed.
pub fn describe() {
    describe_counter!(BYTES_SENT, "Bytes of frames sent to a peer");
    describe_counter!(BYTES_RECEIVED, "Bytes of frames received from a peer");
    describe_counter!(FRAMES_RECEIVED, "Frames received from a peer");
    describe_counter!(QUEUE_FULL, "Messages rejected because the send queue for a peer was full");
    describe_gauge!(QUEUE_BYTES, "Bytes queued for sending to a peer");
    describe_gauge!(PENDING, "Requests awaiting a reply from a peer");
    describe_gauge!(PEER_UP, "Whether a peer is connected (1) or not (0)");
    describe_gauge!(RTT, "Smoothed round-trip time to a peer, in seconds");
    describe_counter!(CONNECTS, "Connections established with a peer");
    describe_counter!(REJECTED, "Connections rejected by this node");
}

/// The metric handles of one link, cached because a lookup costs more than sending a frame.
pub(super) struct LinkMetrics {
    pub bytes_sent: Counter,
    pub bytes_received: Counter,
    pub frames_received: Counter,
    pub rtt: Gauge,
    pub channels: Vec<ChannelMetrics>,
}

/// The metric handles of one service on a link.
pub(super) struct ChannelMetrics {
    pub queue_full: Counter,
    pub queue_bytes: Gauge,
    pub pending: Gauge,
}

impl LinkMetrics {
    pub(super) fn new(node: NodeId) -> Self {
        let peer = node.to_string();
        let channel = |service: ServiceId| ChannelMetrics {
            queue_full: counter!(QUEUE_FULL, "peer" => peer.clone(), "service" => service.name()),
            queue_bytes: gauge!(QUEUE_BYTES, "peer" => peer.clone(), "service" => service.name()),
            pending: gauge!(PENDING, "peer" => peer.clone(), "service" => service.name()),
        };
        Self {
            bytes_sent: counter!(BYTES_SENT, "peer" => peer.clone()),
            bytes_received: counter!(BYTES_RECEIVED, "peer" => peer.clone()),
            frames_received: counter!(FRAMES_RECEIVED, "peer" => peer.clone()),
            rtt: gauge!(RTT, "peer" => peer.clone()),
            channels: ServiceId::ALL.map(channel).into(),
        }
    }
}

/// Records whether a peer is connected, and counts each new connection.
pub(super) fn set_peer_up(node: NodeId, up: bool) {
    gauge!(PEER_UP, "peer" => node.to_string()).set(if up { 1.0 } else { 0.0 });
    if up {
        counter!(CONNECTS, "peer" => node.to_string()).increment(1);
    }
}

pub(super) fn count_rejection() {
    counter!(REJECTED).increment(1);
}
