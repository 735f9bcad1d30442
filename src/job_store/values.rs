//! The keys of a job's values, and reads and writes of whole values.

use std::sync::Arc;

use bytes::Bytes;
use faasm_state::global::{GlobalTier, StateError};
use faasm_state::stream::{GlobalValue, ValueCommit, ValueWriter};
use faasm_types::id::CallId;
use faasm_wire::jobs::checkpoints::{CheckpointId, ImagePart};
use faasm_wire::state::shards::{FILE_KEY_PREFIX, JOB_HEADER_PREFIX, StateKey};
use faasm_wire::state::{ByteExtent, MAX_FRAGMENT, OpRejection, ValueVersion, WriteCondition};

/// The values of one job. Cheap to clone.
#[derive(Clone)]
pub struct StoredJob {
    pub(crate) global: Arc<dyn GlobalTier>,
    pub(crate) user: Arc<str>,
    /// The job that created the values. Those that continue it use the same ones.
    pub call: CallId,
}

impl StoredJob {
    pub(crate) fn header_key(&self) -> String {
        format!("{JOB_HEADER_PREFIX}{}", self.call)
    }

    /// The job's file trees have this prefix too, so their sweep also finds parts that were missed.
    pub(crate) fn prefix(&self) -> String {
        format!("{FILE_KEY_PREFIX}job-{}-", self.call)
    }

    pub(crate) fn image_prefix(&self) -> String {
        format!("{}image/", self.prefix())
    }

    /// These prefixes sort like their checkpoints.
    pub(crate) fn checkpoint_prefix(&self, id: CheckpointId) -> String {
        format!("{}{:08x}-{:08x}-", self.image_prefix(), id.attempt, id.round)
    }

    pub(crate) fn part_key(&self, part: &ImagePart) -> String {
        format!("{}{:x}-{:x}", self.checkpoint_prefix(part.checkpoint), part.writer, part.number)
    }

    fn value(&self, key: String) -> GlobalValue {
        GlobalValue::new(self.global.clone(), StateKey { user: self.user.to_string(), key })
    }

    /// Reads the first `max_len` bytes of a value, or returns `None` if it does not exist.
    pub(crate) async fn read(
        &self,
        key: String,
        max_len: u64,
    ) -> Result<Option<(ValueVersion, Bytes)>, StateError> {
        let value = self.value(key);
        let first = match value.read_first(ByteExtent { off: 0, len: max_len }).await {
            Err(StateError::Rejected(OpRejection::Missing)) => return Ok(None),
            first => first?,
        };
        let (done, len) = (first.bytes.len() as u64, first.len.min(max_len));
        if done == len {
            return Ok(Some((first.version, first.bytes)));
        }
        let mut bytes = first.bytes.to_vec();
        let mut rest = value.read_rest(ByteExtent { off: 0, len }, done, first.version);
        while let Some(fragment) = rest.next().await {
            bytes.extend_from_slice(&fragment?);
        }
        Ok(Some((first.version, bytes.into())))
    }

    pub(crate) async fn write(
        &self,
        key: String,
        mut bytes: Bytes,
        condition: WriteCondition,
    ) -> Result<(), StateError> {
        let mut writer = ValueWriter::new(self.value(key), 0);
        while !bytes.is_empty() {
            writer.write_fragment(bytes.split_to(bytes.len().min(MAX_FRAGMENT)), ()).await?;
        }
        writer.commit(ValueCommit { replace: true, condition }).await.map(drop)
    }

    pub(crate) async fn delete(&self, key: String) -> Result<(), StateError> {
        match self.value(key).delete(WriteCondition::Any).await {
            Ok(_) | Err(StateError::Rejected(OpRejection::Missing)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
