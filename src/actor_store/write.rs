//! Writes records and the header in one atomic step, whatever their size.

use faasm_state::stream::{ValueCommit, ValueWriter};
use faasm_wire::actors::{ActorHeader, ActorId};
use faasm_wire::state::{MAX_FRAGMENT, WriteCondition};

use crate::error::ActorStoreError;
use crate::header::{HEADER_BYTES, RecordLayout, StoredHeader};
use crate::record::{ActorRecord, RecordCodec, RecordKind};
use crate::store::ActorStore;
use crate::stored::StoredActor;

/// What a write depends on.
enum WriteBase {
    /// The actor must not exist.
    Missing,
    Appends(StoredActor),
    Replaces(StoredActor),
    /// Nothing, for a restore and for the copy of an actor.
    Anything,
}

/// A write to an actor's value that has not been committed.
pub struct ValueUpdate {
    store: ActorStore,
    id: ActorId,
    header: StoredHeader,
    value: ValueWriter<()>,
    base: WriteBase,
    /// The last fragment so far.
    buffer: Vec<u8>,
    /// The offset in the value at which the buffer ends.
    end: u64,
}

impl ValueUpdate {
    /// Starts a new value for an actor, or for its copy for a cut. Its first fragment has zeros in
    /// place of the header, because replicas adopt staged data without copying it only if it is aligned.
    pub fn overwriting(
        store: &ActorStore,
        id: &ActorId,
        cut: Option<u64>,
        header: StoredHeader,
    ) -> Self {
        Self {
            store: store.clone(),
            id: id.clone(),
            header,
            value: ValueWriter::new(store.value_at(id, cut), 0),
            base: WriteBase::Anything,
            buffer: vec![0; HEADER_BYTES],
            end: HEADER_BYTES as u64,
        }
    }

    fn replacing(store: &ActorStore, id: &ActorId, header: StoredHeader, base: WriteBase) -> Self {
        Self { base, ..Self::overwriting(store, id, None, header) }
    }

    fn appending(store: &ActorStore, actor: &StoredActor, header: StoredHeader) -> Self {
        Self {
            store: store.clone(),
            id: actor.id.clone(),
            header,
            value: ValueWriter::new(store.value(&actor.id), actor.len),
            base: WriteBase::Appends(actor.clone()),
            buffer: Vec::new(),
            end: actor.len,
        }
    }

    pub async fn extend(&mut self, mut bytes: &[u8]) -> Result<(), ActorStoreError> {
        while !bytes.is_empty() {
            if self.buffer.len() == MAX_FRAGMENT {
                let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(MAX_FRAGMENT));
                self.value.write_fragment(full.into(), ()).await?;
            }
            let (part, rest) = bytes.split_at(bytes.len().min(MAX_FRAGMENT - self.buffer.len()));
            self.buffer.extend_from_slice(part);
            self.end += part.len() as u64;
            bytes = rest;
        }
        Ok(())
    }

    async fn push(
        &mut self,
        codec: &RecordCodec,
        record: &ActorRecord,
    ) -> Result<(), ActorStoreError> {
        self.header.layout.has_image |= record.kind == RecordKind::Image;
        let (prefix, body) = codec.encode(record, self.end);
        self.extend(&prefix).await?;
        self.extend(&body).await
    }

    /// Gives the header its stamp for a backup's cut, and returns the terms of the write.
    async fn stamp(&mut self) -> Result<ValueCommit, ActorStoreError> {
        let (stamp, condition) = match &self.base {
            WriteBase::Missing => (self.store.stamp_after(None).await?, WriteCondition::Missing),
            WriteBase::Appends(actor) => (
                self.store.stamp_after(Some(actor)).await?,
                WriteCondition::Version(actor.revision),
            ),
            WriteBase::Replaces(actor) => {
                let (stamp, actor) = self.store.preserve(actor).await?;
                (stamp, WriteCondition::Version(actor.revision))
            }
            WriteBase::Anything => (None, WriteCondition::Any),
        };
        self.header.stamp = stamp;
        Ok(ValueCommit { replace: !matches!(self.base, WriteBase::Appends(_)), condition })
    }

    pub async fn commit(mut self) -> Result<StoredActor, ActorStoreError> {
        let commit = self.stamp().await?;
        let mut header = match &self.base {
            // Most commits do not change the header, and need not write it.
            WriteBase::Appends(actor) if *actor.header == self.header && self.end > actor.len => {
                Vec::new()
            }
            _ => self.header.encode(),
        };
        let is_whole_value = self.buffer.len() as u64 == self.end;
        if is_whole_value {
            self.buffer[..HEADER_BYTES].copy_from_slice(&std::mem::take(&mut header));
        }
        if !self.buffer.is_empty() {
            self.value.write_fragment(self.buffer.into(), ()).await?;
        }
        let written = self.value.commit_with_header(commit, &header).await?;
        Ok(StoredActor::new(self.id, self.header, written.version, self.end))
    }
}

/// Streams the records that replace all of an actor's. Dropping it changes nothing.
pub struct CheckpointWriter {
    write: ValueUpdate,
    codec: RecordCodec,
}

impl CheckpointWriter {
    pub async fn push(&mut self, record: &ActorRecord) -> Result<(), ActorStoreError> {
        self.write.push(&self.codec, record).await
    }

    pub async fn commit(mut self) -> Result<StoredActor, ActorStoreError> {
        self.write.header.layout.checkpoint_bytes = self.write.end - HEADER_BYTES as u64;
        self.write.commit().await
    }
}

impl ActorStore {
    /// Appends to the log, and sets the header. Without records, it needs no quota.
    pub async fn append(
        &self,
        actor: &StoredActor,
        header: ActorHeader,
        records: &[ActorRecord],
    ) -> Result<StoredActor, ActorStoreError> {
        let header = actor.header_with(header);
        if records.is_empty() {
            return self.write_header(&actor.id, Some(actor), header).await;
        }
        let codec = self.codec(&actor.id, &header).await?;
        let mut write = ValueUpdate::appending(self, actor, header);
        for record in records {
            write.push(&codec, record).await?;
        }
        write.commit().await
    }

    /// Starts a checkpoint, whose commit also sets the header.
    pub async fn rewrite(
        &self,
        actor: &StoredActor,
        header: ActorHeader,
    ) -> Result<CheckpointWriter, ActorStoreError> {
        self.start_checkpoint(actor, actor.header_with(header)).await
    }

    pub(crate) async fn start_checkpoint(
        &self,
        actor: &StoredActor,
        header: StoredHeader,
    ) -> Result<CheckpointWriter, ActorStoreError> {
        let layout = RecordLayout { salt: rand::random(), ..RecordLayout::default() };
        let header = StoredHeader { layout, upgrade: None, ..header };
        let codec = self.codec(&actor.id, &header).await?;
        let base = WriteBase::Replaces(actor.clone());
        Ok(CheckpointWriter { write: ValueUpdate::replacing(self, &actor.id, header, base), codec })
    }

    /// Sets the header of the revision `seen`, or creates the actor if that is `None`.
    pub(crate) async fn write_header(
        &self,
        id: &ActorId,
        seen: Option<&StoredActor>,
        header: StoredHeader,
    ) -> Result<StoredActor, ActorStoreError> {
        let Some(seen) = seen else {
            return ValueUpdate::replacing(self, id, header, WriteBase::Missing).commit().await;
        };
        let StoredActor { header, revision, .. } =
            ValueUpdate::appending(self, seen, header).commit().await?;
        Ok(StoredActor { header, revision, ..seen.clone() })
    }
}
