//! The headers and JSON responses about backups and restores.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The request header that carries the backup key.
pub const KEY_HEADER: &str = "faasm-backup-key";
/// A request with this header gets the same header in its response, with [`RESTORE_INCOMPLETE`] if
/// a restore into the cluster has begun and not completed.
pub const RESTORE_HEADER: &str = "faasm-restore";
pub const RESTORE_INCOMPLETE: &str = "incomplete";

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_accepts_a_backup_only_if_it_is_empty_or_was_restoring_it() {
        assert_eq!(RestoreStatusView::default().obstacle("a", true), None);
        let used = RestoreStatusView { content: Some("the user u".into()), ..Default::default() };
        assert!(used.obstacle("a", true).unwrap().contains("the user u"));
        let interrupted =
            RestoreStatusView { backup: Some("a".into()), with_secrets: true, ..used };
        assert_eq!(interrupted.obstacle("a", true), None);
        assert!(
            interrupted.obstacle("a", false).is_some() && interrupted.obstacle("b", true).is_some()
        );
        assert!(RestoreStatusView { complete: true, ..interrupted }.obstacle("a", true).is_some());
    }
}
