//! The audit log.

use faasm_wire::consensus::audit::AuditEvent;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of events that are returned unless the request asks for another.
pub const DEFAULT_LIMIT: u32 = 100;
/// More than the log retains, so that one request can return all of it.
pub const MAX_LIMIT: u32 = 20_000;

/// The latest events that match a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditView {
    /// Oldest first.
    pub events: Vec<AuditEvent>,
    /// The number of earlier events that match, but exceed the limit.
    pub omitted: u64,
    /// Whether recent events may be missing, because the node cannot reach a majority.
    pub stale: bool,
}
