//! The network component's own messages, since protocol version 13: the stripes of bulk streams,
//! and the measurement of links.

use faasm_types::id::NodeId;
use rkyv::{Archive, Deserialize, Serialize};

/// The head of one of the streams into which a bulk transfer is divided.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StripeHead {
    /// Identifies the transfer among those that the sender has opened on the link.
    pub transfer: u64,
    pub index: u8,
    pub count: u8,
    /// The service that receives the transfer, and the head that it is given.
    pub service: u8,
    pub head: Vec<u8>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum LinkRequest {
    /// The response is a [`DataPlaneStatus`].
    Status,
    /// Measures the link from the receiver to this node. The response is a [`LinkMeasurement`].
    Measure(NodeId),
    /// Is sent back as the response.
    Ping,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct DataPlaneStatus {
    /// The size of the smallest socket buffer.
    pub buffer_bytes: u64,
    pub has_segmentation_offload: bool,
    /// How long each executor's thread has run or waited for a core, in microseconds. Empty if the
    /// kernel does not report it.
    pub busy_us: Vec<u64>,
}

/// The result of sending as much as possible over a link in one direction.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct LinkMeasurement {
    /// The median round-trip time of a request before the transfer.
    pub rtt_us: u64,
    pub bytes: u64,
    pub duration_us: u64,
    pub sent_packets: u64,
    pub lost_packets: u64,
    /// The size of the packets, including their IP and UDP headers.
    pub mtu: u16,
    /// The number of data connections.
    pub connections: u16,
    /// The two nodes, whose busy times cover only the transfer.
    pub sender: DataPlaneStatus,
    pub receiver: DataPlaneStatus,
}
