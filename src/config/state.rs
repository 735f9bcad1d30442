//! Settings of the state store.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::{MillisSetting, SizeSetting, TimeSetting};

/// Settings of the state store.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct StateOptions {
    /// The maximum memory for cached values on the node; 0 means a quarter of `memory.limit`.
    #[serde(with = "SizeSetting")]
    pub memory_bytes: u64,
    /// The maximum memory for one user's cached values; 0 means half of `memory_bytes`.
    #[serde(with = "SizeSetting")]
    pub user_memory_bytes: u64,
    /// The cluster-wide storage quota of each user. A value counts as 1 KiB plus 4 KiB for each
    /// non-empty chunk, regardless of the number of replicas. Unfinished pushes and uploads may use
    /// the same amount again. Writes beyond the quota fail with `FAASM_EQUOTA`. Nodes exchange
    /// usage once a second, so concurrent writes through several nodes can exceed the quota by what
    /// they write in that time. Set it to the same value on all nodes.
    #[serde(with = "SizeSetting")]
    pub user_bytes: u64,
    /// The disk space that the state store leaves free. When the reserve is reached, writes are
    /// rejected; operations that free space may use half of it.
    #[serde(with = "SizeSetting")]
    pub reserve_bytes: u64,
    /// The size of the write-ahead log at which values are flushed to disk and the log is
    /// compacted. A lower value shortens restarts, but writes more to disk.
    #[serde(with = "SizeSetting")]
    pub log_bytes: u64,
    /// The time between two background verifications of each replica; 0 turns them off.
    #[serde(with = "TimeSetting")]
    pub scrub_period: Duration,
    /// The bytes that the background verification reads in a second.
    #[serde(with = "SizeSetting")]
    pub scrub_rate: u64,
    /// The maximum memory for the keys and chunk lists of the replicas on the node; 0 means a quarter
    /// of `memory.limit`. At the limit, writes that add keys or chunks fail with `FAASM_EQUOTA`.
    #[serde(with = "SizeSetting")]
    pub metadata_bytes: u64,
    /// The bytes that the node sends in a second to rebuild replicas on other nodes; 0 means no
    /// limit. It does not apply to a shard that lacks its write quorum.
    #[serde(with = "SizeSetting")]
    pub rebuild_rate: u64,
    /// The number of threads that scan cached values for changes.
    pub threads: usize,
    /// How long a function's state operation waits for the shard's primary to become available. It
    /// should exceed the 5 to 8 s that a failover takes.
    #[serde(with = "MillisSetting")]
    pub patience_ms: u64,
}

impl Default for StateOptions {
    fn default() -> Self {
        Self {
            memory_bytes: 0,
            user_memory_bytes: 0,
            user_bytes: 1 << 40,
            reserve_bytes: 256 << 20,
            log_bytes: 128 << 20,
            scrub_period: Duration::from_secs(7 * 24 * 3_600),
            scrub_rate: 8 << 20,
            metadata_bytes: 0,
            rebuild_rate: 64 << 20,
            threads: 2,
            patience_ms: 20_000,
        }
    }
}
