//! The numbered versions of a function, and the command that adds one.

use std::sync::Arc;

use faasm_types::id::{FunctionKey, NodeId};
use serde::{Deserialize, Serialize};

use crate::consensus::ConsensusCommand;
use crate::function::{
    FunctionEntry, FunctionLimits, FunctionSettings, PlacementPolicy, StoredBlob, UploadOptions,
    VersionMeta, VersionPut,
};

/// The number of versions that are retained of each function, including the current one.
pub const MAX_VERSIONS: usize = 10;
/// The newest version of each of this many distinct modules is retained too.
pub const MAX_MODULES: usize = 10;

/// A whole version, in the JSON form that log entries, snapshots and backups contain.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StoredVersion {
    pub meta: VersionMeta,
    /// The log index that registered it.
    pub index: u64,
    pub uploaded_ms: u64,
    pub module: StoredBlob,
    pub limits: FunctionLimits,
    pub policy: PlacementPolicy,
    pub retries: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pin: Vec<u64>,
    pub settings: FunctionSettings,
}

impl From<&FunctionEntry> for StoredVersion {
    fn from(entry: &FunctionEntry) -> Self {
        Self {
            meta: entry.meta.clone(),
            index: entry.version,
            uploaded_ms: entry.uploaded_ms,
            module: entry.module(),
            limits: entry.limits.clone(),
            policy: entry.options.policy,
            retries: entry.options.retries,
            pin: entry.options.pin.iter().map(|node| node.0).collect(),
            settings: FunctionSettings::clone(&entry.settings),
        }
    }
}

impl StoredVersion {
    pub fn into_entry(self) -> FunctionEntry {
        let pin = self.pin.into_iter().map(NodeId).collect();
        FunctionEntry {
            wasm: self.module.hash,
            size: self.module.size,
            version: self.index,
            uploaded_ms: self.uploaded_ms,
            limits: self.limits,
            options: UploadOptions { policy: self.policy, retries: self.retries, pin },
            settings: Arc::new(self.settings),
            meta: self.meta,
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a version contains only strings and numbers")
    }
}

/// The condition under which a version is added.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
pub enum PutCondition {
    Always,
    /// Compare-and-set: the current version must have this log index, or the function must not
    /// exist if it is `None`. Otherwise the response is `NotFound`.
    IfCurrent(Option<u64>),
    /// The version comes from a backup. It keeps its number, which must exceed the current one. It
    /// was valid when it was created, so quotas and domains are not checked.
    Import,
}

/// The content of a [`VersionPut`].
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct NewVersion {
    pub condition: PutCondition,
    pub version: StoredVersion,
}

/// The command that makes `entry` the current version. The state machine assigns its log index,
/// and its number unless it is imported.
pub fn put_command(
    key: &FunctionKey,
    entry: &FunctionEntry,
    condition: PutCondition,
) -> ConsensusCommand {
    let new = NewVersion { condition, version: entry.into() };
    let json = serde_json::to_string(&new).expect("a version contains only strings and numbers");
    let (user, name) = (key.user.to_string(), key.name.to_string());
    ConsensusCommand::PutVersion(Box::new(VersionPut { user, name, json }))
}

/// The command that imports one version. A function's versions must be imported oldest first.
/// Importing a version again has no effect.
pub fn import_command(key: &FunctionKey, entry: &FunctionEntry) -> ConsensusCommand {
    put_command(key, entry, PutCondition::Import)
}
