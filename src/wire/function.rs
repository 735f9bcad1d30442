//! What the registry knows of a function: its bytes by hash, its limits, and how it is placed.

use std::collections::BTreeMap;
use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use crate::id::{BlobHash, NodeId};

/// Limits of one function, set at upload. Each is checked by the node that runs the call.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    PartialEq,
    Eq,
    Debug,
)]
#[serde(default, deny_unknown_fields)]
pub struct FunctionLimits {
    /// Linear memory of an instance, in bytes.
    pub memory: u64,
    /// Longest run of one call, in milliseconds, waiting included.
    pub run_ms: u64,
    /// Largest output, in bytes.
    pub output: u64,
    /// Largest log (stdout and stderr together), in bytes.
    pub log: u64,
    /// Most instances alive at once on one node.
    pub instances: u32,
}

impl FunctionLimits {
    /// The native stack of every instance, in bytes. One for all: the engine has no other.
    pub const MAX_STACK: u64 = 512 << 10;
    /// Largest output that a function may be allowed, in bytes.
    pub const MAX_OUTPUT: u64 = 1 << 30;
    /// Largest linear memory, in bytes: all of a 32-bit address space.
    pub const MAX_MEMORY: u64 = 4 << 30;
    /// What is kept at least of what a rank of a job writes, in bytes: that is its output.
    pub const RANK_LOG: u64 = 16 << 20;
    /// What a rank may write at least, in bytes, for whoever reads it while the job runs.
    pub const RANK_PRINTS: u64 = 16 << 30;

    /// Largest log of a rank, in bytes.
    pub fn rank_log(&self) -> u64 {
        self.log.max(Self::RANK_LOG)
    }
}

impl Default for FunctionLimits {
    fn default() -> Self {
        Self { memory: 1 << 30, run_ms: 300_000, output: 64 << 20, log: 1 << 20, instances: 10_000 }
    }
}

/// How the node for a call is chosen.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
#[serde(rename_all = "kebab-case")]
pub enum PlacementPolicy {
    /// Here while there is room, then the fullest node that has room.
    #[default]
    BinPack,
    /// The node with the most room.
    Spread,
    /// The node that has what the call needs (its module compiled), then as bin-pack.
    Locality,
}

impl std::str::FromStr for PlacementPolicy {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        match s.trim().to_ascii_lowercase().replace(['-', '_'], "").as_str() {
            "binpack" => Ok(Self::BinPack),
            "spread" => Ok(Self::Spread),
            "locality" => Ok(Self::Locality),
            _ => Err(format!("`{s}` is no policy: use bin-pack, spread or locality")),
        }
    }
}

impl std::fmt::Display for PlacementPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::BinPack => "bin-pack",
            Self::Spread => "spread",
            Self::Locality => "locality",
        })
    }
}

/// How a function's calls are placed and retried.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
#[serde(default, deny_unknown_fields)]
pub struct UploadOptions {
    /// How a node is chosen.
    pub policy: PlacementPolicy,
    /// How often a call is placed again when its node dies; then it runs at least once.
    pub retries: u32,
    /// The only nodes that may run it; empty means all.
    #[serde(skip)]
    pub pin: Vec<NodeId>,
}

/// What a function finds beside its limits. Kept as JSON, so that later versions may add to it.
#[derive(
    serde::Serialize, serde::Deserialize, schemars::JsonSchema, Clone, PartialEq, Eq, Debug, Default,
)]
#[serde(default, deny_unknown_fields)]
pub struct FunctionSettings {
    /// Variables of its environment.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// The same, but that nobody is shown their values.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// The folder of the user's files in which it begins; empty for the root.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// What it may connect to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network: Vec<String>,
    /// Resolution of its clocks, in nanoseconds; 0 for the finest.
    #[serde(skip_serializing_if = "is_zero")]
    pub clock_resolution_ns: u64,
    /// How long records of its accepted calls are kept after their end, in seconds; 0 for a day.
    #[serde(skip_serializing_if = "is_zero")]
    pub keep_s: u64,
    /// After what its accepted calls are tried again, beside a lost node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on: Vec<RetryCause>,
    /// Pause before the first of these tries, in milliseconds; it doubles with each.
    #[serde(skip_serializing_if = "is_zero")]
    pub backoff_ms: u64,
    /// What it prints on stdout is its output, unless it writes one itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdout_is_output: bool,
    /// How many of its threads may run at once, at most 4,096; 0 for the node's cores, or a rank's share of them.
    #[serde(skip_serializing_if = "is_zero")]
    pub threads: u32,
}

