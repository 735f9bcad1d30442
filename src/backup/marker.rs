//! Records in the cluster which backup is being restored and how far that has come, so that an
//! interrupted restore can be told from a cluster that is in use.

use std::time::Duration;

use faasm_api::backup::RestoreStatusView;
use faasm_consensus::membership::users::FIRST_ADMIN;
use faasm_files::FileTrees;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_state::global::StateError;
use faasm_state::stream::{GlobalValue, ValueCommit, ValueWriter};
use faasm_wire::calls::records::RowPhase;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{ByteExtent, MAX_FRAGMENT, OpRejection, WriteCondition};
use serde::{Deserialize, Serialize};

use crate::error::{BackupError, file_error, state_error};
use crate::shared::{catch_up, list_values, tree_owners};
use crate::{actors, calls};

/// How often a restore checks that no other has taken over.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a restore waits for an earlier one to notice that it has been taken over.
pub const TAKEOVER_DELAY: Duration = Duration::from_secs(10);
/// How often a compare-and-set is tried. A restore writes the marker at most seven times, so this
/// outlasts two that are running.
const MAX_ATTEMPTS: usize = 16;
const WHAT: &str = "the status of the restore";

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq, Default)]
pub struct RestoreMarker {
    pub backup: String,
    /// Identifies the request that is restoring it.
    pub owner: u64,
    pub with_secrets: bool,
    /// The number of sections that are complete. They are never restored again, because functions
    /// may have changed the data since.
    pub sections: usize,
    pub complete: bool,
    pub error: Option<String>,
    /// Whether the error was an outage, after which writes may still be in flight.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub indeterminate: bool,
    /// Those of the complete sections.
    pub warnings: Vec<String>,
}

/// The result of [`StoredMarker::claim`].
#[derive(Debug)]
pub struct RestoreClaim {
    pub marker: RestoreMarker,
    /// Whether it continues an interrupted restore.
    pub resumed: bool,
    /// Whether the previous owner may still be writing.
    pub is_takeover: bool,
}

/// The marker is a value with a key that users can neither list nor write.
pub struct StoredMarker {
    value: GlobalValue,
    /// Makes a write fail if the marker has changed since it was last read or written.
    condition: WriteCondition,
    marker: Option<RestoreMarker>,
}

impl StoredMarker {
    pub async fn load(handles: &NodeHandles) -> Result<Self, BackupError> {
        let key = StateKey { user: FIRST_ADMIN.into(), key: format!("{FILE_KEY_PREFIX}restore") };
        Self::read(GlobalValue::new(handles.state.global(), key)).await
    }

    async fn read(value: GlobalValue) -> Result<Self, BackupError> {
        match value.read_first(ByteExtent { off: 0, len: MAX_FRAGMENT as u64 }).await {
            Ok(found) => {
                let marker =
                    serde_json::from_slice(&found.bytes).map_err(ComponentError::internal)?;
                Ok(Self { value, condition: WriteCondition::Version(found.version), marker })
            }
            Err(StateError::Rejected(OpRejection::Missing)) => {
                Ok(Self { value, condition: WriteCondition::Missing, marker: None })
            }
            Err(error) => Err(state_error(WHAT, &error)),
        }
    }

    /// Writes the marker. If it has changed, reloads it instead and returns `false`.
    async fn compare_and_set(&mut self, marker: &RestoreMarker) -> Result<bool, BackupError> {
        let json = serde_json::to_vec(marker).expect("a marker is representable as JSON");
        let mut writer = ValueWriter::new(self.value.clone(), 0);
        writer.write_fragment(json.into(), ()).await.map_err(|error| state_error(WHAT, &error))?;
        match writer.commit(ValueCommit { replace: true, condition: self.condition }).await {
            Ok(written) => {
                self.condition = WriteCondition::Version(written.version);
                self.marker = Some(marker.clone());
                Ok(true)
            }
            Err(error) => self.reload_after(error).await.map(|()| false),
        }
    }

    /// Reloads the marker if a write failed because of its condition. Returns any other error.
    async fn reload_after(&mut self, error: StateError) -> Result<(), BackupError> {
        let StateError::Rejected(OpRejection::Mismatch(_) | OpRejection::Missing) = error else {
            return Err(state_error(WHAT, &error));
        };
        *self = Self::read(self.value.clone()).await?;
        Ok(())
    }

    /// Becomes the owner of the restore, unless the cluster's `content` is an obstacle. The node of
    /// an interrupted attempt may still be writing the marker, so a conflict repeats the decision.
    pub async fn claim<F: Future<Output = Result<Option<String>, BackupError>>>(
        &mut self,
        backup: String,
        with_secrets: bool,
        content: impl Fn() -> F,
    ) -> Result<RestoreClaim, BackupError> {
        let new =
            RestoreMarker { backup, owner: rand::random(), with_secrets, ..Default::default() };
        for _ in 0..MAX_ATTEMPTS {
            let status = self.status(content().await?);
            if let Some(obstacle) = status.obstacle(&new.backup, with_secrets) {
                return Err(BackupError::NotEmpty(obstacle));
            }
            let is_takeover =
                self.incomplete().is_some_and(|it| it.error.is_none() || it.indeterminate);
            // Whatever the marker says, nothing has been restored into a cluster that is empty.
            let earlier = self.marker.clone().filter(|_| status.content.is_some());
            let resumed = earlier.is_some();
            let (sections, warnings) =
                earlier.map_or((0, Vec::new()), |it| (it.sections, it.warnings));
            let marker = RestoreMarker { sections, warnings, ..new.clone() };
            if self.compare_and_set(&marker).await? {
                return Ok(RestoreClaim { marker, resumed, is_takeover });
            }
        }
        Err(BackupError::Superseded)
    }

