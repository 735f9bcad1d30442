//! Restores values. A large one is written in place, since no function can read it yet.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::shared::{WritePool, misplaced_record, state_error};
use super::source::RecordSource;
use crate::api::backup::BackupEntry;
use crate::api::backup::record::BackupRecord;
use crate::gateway::error::ApiError;
use crate::handles::NodeHandles;
use crate::id::Name;
use crate::state::global::{Destination, GlobalTier};
use crate::state::stream::FRAGMENT_TIMEOUT;
use crate::wire::shards::StateKey;
use crate::wire::state::{ByteExtent, PushOp, WriteCondition, WriteOp};

#[derive(Clone)]
pub struct RestoredValue {
    global: Arc<dyn GlobalTier>,
    key: Arc<StateKey>,
}

impl RestoredValue {
    pub fn new(handles: &NodeHandles, user: String, key: String) -> Result<Self, ApiError> {
        Name::new(&user)?;
        let key = Some(StateKey { user, key }).filter(StateKey::is_valid);
        let key = key.ok_or_else(|| ApiError::invalid("the backup has an invalid key"))?;
        Ok(Self { global: handles.state.global(), key: Arc::new(key) })
    }

    /// Replaces the value with `bytes`, followed by zeros up to `size`.
    pub async fn replace(self, bytes: Bytes, size: u64) -> Result<(), ApiError> {
        let push = PushOp { len: Some(size), replace: true, ..push_op(0, &bytes) };
        self.write(WriteOp::Push(push), bytes).await
    }

    /// Restores the records that follow [`BackupRecord::OpenValue`].
    pub async fn restore_parts(
        self,
        source: &mut RecordSource,
        pool: &mut WritePool,
    ) -> Result<(), ApiError> {
        self.clone().replace(Bytes::new(), 0).await?;
        // The length of the value once the writes that were started have completed.
        let mut len = 0;
        loop {
            let BackupEntry { record, payload, .. } = source.next().await?;
            match record {
                BackupRecord::Data { offset } => {
                    len = offset.saturating_add(payload.len() as u64);
                    let push = WriteOp::Push(push_op(offset, &payload));
                    pool.start(payload.len(), self.clone().write(push, payload)).await?;
                }
                BackupRecord::Elements { offset, lengths } => {
                    pool.drain().await?;
                    self.grow(len, offset).await?;
                    len = offset.saturating_add(payload.len() as u64);
                    self.append(&lengths, payload).await?;
                }
                BackupRecord::CloseValue { size } => return self.grow(len, size).await,
                BackupRecord::Discard => {
                    pool.drain().await?;
                    let delete = WriteOp::Delete { condition: WriteCondition::Any };
                    return self.write(delete, Bytes::new()).await;
                }
                _ => return Err(misplaced_record()),
            }
        }
    }

    /// Appends one element at a time, because concurrent writes have no order.
    async fn append(&self, lengths: &[u32], mut bytes: Bytes) -> Result<(), ApiError> {
        if lengths.iter().map(|len| u64::from(*len)).sum::<u64>() != bytes.len() as u64 {
            return Err(misplaced_record());
        }
        for len in lengths {
            self.clone().write(WriteOp::Append, bytes.split_to(*len as usize)).await?;
        }
        Ok(())
    }

    async fn grow(&self, from: u64, to: u64) -> Result<(), ApiError> {
        if from >= to {
            return Ok(());
        }
        let push = PushOp { len: Some(to), ..push_op(0, &[]) };
        self.clone().write(WriteOp::Push(push), Bytes::new()).await
    }

    async fn write(self, op: WriteOp, bytes: Bytes) -> Result<(), ApiError> {
        let deadline = Instant::now() + FRAGMENT_TIMEOUT;
        let to = Destination { key: self.key.clone(), proof: None, deadline };
        let written = self.global.write(to, op, bytes).await.map(drop);
        written.map_err(|error| state_error(format!("value {:?}", self.key.to_string()), &error))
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
