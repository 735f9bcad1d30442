//! The status of peers, as other components see it.

use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};

/// The node at the other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Peer {
    pub node: NodeId,
    /// Incremented at every start of the node, so that a restart can be detected.
    pub incarnation: Incarnation,
    /// The id of the link, which increases with each reconnection. Messages sent on an older link
    /// may have been lost.
    pub link: u64,
}

#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// The current connection, if any.
    pub up: Option<Peer>,
    /// When `up` last changed.
    pub since: Instant,
    /// The smoothed round-trip time while the peer is up, updated every second.
    pub rtt: Option<Duration>,
    /// A human-readable reason why the peer is down.
    pub last_error: Option<String>,
}

impl PeerStatus {
    pub(crate) fn never_connected() -> Self {
        Self { up: None, since: Instant::now(), rtt: None, last_error: None }
    }
}

/// The status of all current peers. It excludes this node and removed nodes.
pub type PeerTable = std::collections::BTreeMap<NodeId, PeerStatus>;
