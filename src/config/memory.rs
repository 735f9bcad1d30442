//! The setting from which the memory budgets of a node are derived.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::OptionalSizeSetting;

/// With less memory, the guaranteed budgets would not hold one message each.
pub(super) const MIN_MEMORY_LIMIT: u64 = 256 << 20;

/// Settings of the node's memory.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct MemoryOptions {
    /// The memory from which all of the node's budgets are derived, at least 256 MiB. The default
    /// and the maximum is the memory of the machine, or the limit of the node's cgroup if that is
    /// lower. Set it if the node shares that memory with other processes.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}
