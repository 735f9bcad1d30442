//! Streams the records of one revision. A node that has a replica of that revision reads its own
//! disk, and any other reads from the primary.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use faasm_state::global::StateError;
use faasm_state::stream::{MAX_FRAGMENTS_IN_FLIGHT, max_fragment_len};
use faasm_wire::state::{CHUNK, OpRejection};
use tokio::task::{JoinError, JoinHandle};

use crate::error::ActorStoreError;
use crate::header::HEADER_BYTES;
use crate::record::{ActorRecord, PREFIX_BYTES, RecordCodec, RecordKind, decode_prefix};
use crate::store::{ActorStore, key_at};
use crate::stored::StoredActor;

/// The encoded records of a revision, in fragments of at most 1 MiB.
pub struct StoredFragments {
    store: ActorStore,
    actor: StoredActor,
    /// The offset up to which fragments have been requested.
    requested: u64,
    /// Tasks, so that they proceed while the consumer is busy or stalled.
    in_flight: VecDeque<JoinHandle<Result<Bytes, ActorStoreError>>>,
}

impl StoredFragments {
    pub(crate) fn new(store: &ActorStore, actor: StoredActor) -> Self {
        let (store, requested) = (store.clone(), HEADER_BYTES as u64);
        Self { store, actor, requested, in_flight: VecDeque::new() }
    }

    /// Fails with [`ActorStoreError::Conflict`] if the revision is no longer available. It must not
    /// be called again after an error.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ActorStoreError> {
        if let Some(all) = self.actor.inline_records.take().filter(|all| !all.is_empty()) {
            self.requested = self.actor.len;
            return Ok(Some(all));
        }
        while self.in_flight.len() < MAX_FRAGMENTS_IN_FLIGHT && self.requested < self.actor.len {
            let start = self.requested;
            self.requested = self.actor.len.min(start + max_fragment_len(start));
            let read = read_range(self.store.clone(), self.actor.clone(), start..self.requested);
            self.in_flight.push_back(self.store.global.runtime().spawn(read));
        }
        let Some(task) = self.in_flight.pop_front() else { return Ok(None) };
        task.await.map_err(task_error)?.map(Some)
    }
}

fn task_error(error: JoinError) -> ActorStoreError {
    ActorStoreError::Unavailable(error.to_string())
}

async fn read_range(
    store: ActorStore,
    actor: StoredActor,
    range: Range<u64>,
) -> Result<Bytes, ActorStoreError> {
    if let Some(bytes) = read_own_replica(&store, &actor, range.clone()).await? {
        return Ok(bytes);
    }
    let value = store.value_at(&actor.id, actor.copied_for);
    let read = match value.read_written((range.start, range.end), Some(actor.revision)).await {
        Err(StateError::Rejected(OpRejection::Retry)) => return Err(ActorStoreError::Conflict),
        read => read.map_err(|error| ActorStoreError::of_read(&actor.id, error))?,
    };
    match &read.parts[..] {
        [(_, bytes)] if bytes.len() as u64 == range.end - range.start => Ok(bytes.clone()),
        _ => Err(ActorStoreError::Damaged(actor.id, "a part of it is missing")),
    }
}

/// A follower applies a write only after it has been acknowledged, so just after a claim it often
/// has the previous revision, whose records are the same.
async fn read_own_replica(
    store: &ActorStore,
    actor: &StoredActor,
    range: Range<u64>,
) -> Result<Option<Bytes>, ActorStoreError> {
    let key = key_at(&actor.id, actor.copied_for);
    let (global, revision) = (store.global.clone(), actor.revision);
    let own = global.stored_version(&key).map(|(version, _)| version);
    let Some(own) = own.filter(|own| (actor.records_since..=revision).contains(own)) else {
        return Ok(None);
    };
    let read = move || {
        let chunks = range.start / CHUNK..range.end.div_ceil(CHUNK);
        let index = |offset: u64| (offset - chunks.start * CHUNK) as usize;
        let mut bytes = vec![0; index(chunks.end * CHUNK)];
        let read = |version| global.read_stored((&key, version), chunks.clone(), &mut bytes);
        [own, revision].into_iter().find_map(read)?;
        Some(Bytes::from(bytes).slice(index(range.start)..index(range.end)))
    };
    store.global.runtime().spawn_blocking(read).await.map_err(task_error)
}

/// The records of a revision: those of its checkpoint, and then those of its log.
pub struct RecordReader {
    fragments: StoredFragments,
    codec: Option<RecordCodec>,
    /// The rest of the current fragment, and its offset in the value.
    unread: Bytes,
    offset: u64,
}

impl RecordReader {
    /// It must not be called again after an error, or after its future was dropped.
    pub async fn next(&mut self) -> Result<Option<ActorRecord>, ActorStoreError> {
        let start = self.offset;
        if start == self.fragments.actor.len {
            return Ok(None);
        }
        let prefix = self.take(PREFIX_BYTES as u64).await?;
        let (flags, len) = decode_prefix(*prefix.first_chunk().expect("a whole prefix was taken"));
        let body = self.take(len).await?;
        let StoredFragments { store, actor, .. } = &self.fragments;
        let codec = match &self.codec {
            Some(codec) => codec,
            None => self.codec.insert(store.codec(&actor.id, &actor.header).await?),
        };
        let invalid = || ActorStoreError::Damaged(actor.id.clone(), "a record is invalid");
        codec.decode(flags, start, body).map(Some).ok_or_else(invalid)
    }

    /// The remaining records of one kind.
    pub async fn collect(mut self, kind: RecordKind) -> Result<Vec<Bytes>, ActorStoreError> {
        let mut records = Vec::new();
        while let Some(record) = self.next().await? {
            records.extend((record.kind == kind).then_some(record.bytes));
        }
        Ok(records)
    }

    /// The next `len` bytes, which are copied only if they span fragments.
    async fn take(&mut self, len: u64) -> Result<Bytes, ActorStoreError> {
        let actor = &self.fragments.actor;
        if len > actor.len - self.offset {
            return Err(ActorStoreError::Damaged(actor.id.clone(), "a record is truncated"));
        }
        self.offset += len;
        let len = len as usize;
        if len <= self.unread.len() {
            return Ok(self.unread.split_to(len));
        }
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() + self.unread.len() < len {
            bytes.extend_from_slice(&self.unread);
            self.unread = self.fragments.next().await?.expect("the fragments cover the value");
        }
        bytes.extend_from_slice(&self.unread.split_to(len - bytes.len()));
        Ok(bytes.into())
    }
}

impl ActorStore {
    /// Reading may fail with [`ActorStoreError::Conflict`] once the actor has been written again.
    pub fn read(&self, actor: &StoredActor) -> RecordReader {
        let fragments = StoredFragments::new(self, actor.clone());
        RecordReader { fragments, codec: None, unread: Bytes::new(), offset: HEADER_BYTES as u64 }
    }
}
