//! The messages with which one replica's store rebuilds another's.

use faasm_types::id::CallId;
use faasm_wire::calls::records::CallRow;
use faasm_wire::consensus::SessionId;
use faasm_wire::state::ValueVersion;
use faasm_wire::state::shards::StateKey;
use rkyv::{Archive, Deserialize, Serialize};

use super::checkpoint_items::{ChunkMetadata, KeyMetadata, StageMetadata, WriterSessionMetadata};
use crate::values::StageId;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum DiffRequest {
    /// Staged data, starting at this push and fragment.
    Staged(Option<(StageId, u64)>),
    /// The keys after this one.
    Keys(Option<StateKey>),
    /// One key. With `at`, continues its chunk list from that index if the version is still
    /// available.
    Key {
        key: StateKey,
        at: Option<(ValueVersion, u64)>,
    },
    Pages(Vec<DiffPageRange>),
    /// The write outcomes of the sessions after this one.
    Sessions(Option<SessionId>),
    /// Rows, starting at this call and fragment. The last number is the record that had last
    /// changed that row.
    Rows(Option<(CallId, u64, u64)>),
}

/// A range of a value or of its element bounds, in pages of [`CHUNK`](faasm_wire::state::CHUNK) bytes.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DiffPageRange {
    pub key: StateKey,
    pub version: ValueVersion,
    /// The bounds file to read instead of the value.
    pub bounds: Option<u64>,
    /// The first page and the number of pages.
    pub pages: (u64, u64),
}

/// The response to a [`DiffRequest`]. Its payload follows it in the frame.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum DiffPart {
    /// Staged pushes, each with the index of its first fragment in this part.
    Staged { rows: Vec<(StageMetadata, u64)>, next: Option<(StageId, u64)> },
    /// Keys in order. `more` is where the last key's chunk list continues, and `next` is whether
    /// more keys follow.
    Keys { keys: Vec<(KeyMetadata, Vec<ChunkMetadata>)>, more: Option<u64>, next: bool },
    /// One key with its chunks from `first` on, or no entry if it was deleted.
    Key { row: Option<(KeyMetadata, Vec<ChunkMetadata>)>, first: u64, more: Option<u64> },
    /// The ranges in the payload, and the keys whose requested version is no longer available.
    Pages { ranges: Vec<DiffPageRange>, unavailable: Vec<StateKey> },
    /// Write outcomes, and the last record that the exported data may reflect.
    Sessions { rows: Vec<WriterSessionMetadata>, next: Option<SessionId>, applied: u64 },
    /// Rows, and the position at which to continue.
    Rows { rows: Vec<DiffRow>, next: Option<(CallId, u64, u64)>, applied: u64 },
    /// Like `Pages`, but the pages may be ahead of their checksums.
    UnreplayedPages { ranges: Vec<DiffPageRange>, unavailable: Vec<StateKey> },
    /// Like `Pages`, but the importer must repair those that differ from their checksums, unless its
    /// replay arrives at one of these logged hashes. Requires protocol version 14.
    UnverifiedPages {
        ranges: Vec<DiffPageRange>,
        unavailable: Vec<StateKey>,
        hashes: Vec<ChunkMetadata>,
    },
    /// Like `Rows`, but some fragments are damaged. Requires protocol version 14.
    UnverifiedRows(Box<UnverifiedRows>),
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct UnverifiedRows {
    pub rows: Vec<DiffRow>,
    pub next: Option<(CallId, u64, u64)>,
    pub applied: u64,
    /// The checksum that each fragment in the payload should have.
    pub hashes: Vec<u64>,
}

/// A row with some of its fragments.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DiffRow {
    pub row: CallRow,
    pub seq: u64,
    /// The index of the first of these fragments.
    pub first: u64,
    /// For each fragment, whether it belongs to the spec rather than the outcome, and its
    /// length.
    pub fragments: Vec<(bool, u64)>,
}
