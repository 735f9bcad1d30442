//! A function's entry in the registry: the hash of its module, its limits, and its settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use super::domain;
use crate::id::{BlobHash, NodeId};

/// The limits of a function, which are set at upload and enforced by the node that runs a call.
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
    /// Maximum linear memory of an instance, in bytes.
    pub memory: u64,
    /// Maximum duration of a call, including the time that it is blocked, in milliseconds.
    pub run_ms: u64,
    /// Maximum size of the output, in bytes.
    pub output: u64,
    /// Maximum size of the log (stdout and stderr together), in bytes.
    pub log: u64,
    /// Maximum number of concurrent instances on one node.
    pub instances: u32,
}

impl FunctionLimits {
    /// The native stack size of every instance, in bytes. The engine supports only one size.
    /// Recursion that fits Linux's 8 MiB must fit, and Cranelift's frames are several times gcc's.
    pub const MAX_STACK: u64 = 64 << 20;
    /// The highest output limit that a function may have, in bytes.
    pub const MAX_OUTPUT: u64 = 1 << 30;
    /// Largest linear memory, in bytes: all of a 32-bit address space.
    pub const MAX_MEMORY: u64 = 4 << 30;
    /// The minimum number of bytes retained of a rank's log, which is a job's main output.
    pub const MIN_RANK_LOG: u64 = 16 << 20;
    /// The minimum number of bytes that a rank may print for a client that follows the running job.
    pub const MIN_RANK_STREAM: u64 = 16 << 30;

    /// The number of bytes retained of a rank's log.
    pub fn rank_log(&self) -> u64 {
        self.log.max(Self::MIN_RANK_LOG)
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
    /// The local node if it has capacity, otherwise the busiest node that has capacity.
    #[default]
    BinPack,
    /// The node with the most free capacity.
    Spread,
    /// A node that has already compiled the module, otherwise as for bin-pack.
    Locality,
}

impl std::str::FromStr for PlacementPolicy {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        match s.trim().to_ascii_lowercase().replace(['-', '_'], "").as_str() {
            "binpack" => Ok(Self::BinPack),
            "spread" => Ok(Self::Spread),
            "locality" => Ok(Self::Locality),
            _ => Err(format!("invalid placement policy `{s}`; use bin-pack, spread or locality")),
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
    pub policy: PlacementPolicy,
    /// How often a call is retried when its node fails. Retries give at-least-once execution.
    pub retries: u32,
    /// The only nodes that may run it; empty means all.
    #[serde(skip)]
    pub pin: Vec<NodeId>,
}

/// The optional settings of a function.
#[derive(
    serde::Serialize, serde::Deserialize, schemars::JsonSchema, Clone, PartialEq, Eq, Debug, Default,
)]
#[serde(default, deny_unknown_fields)]
pub struct FunctionSettings {
    /// Environment variables.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Environment variables whose values are never shown.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// The initial working directory, within the user's files. Empty means the root.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// The network destinations that the function may connect to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network: Vec<String>,
    /// The resolution of the function's clocks, in nanoseconds. 0 means the finest available.
    #[serde(skip_serializing_if = "is_zero")]
    pub clock_resolution_ns: u64,
    /// How long the record of a durable call is retained after it completes, in seconds. 0 means
    /// one day.
    #[serde(skip_serializing_if = "is_zero")]
    pub keep_s: u64,
    /// The outcomes after which a durable call is retried, in addition to the loss of its node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on: Vec<RetryCause>,
    /// The delay before the first of these retries, in milliseconds. It doubles with each retry.
    #[serde(skip_serializing_if = "is_zero")]
    pub backoff_ms: u64,
    /// Whether stdout becomes the call's output if the function does not set an output.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdout_is_output: bool,
    /// Maximum number of threads that run in parallel, up to 4,096. 0 means the node's number of
    /// cores, or a rank's share of them.
    #[serde(skip_serializing_if = "is_zero")]
    pub threads: u32,
    /// Whether the function is a web endpoint.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub http: bool,
    /// Whether the endpoint accepts requests without a token. Requires `http`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub public: bool,
    /// The domain names whose requests the endpoint serves. Requires `http`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
    /// CA certificates in PEM format that the function's HTTPS requests trust, in addition to the
    /// system's.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_certificates: String,
}

/// An outcome after which a durable call is retried.
#[derive(
    serde::Serialize, serde::Deserialize, schemars::JsonSchema, Clone, Copy, PartialEq, Eq, Debug,
)]
#[serde(rename_all = "lowercase")]
pub enum RetryCause {
    /// The call failed with an error, or returned a non-zero result.
    Failure,
    /// The call exceeded its time limit.
    Timeout,
}

