//! JSON types for values, locks and shards. Fields are only ever added.

use faasm_consensus::locks::table;
use faasm_state::overview::CachedValueInfo;
use faasm_types::id::NodeId;
use faasm_wire::consensus::locks::LockMode;
use faasm_wire::state::shards::{ShardEntry, ShardId, StateKey};
use faasm_wire::state::{ListedValue, ValueStat, ValueVersion, WriteOutcome};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The entity tag of a version.
pub fn etag(version: ValueVersion) -> String {
    format!("\"{:x}-{:x}\"", version.generation, version.seq)
}

/// A value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ValueView {
    /// The user that owns the value.
    pub user: String,
    /// The value's key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// The version, as in the header `ETag`.
    pub etag: String,
    /// The shard that stores it.
    #[serde(default)]
    pub shard: u16,
}

impl ValueView {
    pub fn written(key: &StateKey, written: &WriteOutcome) -> Self {
        Self::new(key, written.len, written.version)
    }

    pub fn listed(listed: &ListedValue) -> Self {
        Self::new(&listed.key, listed.stat.len, listed.stat.version)
    }

    fn new(key: &StateKey, size: u64, version: ValueVersion) -> Self {
        Self {
            user: key.user.clone(),
            key: key.key.clone(),
            size,
            etag: etag(version),
            shard: key.shard().0,
        }
    }
}

/// A page of one user's values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ValuesView {
    /// The values, sorted by key.
    pub values: Vec<ValueView>,
    /// The `after` parameter for the next page, if there may be one.
    pub next: Option<String>,
}

/// The details of a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InfoView {
    /// The user that owns the value.
    pub user: String,
    /// The value's key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// The version, as in the header `ETag`.
    pub etag: String,
    /// Changes whenever the key is recreated.
    pub generation: u64,
    /// Increases with every change.
    pub seq: u64,
    /// The number of elements appended since the last clear.
    pub appended: u64,
    /// The shard that stores it; null until the shards are initialized.
    pub shard: Option<ShardView>,
    /// The nodes that cache it in memory.
    pub copies: Vec<CopyView>,
    /// Its global lock, if it is held.
    pub lock: Option<LockView>,
}

impl InfoView {
    pub fn new(
        key: &StateKey,
        stat: &ValueStat,
        shard: Option<ShardView>,
        copies: &[CachedValueInfo],
        lock: Option<&table::LockStatus>,
    ) -> Self {
        Self {
            user: key.user.clone(),
            key: key.key.clone(),
            size: stat.len,
            etag: etag(stat.version),
            generation: stat.version.generation,
            seq: stat.version.seq,
            appended: stat.appended,
            shard,
            copies: copies.iter().map(CopyView::from).collect(),
            lock: lock.map(LockView::from),
        }
    }
}

/// A value that is cached in a node's memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopyView {
    /// The node id.
    pub node: String,
    /// The number of resident bytes.
    pub bytes: u64,
    /// Whether a running function has it mapped.
    pub mapped: bool,
}

impl From<&CachedValueInfo> for CopyView {
    fn from(copy: &CachedValueInfo) -> Self {
        Self { node: copy.node.to_string(), bytes: copy.bytes, mapped: copy.mapped }
    }
}

/// A shard of the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShardView {
    /// The shard number.
    pub shard: u16,
    /// Incremented whenever the primary changes.
    pub epoch: u64,
    /// The node that hosts the primary replica.
    pub owner: String,
    /// The in-sync replicas, which have every acknowledged write.
    pub in_sync: Vec<String>,
    /// The nodes that should host a replica; the first is the preferred primary.
    pub targets: Vec<String>,
}

impl ShardView {
    pub fn new(id: ShardId, shard: &ShardEntry) -> Self {
        let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect();
        Self {
            shard: id.0,
            epoch: shard.epoch,
            owner: shard.owner.to_string(),
            in_sync: names(&shard.in_sync),
            targets: names(&shard.targets),
        }
    }
}

/// All shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShardsView {
    /// The shards in order; empty until they are initialized.
    pub shards: Vec<ShardView>,
}

/// A global lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LockView {
    /// The user that owns the locked value.
    pub user: String,
    /// The value's key.
    pub key: String,
    /// `read` or `write`.
    pub mode: String,
    /// The calls that hold the lock.
    pub holders: Vec<HolderView>,
    /// The calls that are waiting for it, in queue order.
    pub waiters: Vec<WaiterView>,
}

/// A call that holds a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HolderView {
    /// The call id.
    pub call: String,
    /// The node that runs it.
    pub node: String,
    /// The grant's fencing token.
    pub token: u64,
}

/// A call that waits for a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WaiterView {
    /// The call id.
    pub call: String,
    /// The node that runs it.
    pub node: String,
    /// `read` or `write`.
    pub mode: String,
}

impl From<&table::LockStatus> for LockView {
    fn from(lock: &table::LockStatus) -> Self {
        let holders = lock.holders.iter().map(|(holder, token)| HolderView {
            call: holder.call.to_string(),
            node: holder.session.node.to_string(),
            token: *token,
        });
        let waiters = lock.waiters.iter().map(|(holder, mode)| WaiterView {
            call: holder.call.to_string(),
            node: holder.session.node.to_string(),
            mode: mode_name(*mode).to_owned(),
        });
        Self {
            user: lock.key.user.clone(),
            key: lock.key.key.clone(),
            mode: mode_name(lock.mode).to_owned(),
            holders: holders.collect(),
            waiters: waiters.collect(),
        }
    }
}

/// Global locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LocksView {
    /// The locks, sorted by key.
    pub locks: Vec<LockView>,
}

fn mode_name(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Read => "read",
        LockMode::Write => "write",
    }
}
