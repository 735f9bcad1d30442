//! The components of a running node, as the gateway asks them: `node` starts them.

use std::sync::Arc;

use crate::blobs::Blobs;
use crate::calls::Calls;
use crate::consensus::Consensus;
use crate::id::{Incarnation, NodeId};
use crate::instance::Functions;
use crate::monitor::Monitor;
use crate::net::Net;
use crate::scheduler::Scheduler;
use crate::state::{State, StateTrees};

/// The handles of a running node. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandles {
    /// The cluster's name, for people.
    pub cluster: Arc<str>,
    /// This node.
    pub node: NodeId,
    /// Which of its lives.
    pub incarnation: Incarnation,
    /// Connections.
    pub net: Net,
    /// Consensus.
    pub consensus: Consensus,
    /// Blobs.
    pub blobs: Blobs,
    /// Functions.
    pub functions: Functions,
    /// Placement.
    pub scheduler: Scheduler,
    /// State.
    pub state: State,
    /// Trees of files.
    pub files: Arc<StateTrees>,
    /// Spans and usage.
    pub monitor: Monitor,
    /// Calls.
    pub calls: Calls,
}
