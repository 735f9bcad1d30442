//! The records of a backup. Each is JSON, and some have a binary payload.
//!
//! Released backups must stay readable, so fields and variants are never renamed or removed, and a
//! new field has a default.

use std::collections::BTreeMap;

use faasm_actor_store::ActorManifest;
use faasm_types::id::BlobHash;
use faasm_wire::actors::ActorKey;
use faasm_wire::calls::record_details::RecordDetails;
use faasm_wire::function::versions::StoredVersion;
use faasm_wire::users::token_scope::TokenScope;
use faasm_wire::users::{UserQuotas, UserRole, UserSettings};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum BackupSection {
    /// Schedules and durable calls.
    Calls,
    /// Users and their secrets.
    Users,
    /// Function versions, each after the blobs that it needs.
    Functions,
    /// Actors, values and files.
    Data,
}

impl BackupSection {
    /// Calls are read first, so that the backup has the effects of every call that it shows as
    /// completed.
    pub const BACKUP_ORDER: [Self; 4] = [Self::Calls, Self::Users, Self::Functions, Self::Data];
    /// Data is restored before the functions that could change it, and calls last, because they
    /// start at once.
    pub const RESTORE_ORDER: [Self; 4] = [Self::Users, Self::Data, Self::Functions, Self::Calls];
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum BackupRecord {
    Header(BackupHeader),
    Section(BackupSection),
    SectionEnd,
    End,
    /// The node could not complete the backup. Nothing follows.
    Failure {
        message: String,
        /// Whether the cause is an outage, so that another attempt may succeed.
        #[serde(default)]
        is_outage: bool,
    },

    /// Something that the cluster has lost, and that the backup therefore lacks.
    Missing(MissingItem),

    /// Followed by its input, output and log, as one sequence of `CallData` payloads.
    Call(Box<BackupCall>),
    CallData,

    User(Box<BackupUser>),
    /// The payload is the value.
    Secret {
        user: String,
        name: String,
        updated_ms: u64,
    },

    /// The payload is a part of a module, a layer or a snapshot. The parts are consecutive.
    Blob {
        hash: BlobHash,
        size: u64,
        encrypted: bool,
    },
    /// The payload is the JSON of [`VersionSecrets`], or empty if there are none.
    Version {
        user: String,
        name: String,
        current: bool,
        version: Box<StoredVersion>,
    },

    /// Precedes the actors if all are of one instant. Release 0.4 cannot read their records.
    ActorCut,
    /// Begins an actor. The payload is the key of its records, or empty if they are not encrypted.
    OpenActor(Box<BackupActor>),
    /// The payload is the next part of the open actor's records, as they are stored.
    ActorData,
    CloseActor,
    /// Ends what remains of an actor that has deleted itself, so that it recognizes duplicates.
    CloseDeletedActor,

    /// A whole value, which consists of the payload and zeros up to its size.
    Value {
        user: String,
        key: String,
        size: u64,
    },
    /// Begins a value that is empty until `Data` and `Elements` fill it.
    OpenValue {
        user: String,
        key: String,
    },
    /// The payload consists of appended elements of these lengths.
    Elements {
        offset: u64,
        lengths: Vec<u32>,
    },
    CloseValue {
        size: u64,
    },

    /// Begins the files of a user. `id` identifies the root directory.
    Tree {
        user: String,
        id: u64,
        attributes: BackupAttributes,
    },
    Directory {
        entry: BackupName,
        attributes: BackupAttributes,
    },
    Symlink {
        entry: BackupName,
        attributes: BackupAttributes,
        target: String,
    },
    /// Another name of the earlier entry with the same id.
    HardLink {
        entry: BackupName,
    },
    /// A whole file, whose content is the payload.
    File {
        entry: BackupName,
        attributes: BackupAttributes,
    },
    /// Begins a file that is empty until `Data` fills it.
    OpenFile {
        entry: BackupName,
    },
    /// Discards the data of the open file from this offset on.
    Truncate {
        size: u64,
    },
    CloseFile {
        size: u64,
        attributes: BackupAttributes,
    },

    /// Writes the payload to the open value or file, replacing any earlier data in that range.
    Data {
        offset: u64,
    },
    /// Deletes the open actor, value or file, which changed or disappeared while it was read.
    Discard,
}

impl BackupRecord {
    /// Whether its payload, unless that is empty, is encrypted with the backup key.
    pub(super) fn is_confidential(&self) -> bool {
        matches!(
            self,
            Self::Secret { .. }
                | Self::OpenActor(_)
                | Self::Version { .. }
                | Self::Blob { encrypted: true, .. }
        )
    }
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct BackupHeader {
    /// 128 random bits, in hexadecimal.
    pub id: String,
    /// The name of the cluster.
    pub cluster: String,
    /// When the backup began, in milliseconds since 1970.
    pub created_ms: u64,
    /// The release of the node that wrote it.
    pub release: String,
    pub key_id: String,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct MissingItem {
    /// For example, `version 2 of alice/f`.
    pub what: String,
    pub reason: String,
    /// The blob that is lost, if that is the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blob: Option<BlobHash>,
}

impl MissingItem {
    /// An item that fails its checksums on every running replica.
    pub fn damaged(what: String) -> Self {
        let reason = "it is damaged, and no running node has an intact copy".to_owned();
        Self { what, reason, blob: None }
    }
}

impl std::fmt::Display for MissingItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the backup lacks {}: {}", self.what, self.reason)
    }
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq)]
pub struct BackupUser {
    pub name: String,
    pub role: UserRole,
    pub quotas: UserQuotas,
    pub settings: UserSettings,
    /// The ids of the user's schedules and idempotent calls are derived from this.
    pub created_ms: u64,
    pub tokens: Vec<BackupToken>,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq)]
