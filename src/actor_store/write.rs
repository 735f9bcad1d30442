//! Writes records and the header in one atomic step, whatever their size.

use faasm_state::stream::{ValueCommit, ValueWriter};
use faasm_wire::actors::{ActorHeader, ActorId};
use faasm_wire::state::{MAX_FRAGMENT, WriteCondition};

use crate::error::ActorStoreError;
use crate::header::{HEADER_BYTES, RecordLayout, StoredHeader};
use crate::record::{ActorRecord, RecordCodec, RecordKind};
use crate::store::ActorStore;
use crate::stored::StoredActor;

/// A write to an actor's value that has not been committed.
pub struct ValueUpdate {
    id: ActorId,
    header: StoredHeader,
    value: ValueWriter<()>,
    commit: ValueCommit,
    /// The last fragment so far.
    buffer: Vec<u8>,
    /// The offset in the value at which the buffer ends.
    end: u64,
}

impl ValueUpdate {
    /// Starts a new value. Its first fragment has zeros in place of the header, because replicas
    /// adopt staged data without copying it only if it is aligned.
    pub fn replacing(
        store: &ActorStore,
        id: &ActorId,
        header: StoredHeader,
        condition: WriteCondition,
    ) -> Self {
        Self {
            id: id.clone(),
            header,
            value: ValueWriter::new(store.value(id), 0),
            commit: ValueCommit { replace: true, condition },
            buffer: vec![0; HEADER_BYTES],
            end: HEADER_BYTES as u64,
        }
    }

    fn appending(store: &ActorStore, actor: &StoredActor, header: StoredHeader) -> Self {
        let condition = WriteCondition::Version(actor.revision);
        Self {
            id: actor.id.clone(),
            header,
            value: ValueWriter::new(store.value(&actor.id), actor.len),
            commit: ValueCommit { replace: false, condition },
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

    /// `stored` is the header that the value would keep otherwise. Most commits do not change it.
    pub async fn commit(
        mut self,
        stored: Option<&StoredHeader>,
    ) -> Result<StoredActor, ActorStoreError> {
        let mut header =
            if stored == Some(&self.header) { Vec::new() } else { self.header.encode() };
        let is_whole_value = self.buffer.len() as u64 == self.end;
        if is_whole_value {
            self.buffer[..HEADER_BYTES].copy_from_slice(&std::mem::take(&mut header));
        }
        if !self.buffer.is_empty() {
            self.value.write_fragment(self.buffer.into(), ()).await?;
        }
        let written = self.value.commit_with_header(self.commit, &header).await?;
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
        self.write.commit(None).await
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
        write.commit(Some(&actor.header)).await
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
        let condition = WriteCondition::Version(actor.revision);
        Ok(CheckpointWriter {
            write: ValueUpdate::replacing(self, &actor.id, header, condition),
            codec,
        })
    }

    /// Sets the header of the revision `seen`, or creates the actor if that is `None`.
    pub(crate) async fn write_header(
        &self,
        id: &ActorId,
        seen: Option<&StoredActor>,
        header: StoredHeader,
    ) -> Result<StoredActor, ActorStoreError> {
        let Some(seen) = seen else {
            return ValueUpdate::replacing(self, id, header, WriteCondition::Missing)
                .commit(None)
                .await;
        };
        let StoredActor { header, revision, .. } =
            ValueUpdate::appending(self, seen, header).commit(None).await?;
        Ok(StoredActor { header, revision, ..seen.clone() })
    }
}
