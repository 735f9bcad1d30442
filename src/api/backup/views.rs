//! The JSON responses about backups and restores.

use faasm_util::plural::counted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::record::{BackupCallState, BackupRecord};

/// A request with this header gets the same header in its response, with [`RESTORE_INCOMPLETE`] if
/// a restore into the cluster has begun and not completed.
pub const RESTORE_HEADER: &str = "faasm-restore";
pub const RESTORE_INCOMPLETE: &str = "incomplete";

/// What a backup contains.
#[derive(Serialize, Deserialize, JsonSchema, Debug, Clone, Copy, PartialEq, Eq, Default)]
#[serde(default)]
pub struct BackupTotals {
    pub users: u64,
    /// Named secrets.
    pub secrets: u64,
    pub functions: u64,
    pub versions: u64,
    pub values: u64,
    /// Files and links.
    pub files: u64,
    pub schedules: u64,
    /// Durable calls.
    pub calls: u64,
    /// The durable calls that were running.
    pub running_calls: u64,
}

impl BackupTotals {
    pub fn add(&mut self, record: &BackupRecord) {
        use BackupRecord as R;
        match record {
            R::User(_) => self.users += 1,
            R::Secret { .. } => self.secrets += 1,
            R::Version { current, .. } => {
                self.versions += 1;
                self.functions += u64::from(*current);
            }
            R::Value { .. } | R::CloseValue { .. } => self.values += 1,
            R::File { .. } | R::CloseFile { .. } | R::Symlink { .. } | R::HardLink { .. } => {
                self.files += 1;
            }
            R::Call(call) if !call.schedule.is_empty() => self.schedules += 1,
            R::Call(call) => {
                self.calls += 1;
                self.running_calls += u64::from(call.state == BackupCallState::Running);
            }
            _ => {}
        }
    }
}

impl std::fmt::Display for BackupTotals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parts = [
            counted(self.users, "user"),
            counted(self.secrets, "secret"),
            format!(
                "{} ({})",
                counted(self.functions, "function"),
                counted(self.versions, "version")
            ),
            counted(self.values, "value"),
            counted(self.files, "file"),
            counted(self.schedules, "schedule"),
            counted(self.calls, "durable call"),
        ];
        f.write_str(&parts.join(", "))
    }
}

/// Whether a backup can be restored into a cluster.
#[derive(Serialize, Deserialize, JsonSchema, Debug, Clone, PartialEq, Eq, Default)]
#[serde(default)]
pub struct RestoreStatusView {
    /// Something that the cluster contains. Absent if the cluster is empty.
    pub content: Option<String>,
    /// The id of the backup whose restore began last.
    pub backup: Option<String>,
    /// Whether that restore includes the secrets.
    pub with_secrets: bool,
    /// Whether that restore has completed.
    pub complete: bool,
    /// Why that restore failed, if the node could record it.
    pub error: Option<String>,
    /// The warnings of that restore so far.
    pub warnings: Vec<String>,
}

impl RestoreStatusView {
    /// Why this backup cannot be restored, if so. A cluster must be empty, except for what an
    /// interrupted restore of the same backup has left.
    pub fn obstacle(&self, backup: &str, with_secrets: bool) -> Option<String> {
        let content = self.content.as_ref()?;
        let is_same = self.backup.as_deref() == Some(backup);
        Some(match (&self.backup, self.complete) {
            (Some(_), false) if is_same && self.with_secrets == with_secrets => return None,
            (Some(_), false) if is_same => format!(
                "the interrupted restore of this backup began {} --without-secrets; continue it in \
                 the same way, or restore into a new cluster",
                if self.with_secrets { "without the option" } else { "with the option" }
            ),
            (Some(other), false) => format!(
                "the cluster is not empty: the restore of another backup ({other}) has not \
                 completed; run that one again, or restore into a new cluster"
            ),
            (Some(_), true) if is_same => {
                "the cluster is not empty: this backup has already been restored into it".to_owned()
            }
            _ => format!("the cluster is not empty: it has {content}; restore into a new cluster"),
        })
    }
}

/// The result of a restore.
#[derive(Serialize, Deserialize, JsonSchema, Debug, Clone, PartialEq, Eq, Default)]
#[serde(default)]
pub struct RestoredView {
    /// Whether it continued an interrupted restore.
    pub resumed: bool,
    /// What differs from the cluster that was backed up.
    pub warnings: Vec<String>,
}

/// The response to the report that a backup was stored.
#[derive(Serialize, Deserialize, JsonSchema, Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupStoredView {
    /// The time that was recorded, in milliseconds since 1970.
    pub stored_ms: u64,
}