impl std::str::FromStr for RetryCause {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "failure" => Ok(Self::Failure),
            "timeout" => Ok(Self::Timeout),
            _ => Err(format!("invalid retry cause `{text}`; use failure or timeout")),
        }
    }
}

/// A day, in seconds.
const SECONDS_PER_DAY: u64 = 24 * 3600;

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl FunctionSettings {
    /// Maximum size of the JSON form, in bytes, because it is part of a Raft log entry.
    pub const MAX_JSON_BYTES: usize = 12 << 10;
    /// Maximum number of concurrent threads of one call, including the main thread.
    pub const MAX_THREADS: u32 = 4_096;
    /// The environment variable with which a job overrides the `threads` setting for its ranks.
    pub const THREADS_VARIABLE: &str = "FAASM_THREADS";

    /// How long the record of a durable call is retained, in milliseconds.
    pub fn retention_ms(&self) -> u64 {
        1000 * if self.keep_s == 0 { SECONDS_PER_DAY } else { self.keep_s }
    }

    /// The stored form. It is JSON so that later versions can add fields.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("settings contain only strings and numbers")
    }

    /// Whether settings that apply only to endpoints are set for another function.
    pub fn lacks_http(&self) -> bool {
        !self.http && (self.public || !self.domains.is_empty())
    }

    /// Brings the domains into normal form and removes duplicates.
    pub fn normalize_domains(&mut self) -> Result<(), domain::InvalidDomain> {
        for text in std::mem::take(&mut self.domains) {
            let name = domain::normalize(&text)?;
            if !self.domains.contains(&name) {
                self.domains.push(name);
            }
        }
        Ok(())
    }

    /// Parses and validates the stored form. Errors never quote a value, which could be a secret.
    pub fn from_json(text: &str) -> Result<Self, String> {
        if text.len() > Self::MAX_JSON_BYTES {
            let (len, max) = (text.len(), Self::MAX_JSON_BYTES);
            return Err(format!("the function settings take {len} bytes, but the limit is {max}"));
        }
        let mut settings: Self = serde_json::from_str(text).map_err(|error| {
            format!("invalid function settings at line {}, column {}", error.line(), error.column())
        })?;
        settings.normalize_domains().map_err(|error| error.to_string())?;
        if settings.threads > Self::MAX_THREADS {
            return Err(format!("the number of threads must be at most {}", Self::MAX_THREADS));
        }
        let names = settings.environment.keys().chain(settings.secrets.keys());
        let is_name = |name: &&String| !name.is_empty() && !name.contains(['=', '\0']);
        if let Some(name) = names.clone().find(|name| !is_name(name)) {
            return Err(format!("invalid environment variable name {name:?}"));
        }
        let mut values = settings.environment.values().chain(settings.secrets.values());
        match values.any(|value| value.contains('\0')) {
            true => Err("the value of an environment variable contains a NUL".into()),
            false => Ok(settings),
        }
    }
}

/// The registration of a function that has settings.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionPut {
    pub user: String,
    pub name: String,
    /// The entry, without its settings.
    pub entry: FunctionEntry,
    /// The settings, as JSON.
    pub settings: String,
}

/// One registered function.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FunctionEntry {
    /// The hash of the module.
    pub wasm: BlobHash,
    /// The size of the module, in bytes.
    pub size: u64,
    /// The log index of the upload, which increases with every version.
    pub version: u64,
    /// The time of the upload, in milliseconds since 1970 by the clock of the receiving node.
    pub uploaded_ms: u64,
    pub limits: FunctionLimits,
    pub options: UploadOptions,
    /// Serialized separately, because entries in existing logs do not have this field.
    #[rkyv(with = rkyv::with::Skip)]
    pub settings: Arc<FunctionSettings>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip_and_errors_leak_no_secrets() {
        let text = r#"{"environment":{"A":"1=2"},"secrets":{"KEY":"hidden"},"directory":"run"}"#;
        let settings = FunctionSettings::from_json(text).unwrap();
        assert_eq!(settings.to_json(), text);
        assert_eq!(FunctionSettings::from_json("{}"), Ok(FunctionSettings::default()));
        for bad in [r#"{"secrets":"hidden"}"#, r#"{"secrets":{"A=":"hidden"}}"#, "hidden"] {
            let reason = FunctionSettings::from_json(bad).unwrap_err();
            assert!(!reason.contains("hidden"), "{reason}");
        }
    }
}
