//! The serialised metadata of a shard, which checkpoints store and diffs transfer.

use faasm_types::id::CallId;
use faasm_wire::calls::records::CallRow;
use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, ValueVersion, WriteOutcome};
use rkyv::{Archive, Deserialize, Serialize};

use crate::values::{
    AppendedElements, KeyEntry, RowFragment, StageId, StagedBytes, StoredChunks, StoredRow,
    StoredValue, WriterSession,
};

/// A chunk's index, last record and hash.
pub type ChunkMetadata = (u64, u64, u128);

/// The serialised metadata of a value, without its chunks.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ValueMetadata {
    pub version: ValueVersion,
    pub len: u64,
    pub file: u64,
    /// The fields of [`AppendedElements`]: file, count, bytes and end.
    pub elements: (u64, u64, u64, u64),
    pub truncations: Vec<(u64, u64)>,
}

/// A serialised [`KeyEntry`], without its chunks.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct KeyMetadata {
    pub key: StateKey,
    pub seq: u64,
    pub token: u64,
    pub value: Option<ValueMetadata>,
}

/// The serialised metadata of a push's staged data.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StageMetadata {
    pub id: StageId,
    pub key: StateKey,
    pub file: u64,
    pub fragments: Vec<(Vec<ByteExtent>, u128)>,
}

/// A serialised [`WriterSession`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct WriterSessionMetadata {
    pub session: SessionId,
    pub acknowledged_below: u64,
    pub outcomes: Vec<(u64, WriteOutcome)>,
}

/// One item of a checkpoint. Later items supersede earlier ones.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum CheckpointItem {
    /// A key with its first chunks.
    Key(KeyMetadata, Vec<ChunkMetadata>),
    /// More chunks of the preceding key.
    MoreChunks(Vec<ChunkMetadata>),
    /// A key that has neither a value nor a fencing token any more.
    KeyRemoved(StateKey),
    Session(WriterSessionMetadata),
    SessionRemoved(SessionId),
    /// Replaces all staged data.
    Staged(Vec<StageMetadata>),
    /// Ends a checkpoint, with the last applied record, its epoch, and
    /// [`replay_through`](crate::values::ShardValues::replay_through).
    Done(u64, u64, u64),
    Row(Box<StoredRowItem>),
    RowRemoved(CallId),
    /// All records after this checkpoint log their hashes, and the file has a second copy. Requires
    /// protocol version 14.
    Guarded,
}

/// A serialised [`StoredRow`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StoredRowItem {
    pub row: CallRow,
    pub seq: u64,
    /// The file, offset, length and hash of each fragment.
    pub spec: Vec<(u64, u64, u64, u64)>,
    pub outcome: Vec<(u64, u64, u64, u64)>,
}

impl StoredRowItem {
    pub fn new(stored: &StoredRow) -> Self {
        let fragments =
            |all: &[RowFragment]| all.iter().map(|p| (p.file, p.off, p.len, p.hash)).collect();
        let (spec, outcome) = (fragments(&stored.spec), fragments(&stored.outcome));
        Self { row: stored.row.clone(), seq: stored.seq, spec, outcome }
    }

    pub fn into_row(self) -> StoredRow {
        let fragments = |all: Vec<(u64, u64, u64, u64)>| {
            let fragment = |(file, off, len, hash)| RowFragment { file, off, len, hash };
            all.into_iter().map(fragment).collect()
        };
        let (spec, outcome) = (fragments(self.spec), fragments(self.outcome));
        StoredRow { row: self.row, seq: self.seq, spec, outcome }
    }
}

impl KeyMetadata {
    pub fn new(key: &StateKey, entry: &KeyEntry) -> Self {
        let value = entry.value.as_ref().map(|value| ValueMetadata {
            version: value.version,
            len: value.len,
            file: value.file,
            elements: {
                let elements = &value.elements;
                (elements.file, elements.count, elements.bytes, elements.end)
            },
            truncations: value.chunks.truncations().to_vec(),
        });
        Self { key: key.clone(), seq: entry.seq, token: entry.token, value }
    }

    /// Converts to an entry without chunks.
    pub fn into_entry(self) -> (StateKey, KeyEntry) {
        let value = self.value.map(|row| {
            let (file, count, bytes, end) = row.elements;
            StoredValue {
                version: row.version,
                len: row.len,
                file: row.file,
                elements: AppendedElements { file, count, bytes, end },
                chunks: StoredChunks::with_truncations(row.truncations),
            }
        });
        (self.key, KeyEntry { seq: self.seq, token: self.token, value })
    }
}

impl StageMetadata {
    pub fn new(id: StageId, staged: &StagedBytes) -> Self {
        let fragments =
            staged.fragments().iter().map(|fragment| (fragment.extents.clone(), fragment.hash));
        Self { id, key: staged.key.clone(), file: staged.file, fragments: fragments.collect() }
    }

    pub fn into_staged(self, now: u64) -> (StageId, StagedBytes) {
        let mut staged = StagedBytes::new(self.key, self.file, now);
        for (extents, hash) in self.fragments {
            staged.register(extents, hash);
        }
        (self.id, staged)
    }
}

impl WriterSessionMetadata {
    pub fn new(id: SessionId, session: &WriterSession) -> Self {
        let outcomes = session.outcomes.iter().map(|(number, outcome)| (*number, outcome.clone()));
        let acknowledged_below = session.acknowledged_below;
        Self { session: id, acknowledged_below, outcomes: outcomes.collect() }
    }

    pub fn into_session(self) -> (SessionId, WriterSession) {
        let outcomes = self.outcomes.into_iter().collect();
        (self.session, WriterSession { acknowledged_below: self.acknowledged_below, outcomes })
    }
}
