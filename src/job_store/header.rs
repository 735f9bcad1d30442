//! The one mutable value of a job with checkpoints. It is exempt from the quota.

use faasm_types::id::NodeId;
use faasm_wire::function::versions::StoredVersion;
use faasm_wire::function::{FunctionEntry, StoredBlob};
use faasm_wire::jobs::checkpoints::{CheckpointHistory, ImagePart};
use faasm_wire::state::{MAX_FRAGMENT, ValueVersion, WriteCondition};
use serde::{Deserialize, Serialize};

use crate::error::JobStoreError;
use crate::values::StoredJob;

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

    /// Fences all earlier attempts, and returns the header if there is one.
    pub async fn claim(&self, attempt: u32) -> Result<Option<JobHeader>, JobStoreError> {
        let Some((version, header)) = self.read_header().await? else { return Ok(None) };
        if header.attempt >= attempt {
            return Err(JobStoreError::Superseded);
        }
        let header = JobHeader { attempt, ..header };
        self.write_header(&header, WriteCondition::Version(version)).await?;
        Ok(Some(header))
    }

    /// Replaces the header of the same attempt. After a success, no earlier write can take effect.
    pub async fn update(&self, header: &JobHeader) -> Result<(), JobStoreError> {
        match self.read_header().await? {
            Some((version, stored)) if stored.attempt == header.attempt => {
                self.write_header(header, WriteCondition::Version(version)).await
            }
            _ => Err(JobStoreError::Superseded),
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
