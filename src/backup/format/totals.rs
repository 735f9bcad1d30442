//! Counts the objects in a backup.

use faasm_util::plural::counted;
use serde::Serialize;

use super::record::{BackupCallState, BackupRecord};

/// What a backup contains.
#[derive(Serialize, Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BackupTotals {
    pub users: u64,
    /// Named secrets.
    pub secrets: u64,
    pub functions: u64,
    pub versions: u64,
    pub actors: u64,
    pub values: u64,
    /// Files and links.
    pub files: u64,
    pub schedules: u64,
    /// Durable calls.
    pub calls: u64,
    /// The durable calls that were running.
    pub running_calls: u64,
    /// Whether the actors are of one instant.
    #[serde(skip)]
    pub has_actor_cut: bool,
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
            R::ActorCut => self.has_actor_cut = true,
            R::CloseActor => self.actors += 1,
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
        let mut parts = vec![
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
        parts.extend((self.actors > 0).then(|| counted(self.actors, "actor")));
        f.write_str(&parts.join(", "))
    }
}
