//! Restores values. A large one is written in place, since no function can read it yet.

use bytes::Bytes;
use faasm_handles::NodeHandles;
use faasm_state::stream::GlobalValue;
use faasm_types::id::Name;
use faasm_wire::protocol::PROTOCOL_0_4;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, MAX_EXTENTS, PushOp, WriteCondition, WriteOp};
use futures_util::future::try_join_all;

use crate::error::{BackupError, invalid_record, state_error};
use crate::format::record::BackupRecord;
use crate::format::{BackupEntry, MAX_PAYLOAD};
use crate::shared::WritePool;
use crate::source::RecordSource;

/// A value with more records than this is not buffered.
const MAX_BUFFERED_PARTS: usize = 8;
const CONCURRENT_APPENDS: usize = 64;

#[derive(Clone)]
pub struct RestoredValue {
    value: GlobalValue,
    /// Whether the cluster version allows [`WriteOp::AppendBatch`].
    can_batch: bool,
}

impl RestoredValue {
    pub fn new(handles: &NodeHandles, user: String, key: String) -> Result<Self, BackupError> {
        Name::new(&user)?;
        let key = Some(StateKey { user, key }).filter(StateKey::is_valid);
        let key = key.ok_or_else(|| invalid_record("the backup has an invalid key"))?;
        let can_batch = handles.consensus.cluster_version().allows(PROTOCOL_0_4);
        Ok(Self { value: GlobalValue::new(handles.state.global(), key), can_batch })
    }

    /// Replaces the value with `bytes`, followed by zeros up to `size`.
    pub async fn replace(self, bytes: Bytes, size: u64) -> Result<(), BackupError> {
        let push = PushOp { len: Some(size), replace: true, ..push_op(0, &bytes) };
        self.write(WriteOp::Push(push), bytes).await
    }

    /// Restores the records that follow [`BackupRecord::OpenValue`]. A small value is restored in
    /// the background, so that the writes of many overlap.
    pub async fn restore_parts(
        self,
        source: &mut RecordSource,
        pool: &mut WritePool,
    ) -> Result<(), BackupError> {
        let (mut parts, mut bytes, mut is_complete) = (Vec::new(), 0, false);
        while !is_complete && bytes < MAX_PAYLOAD && parts.len() < MAX_BUFFERED_PARTS {
            let part = source.next().await?;
            is_complete =
                matches!(part.record, BackupRecord::CloseValue { .. } | BackupRecord::Discard);
            bytes += part.payload.len();
            parts.push(part);
        }
        // The next attempt at a discarded value follows, and must not overtake this one.
        if parts.last().is_some_and(|part| matches!(part.record, BackupRecord::CloseValue { .. })) {
            return pool.start(bytes, async move { self.begin(parts).await.map(drop) }).await;
        }
        let mut len = self.begin(parts).await?;
        while !is_complete {
            let part = source.next().await?;
            is_complete =
                matches!(part.record, BackupRecord::CloseValue { .. } | BackupRecord::Discard);
            if let BackupRecord::Data { offset } = part.record {
                len = offset.saturating_add(part.payload.len() as u64);
                pool.start(part.payload.len(), self.clone().write_at(offset, part.payload)).await?;
            } else {
                pool.drain().await?;
                len = self.apply(part, len).await?;
            }
        }
        Ok(())
    }

    /// Empties the value, and applies its first records. Returns its length.
    async fn begin(&self, parts: Vec<BackupEntry>) -> Result<u64, BackupError> {
        self.clone().replace(Bytes::new(), 0).await?;
        let mut len = 0;
        for part in parts {
            len = self.apply(part, len).await?;
        }
        Ok(len)
    }

    /// Applies a record to the value, whose length is `len`. Returns the new length.
    async fn apply(&self, part: BackupEntry, len: u64) -> Result<u64, BackupError> {
        let BackupEntry { record, payload, .. } = part;
        let size = payload.len() as u64;
        match record {
            BackupRecord::Data { offset } => {
                self.clone().write_at(offset, payload).await?;
                Ok(offset.saturating_add(size))
            }
            BackupRecord::Elements { offset, lengths } => {
                self.grow(len, offset).await?;
                self.append(offset, &lengths, payload).await?;
                Ok(offset.saturating_add(size))
            }
            BackupRecord::CloseValue { size } => self.grow(len, size).await.map(|()| size),
            BackupRecord::Discard => {
                let delete = WriteOp::Delete { condition: WriteCondition::Any };
                self.clone().write(delete, Bytes::new()).await.map(|()| 0)
            }
            _ => Err(BackupError::MisplacedRecord),
        }
    }

    async fn append(
        &self,
        offset: u64,
        lengths: &[u32],
        mut bytes: Bytes,
    ) -> Result<(), BackupError> {
        if lengths.iter().map(|len| u64::from(*len)).sum::<u64>() != bytes.len() as u64 {
            return Err(BackupError::MisplacedRecord);
        }
        if !self.can_batch {
            return self.append_singly(offset, lengths, bytes).await;
        }
        for batch in lengths.chunks(MAX_EXTENTS) {
            let elements = bytes.split_to(batch.iter().sum::<u32>() as usize);
            self.clone().write(WriteOp::AppendBatch { lengths: batch.to_vec() }, elements).await?;
        }
        Ok(())
    }

    /// Each element takes a write, and concurrent writes have no order. Neighbours of equal length
    /// have the same bounds in any order, so they are appended concurrently and then overwritten.
    async fn append_singly(
        &self,
        offset: u64,
        lengths: &[u32],
        bytes: Bytes,
    ) -> Result<(), BackupError> {
        let (mut rest, mut appends) = (bytes.clone(), Vec::new());
        for (index, len) in lengths.iter().enumerate() {
            appends.push(self.clone().write(WriteOp::Append, rest.split_to(*len as usize)));
            if appends.len() == CONCURRENT_APPENDS || lengths.get(index + 1) != Some(len) {
                try_join_all(std::mem::take(&mut appends)).await?;
            }
        }
        self.clone().write_at(offset, bytes).await
    }

    async fn write_at(self, offset: u64, bytes: Bytes) -> Result<(), BackupError> {
        self.write(WriteOp::Push(push_op(offset, &bytes)), bytes).await
    }

    async fn grow(&self, from: u64, to: u64) -> Result<(), BackupError> {
        if from >= to {
            return Ok(());
        }
        let push = PushOp { len: Some(to), ..push_op(0, &[]) };
        self.clone().write(WriteOp::Push(push), Bytes::new()).await
    }

    async fn write(self, op: WriteOp, bytes: Bytes) -> Result<(), BackupError> {
        let written = self.value.write(op, bytes).await.map(drop);
        written.map_err(|error| {
            state_error(format!("value {:?}", self.value.key().to_string()), &error)
        })
    }
}

/// A write into a value, which grows as needed.
fn push_op(off: u64, bytes: &[u8]) -> PushOp {
    let extent = (!bytes.is_empty()).then_some(ByteExtent { off, len: bytes.len() as u64 });
    PushOp {
        staged: None,
        extents: extent.into_iter().collect(),
        len: None,
        create: true,
        replace: false,
        condition: WriteCondition::Any,
    }
}
