//! The one mutable value of a job with checkpoints. It is exempt from the quota.

use faasm_types::id::{CallId, NodeId};
use faasm_wire::function::versions::StoredVersion;
use faasm_wire::function::{FunctionEntry, StoredBlob};
use faasm_wire::jobs::checkpoints::{CheckpointHistory, ImagePart};
use faasm_wire::state::{MAX_FRAGMENT, ValueVersion, WriteCondition};
use serde::{Deserialize, Serialize};

use crate::error::JobStoreError;
use crate::values::StoredJob;

/// How often a change of the retention is tried, because it may race with the launcher's writes.
const RETENTION_TRIES: u32 = 3;

/// What an attempt needs from its predecessors. It is JSON, so that fields can be added.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobHeader {
    /// The only attempt that may write it.
    pub attempt: u32,
    /// The version that the job started with, whether or not the registry still has it.
    pub version: StoredVersion,
    /// That version's module, rewritten so that its stack can be saved.
    pub module: StoredBlob,
    /// The key of the images, encrypted with the cluster key, if the function has secrets.
    pub key: Option<String>,
    /// The node of each rank when the program started, or empty before that.
    pub layout: Vec<NodeId>,
    /// The memory of each rank at the last checkpoint, in bytes, or empty before the first.
    pub memory: Vec<u64>,
    /// The index of the launcher's image in the last checkpoint.
    pub checkpoint: Option<ImagePart>,
    /// How the last attempt that started ranks has ended, or would have if its launcher is lost.
    pub end: Option<AttemptEnd>,
    /// Whether the client may fetch the job's files after it has completed.
    pub retains_files: bool,
    pub history: CheckpointHistory,
    /// The call of `attempt`, if that continues the call whose id names the header.
    #[serde(
        default,
        with = "faasm_wire::optional_call_id",
        skip_serializing_if = "Option::is_none"
    )]
    pub owner: Option<CallId>,
    #[serde(default, skip_serializing_if = "CheckpointRetention::is_never")]
    pub retention: CheckpointRetention,
}

/// Whether the last checkpoint outlives its job. It only moves down this list, until another job
/// continues from the checkpoint.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointRetention {
    /// A node of version 0.4 may delete the images once the job has completed.
    #[default]
    Never,
    AfterFailure,
    AfterFailureOrCancellation,
    /// The job has failed. Another job that lacks quota may discard the checkpoint.
    Kept {
        /// In milliseconds since 1970.
        since_ms: u64,
    },
    /// The images may have been deleted.
    Discarded,
}

impl CheckpointRetention {
    fn is_never(&self) -> bool {
        *self == Self::Never
    }
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct AttemptEnd {
    /// A clause, such as `node n2 is draining`.
    pub reason: String,
    /// Whether the ranks did nothing after the last checkpoint.
    pub planned: bool,
}

impl JobHeader {
    /// The header of a job that has not run yet.
    pub fn new(attempt: u32, entry: &FunctionEntry, module: StoredBlob) -> Self {
        let (key, layout, memory, checkpoint, end, retains_files, history) = Default::default();
        let version = entry.into();
        Self {
            attempt,
            version,
            module,
            key,
            layout,
            memory,
            checkpoint,
            end,
            retains_files,
            history,
            owner: None,
            retention: CheckpointRetention::Never,
        }
    }
}

impl StoredJob {
    /// Returns `None` if the job has not started, or has been freed.
    pub async fn header(&self) -> Result<Option<JobHeader>, JobStoreError> {
        Ok(self.read_header().await?.map(|(_, header)| header))
    }

    /// Writes the header of a job that has none.
    pub async fn create(&self, header: &JobHeader) -> Result<(), JobStoreError> {
        self.write_header(header, WriteCondition::Missing).await
    }

    /// Fences all earlier attempts, and returns the header if there is one. `call` is the job of
    /// `attempt`, which may continue the one that wrote the header.
    pub async fn claim(
        &self,
        call: CallId,
        attempt: u32,
    ) -> Result<Option<JobHeader>, JobStoreError> {
        let owner = (call != self.call).then_some(call);
        let Some((version, mut header)) = self.read_header().await? else {
            return owner.map_or(Ok(None), |_| Err(JobStoreError::Discarded));
        };
        if header.attempt >= attempt {
            return Err(JobStoreError::Superseded);
        }
        if header.retention == CheckpointRetention::Discarded {
            return Err(JobStoreError::Discarded);
        }
        if header.owner != owner {
            header.owner = owner;
            header.retention = CheckpointRetention::AfterFailure;
            header.retains_files = false;
            header.history.storage = Some(self.call);
        }
        header.attempt = attempt;
        self.write_header(&header, WriteCondition::Version(version)).await?;
        Ok(Some(header))
    }

    /// Replaces the header of the same attempt, but does not lower its retention. After a success, no
    /// earlier write can take effect.
    pub async fn update(&self, header: &JobHeader) -> Result<(), JobStoreError> {
        match self.read_header().await? {
            Some((version, stored)) if stored.attempt == header.attempt => {
                let retention = header.retention.max(stored.retention);
                let header = JobHeader { retention, ..header.clone() };
                self.write_header(&header, WriteCondition::Version(version)).await
            }
            _ => Err(JobStoreError::Superseded),
        }
    }

    /// Raises the retention of the header, if there is one. Fails if an attempt after `last_attempt`
    /// has claimed it.
    pub async fn raise_retention(
        &self,
        last_attempt: u32,
        retention: CheckpointRetention,
    ) -> Result<(), JobStoreError> {
        let mut tries = 0;
        loop {
            let Some((version, header)) = self.read_header().await? else { return Ok(()) };
            if header.attempt > last_attempt {
                return Err(JobStoreError::Superseded);
            }
            if header.retention >= retention {
                return Ok(());
            }
            let header = JobHeader { retention, ..header };
            tries += 1;
            match self.write_header(&header, WriteCondition::Version(version)).await {
                Err(JobStoreError::Unavailable(_)) if tries < RETENTION_TRIES => {}
                written => return written,
            }
        }
    }

    /// Keeps other jobs from continuing this one, before its images are deleted. A full disk does not
    /// prevent that deletion, because a job that continues nevertheless finds that parts are missing.
    pub async fn mark_discarded(&self, last_attempt: u32) -> Result<(), JobStoreError> {
        match self.raise_retention(last_attempt, CheckpointRetention::Discarded).await {
            Err(JobStoreError::DiskFull) => Ok(()),
            marked => marked,
        }
    }

    /// Deletes the header, by which the job's other values are found.
    pub async fn delete_header(&self) -> Result<(), JobStoreError> {
        Ok(self.delete(self.header_key()).await?)
    }

    async fn read_header(&self) -> Result<Option<(ValueVersion, JobHeader)>, JobStoreError> {
        let found = self.read(self.header_key(), MAX_FRAGMENT as u64).await?;
        let Some((version, json)) = found else { return Ok(None) };
        let malformed = |_| JobStoreError::Corrupt("its header is malformed");
        Ok(Some((version, serde_json::from_slice(&json).map_err(malformed)?)))
    }

    async fn write_header(
        &self,
        header: &JobHeader,
        condition: WriteCondition,
    ) -> Result<(), JobStoreError> {
        let json = serde_json::to_vec(header).expect("a header is representable as JSON");
        Ok(self.write(self.header_key(), json.into(), condition).await?)
    }
}
