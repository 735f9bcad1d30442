//! What the state machines know about their node.

use std::time::Duration;

use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock::ExpiryTime;
use faasm_wire::consensus::SessionId;

use crate::retry_policy::RetryPolicy;

/// The resolution of alarms and retries.
pub const TICK: Duration = Duration::from_millis(20);
/// How long a call waits before it counts as blocked, and how long a deadlock probe is valid.
pub const PROBE_DELAY: Duration = Duration::from_secs(1);

/// The methods must not block, and must not call back into the state machines.
pub trait ClusterContext {
    /// A monotonic clock.
    fn now_ms(&self) -> u64;
    /// The time since 1970.
    fn wall_ms(&self) -> u64;
    /// The time by which alarms are due and senders are forgotten. It is 0 until the cluster has
    /// confirmed this node's time.
    fn confirmed_time(&self) -> ExpiryTime;
    fn random(&self) -> u128;
    /// This node's session, if its lease is valid at this instant.
    fn session(&self) -> Option<SessionId>;
    /// Whether the cluster is known to have ended a session.
    fn session_is_over(&self, session: SessionId) -> bool;
    /// Whether all nodes understand the messages and the records of protocol version 14.
    fn is_finalized(&self) -> bool;
    /// Whether a backup has read pending messages, and has yet to cut the actors.
    fn is_cut_pending(&self) -> bool;
    /// That of the function's current version.
    fn retry_policy(&self, function: &FunctionKey) -> RetryPolicy;
    /// Whether all actors must leave this node.
    fn is_draining(&self) -> bool;
    /// The bytes that all activations may hold outside their instances now.
    fn memory_capacity(&self) -> u64;
    /// Whether an instance between turns holds nothing that hibernation would lose.
    fn can_hibernate(&self, activation: CallId) -> bool;
    /// Whether it would not lose the results of its children either, which it may want soon.
    fn can_leave_early(&self, activation: CallId) -> bool {
        self.can_hibernate(activation)
    }
    /// Whether an instance is small enough to move, and may run on that node.
    fn can_move(&self, activation: CallId, to: NodeId) -> bool;
    /// Whether an instance keeps cores from other calls even while it is idle.
    fn reserves_cores(&self, activation: CallId) -> bool;
    /// The cores that are neither reserved nor in use, in thousandths.
    fn free_cpus(&self) -> u32;
    /// Whether an instance has threads that run between its turns.
    fn has_threads(&self, activation: CallId) -> bool;
    /// The children of which a local call needs one in order to continue, with their nodes. Empty
    /// unless this wait has lasted for [`PROBE_DELAY`] and nothing else can end it.
    fn awaited(&self, call: CallId) -> Vec<(NodeId, CallId)>;
}

#[derive(Debug, Clone, Copy)]
pub struct ActorLimits {
    /// The time without messages after which an actor hibernates.
    pub idle: Duration,
    /// The maximum number of messages that wait for one actor's handler or commit. Running ones do
    /// not count, because they may be waiting for a later message.
    pub mailbox: usize,
}