/// After what a call is tried again.
#[derive(
    serde::Serialize, serde::Deserialize, schemars::JsonSchema, Clone, Copy, PartialEq, Eq, Debug,
)]
#[serde(rename_all = "lowercase")]
pub enum RetryCause {
    /// It ended with an error, or with a result that is not 0.
    Failure,
    /// It ran out of time.
    Timeout,
}

impl std::str::FromStr for RetryCause {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "failure" => Ok(Self::Failure),
            "timeout" => Ok(Self::Timeout),
            _ => Err(format!("`{text}`: use failure or timeout")),
        }
    }
}

/// A day, in seconds.
const DAY: u64 = 24 * 3600;

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl FunctionSettings {
    /// Longest text of all, in bytes: it is an entry of Raft's log.
    pub const MAX: usize = 12 << 10;
    /// Most threads of one call at once, the first among them.
    pub const MAX_THREADS: u32 = 4_096;
    /// The variable by which a job says how many threads its ranks may run at once, whatever the upload said.
    pub const THREADS_VARIABLE: &str = "FAASM_THREADS";

    /// How long records of its accepted calls are kept, in milliseconds.
    pub fn keep_ms(&self) -> u64 {
        1000 * if self.keep_s == 0 { DAY } else { self.keep_s }
    }

    /// As text.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// From that; an error says what is wrong, without any value.
    pub fn from_json(text: &str) -> Result<Self, String> {
        if text.len() > Self::MAX {
            return Err(format!("{} bytes of settings; at most {}", text.len(), Self::MAX));
        }
        let settings: Self = serde_json::from_str(text)
            .map_err(|error| format!("line {}, column {}", error.line(), error.column()))?;
        if settings.threads > Self::MAX_THREADS {
            return Err(format!("threads: at most {}", Self::MAX_THREADS));
        }
        let names = settings.environment.keys().chain(settings.secrets.keys());
        let is_name = |name: &&String| !name.is_empty() && !name.contains(['=', '\0']);
        if let Some(name) = names.clone().find(|name| !is_name(name)) {
            return Err(format!("{name:?} is not the name of a variable"));
        }
        let mut values = settings.environment.values().chain(settings.secrets.values());
        match values.any(|value| value.contains('\0')) {
            true => Err("a value has a NUL".into()),
            false => Ok(settings),
        }
    }
}

/// A registration of a function with settings.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionPut {
    /// Its user.
    pub user: String,
    /// Its name.
    pub name: String,
    /// Its entry, without settings.
    pub entry: FunctionEntry,
    /// Its settings, as JSON.
    pub settings: String,
}

/// One registered function.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionEntry {
    /// The module's bytes.
    pub wasm: BlobHash,
    /// Their number.
    pub size: u64,
    /// The log index of the upload: it grows with every version.
    pub version: u64,
    /// When it was uploaded, in milliseconds since 1970, by the clock of the node that took it.
    pub uploaded_ms: u64,
    /// Its limits.
    pub limits: FunctionLimits,
    /// Its placement.
    pub options: UploadOptions,
    /// What it finds beside that. Travels by itself: older logs have none.
    #[rkyv(with = rkyv::with::Skip)]
    pub settings: Arc<FunctionSettings>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_back_and_errors_tell_no_secret() {
        let text = r#"{"environment":{"A":"1=2"},"secrets":{"KEY":"hidden"},"directory":"run"}"#;
        let settings = FunctionSettings::from_json(text).unwrap();
        assert_eq!(settings.to_json(), text);
        assert_eq!(FunctionSettings::from_json("{}"), Ok(FunctionSettings::default()));
        for bad in [r#"{"secrets":"hidden"}"#, r#"{"secrets":{"A=":"hidden"}}"#, "hidden"] {
            let why = FunctionSettings::from_json(bad).unwrap_err();
            assert!(!why.contains("hidden"), "{why}");
        }
    }
}