    /// Updates the marker of an incomplete restore for its owner. That may conflict with the
    /// owner's own previous write, if it was applied but not acknowledged.
    pub async fn store(&mut self, marker: &RestoreMarker) -> Result<(), BackupError> {
        for _ in 0..MAX_ATTEMPTS {
            if self.incomplete().is_none_or(|stored| stored.owner != marker.owner) {
                break;
            }
            if self.compare_and_set(marker).await? {
                return Ok(());
            }
        }
        Err(BackupError::Superseded)
    }

    /// Forgets an incomplete restore. One that is still running fails within a second.
    async fn abandon(mut self) -> Result<String, BackupError> {
        for _ in 0..MAX_ATTEMPTS {
            let Some(marker) = self.incomplete() else {
                return Err(BackupError::NotRestoring);
            };
            let deleted = self.value.delete(self.condition).await;
            match deleted {
                Ok(_) => return Ok(marker.backup.clone()),
                Err(error) => self.reload_after(error).await?,
            }
        }
        Err(BackupError::Superseded)
    }

    /// The marker, if its restore has not completed.
    pub fn incomplete(&self) -> Option<&RestoreMarker> {
        self.marker.as_ref().filter(|marker| !marker.complete)
    }

    fn status(&self, content: Option<String>) -> RestoreStatusView {
        let Some(marker) = self.marker.clone() else {
            return RestoreStatusView { content, ..Default::default() };
        };
        let RestoreMarker { backup, with_secrets, complete, error, warnings, .. } = marker;
        RestoreStatusView { content, backup: Some(backup), with_secrets, complete, error, warnings }
    }
}

/// Whether a restore has begun and not completed.
pub async fn is_restoring(handles: &NodeHandles) -> Result<bool, BackupError> {
    Ok(StoredMarker::load(handles).await?.incomplete().is_some())
}

/// Whether the cluster is empty, and how its last restore ended.
pub async fn restore_status(handles: &NodeHandles) -> Result<RestoreStatusView, BackupError> {
    Ok(StoredMarker::load(handles).await?.status(find_content(handles).await?))
}

/// Gives up an incomplete restore, and returns the id of its backup.
pub async fn abandon_restore(handles: &NodeHandles) -> Result<String, BackupError> {
    StoredMarker::load(handles).await?.abandon().await
}

/// Returns once `owner` can no longer confirm that it owns the marker. A node goes on with the
/// data that it has buffered when its client is killed, and its writes must not mix with those of
/// the next attempt.
pub async fn wait_for_takeover(handles: &NodeHandles, owner: u64) -> BackupError {
    loop {
        tokio::time::sleep(OWNER_CHECK_INTERVAL).await;
        match StoredMarker::load(handles).await.map(|stored| stored.marker) {
            Ok(Some(marker)) if marker.owner == owner => {}
            Ok(_) => return BackupError::TakenOver,
            Err(error) => return error,
        }
    }
}

/// Describes something that a new cluster does not have. Records of completed calls do not count.
pub async fn find_content(handles: &NodeHandles) -> Result<Option<String>, BackupError> {
    catch_up(handles).await?;
    if let Some(user) = handles.consensus.users().all().keys().find(|it| it.as_str() != FIRST_ADMIN)
    {
        return Ok(Some(format!("the user {user}")));
    }
    if let Some((function, _)) = handles.consensus.functions(None).first() {
        return Ok(Some(format!("the function {function}")));
    }
    if let Some(secret) = handles.consensus.export_secrets().await?.first() {
        return Ok(Some(format!("the secret {}/{}", secret.user, secret.name)));
    }
    if let Some(value) = list_values(handles, "", None).await?.first() {
        return Ok(Some(format!("the value {:?}", value.key.to_string())));
    }
    if let Some(actor) = actors::list(handles, None, 1).await?.actors.first() {
        return Ok(Some(format!("the actor {}", actor.id())));
    }
    for user in tree_owners(handles).await? {
        let mount = handles.files.user_tree(&user);
        mount.refresh().await.map_err(|error| file_error(&user, error))?;
        let root = faasm_files::change::ROOT;
        if mount.with_tree(|tree| tree.directory(root).is_ok_and(|names| !names.is_empty())) {
            return Ok(Some(format!("files of {user}")));
        }
    }
    for schedules in [true, false] {
        let phases = vec![RowPhase::Waiting, RowPhase::Running];
        if let Some(row) = calls::list(handles, (schedules, phases), None).await?.first() {
            return Ok(Some(match schedules {
                true => format!("the schedule {}/{}", row.user, row.schedule),
                false => format!("the unfinished call {}", row.call),
            }));
        }
    }
    Ok(None)
}

#[cfg(test)]
#[path = "marker_tests.rs"]
mod tests;