pub struct BackupToken {
    /// In hexadecimal.
    pub hash: String,
    pub label: String,
    pub created_ms: u64,
    /// 0 for never.
    pub expires_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<TokenScope>,
}

/// The confidential settings of a function version.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Default)]
#[serde(default)]
pub struct VersionSecrets {
    /// Environment variables.
    pub secrets: BTreeMap<String, String>,
    /// The key of its snapshot.
    pub image_key: String,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct BackupActor {
    /// `USER/NAME`.
    pub function: String,
    pub key: ActorKey,
    pub manifest: ActorManifest,
}

/// A directory entry. Ids are unique within a tree, and a parent precedes its entries.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct BackupName {
    pub id: u64,
    pub parent: u64,
    pub name: String,
}

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupAttributes {
    pub mode: u32,
    pub accessed_ns: u64,
    pub modified_ns: u64,
}

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum BackupCallState {
    /// Queued or delayed, or a schedule.
    Waiting,
    Running,
    Completed,
}

/// A durable call or a schedule.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq)]
pub struct BackupCall {
    pub id: String,
    pub user: String,
    pub function: String,
    /// The name, if it is a schedule.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    pub state: BackupCallState,
    pub requested_us: u64,
    pub due_ms: u64,
    pub ended_ms: u64,
    pub retention_ms: u64,
    pub fencing_token: u32,
    pub prior_attempts: u32,
    pub coordinator: u64,
    /// How to run it. A call that has succeeded has none.
    pub spec: Option<serde_json::Value>,
    pub outcome: Option<BackupOutcome>,
    pub input_len: u64,
    pub output_len: u64,
    pub log_len: u64,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct BackupOutcome {
    pub result: BackupResult,
    pub node: Option<u64>,
    pub attempt: u32,
    pub accepted_us: u64,
    pub started_us: u64,
    pub ended_us: u64,
    /// The W3C trace id, in hexadecimal.
    pub trace: String,
    /// Node, function, number of calls and their run time in microseconds.
    pub work: Vec<(u64, String, u64, u64)>,
    pub job: Option<BackupJob>,
    #[serde(default)]
    pub details: RecordDetails,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum BackupResult {
    Returned(u8),
    /// `code` is a name such as `FAASM_EFAILED`.
    Error {
        code: String,
        detail: String,
    },
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct BackupJob {
    pub ranks: u32,
    pub attempt: u32,
    pub note: String,
    /// Each node with its number of ranks.
    pub nodes: Vec<(u64, u32)>,
    /// Sender, receiver, messages and bytes.
    pub traffic: Vec<(u64, u64, u64, u64)>,
    /// Whether senders and receivers are nodes instead of ranks.
    pub by_node: bool,
}
