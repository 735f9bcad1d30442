//! The semantics of operations on values: the metadata of one shard, write conditions, and the
//! effect of each log record.
//!
//! This module uses no disk or clock. Bytes go through [`ShardFileSystem`], and the time is passed
//! in. The store wraps these operations with a lock per shard.
//!
//! # Deciding
//! [`ShardValues::decide`] tells the primary to respond, log a record, wait for a record, or read.
//! Each logged record must be passed to [`ShardValues::track_logged`] before the next decision. A
//! rejection that depends on an uncommitted record waits for that record, and so does the retry of
//! a write. A write's condition is checked before the existence of its value.
//!
//! # Applying
//! [`ShardValues::apply`] applies a committed record and returns the outcome of its write. Records
//! contain resolved offsets, lengths and versions, so they can be replayed: after a crash, the
//! files may be ahead of the metadata. A chunk that differs from its hash gets a valid one again only
//! if it is overwritten entirely, or if the replay arrives at a [`LoggedHash`]. Otherwise it is
//! damaged, and `damage` describes its repair.
//!
//! A version's `seq` is the record that produced it. Its generation is `epoch << 40 | seq` of the
//! record that created the value.
//!
//! # Large pushes
//! A large push is staged in fragments, and then committed by one record. That record is applied
//! one fragment per call, and later records for other values can be applied in between. Readers see
//! the old contents until the last fragment is written. A shard has at most one such push in
//! flight, and other writes to its value wait for it. Staged data is discarded after 60 s or when
//! its session ends. The push then fails with [`Again`](faasm_wire::state::OpRejection::Retry), and
//! must be staged again.
//!
//! # Elements
//! Appended elements are stored in the value, and their bounds in a separate file. A push that
//! replaces the value, or truncates it before the end of the last element, clears the bounds, which
//! leaves plain bytes.

mod apply;
mod bounds;
mod bytes;
mod change;
mod chunk_blocks;
mod chunks;
mod damage;
mod decide;
mod digest;
mod file_system;
mod footprint;
#[cfg(test)]
pub(crate) mod footprint_tests;
mod read;
pub mod row_rules;
mod rows;
mod sessions;
mod snapshots;
mod staged;
mod table;
mod unapplied;

pub use self::bytes::clear_tail;
pub use apply::{AppliedRecord, ApplyProgress, BOUND_BYTES, ElementBound, checksum_mismatch};
pub use bounds::{BOUNDS_PER_PAGE, BoundsFile};
pub use change::{ShardChangeRecord, WriteEffect, destinations};
pub use chunks::{BLOCK_CHUNKS, StoredChunk, StoredChunks};
pub use damage::{
    ChunkCopy, DamageState, Restoration, UNKNOWN_HASH, lost_item, read_unless_damaged,
};
pub use decide::{DecisionContext, OpDecision, STAGING_TIMEOUT_MS};
pub use file_system::{ApplyFault, FileId, LoggedHash, ShardFileSystem};
pub use footprint::MetadataGrowth;
pub use read::{ChunkSource, ReadPlan, ReadTarget};
pub use rows::{CallRows, FIRST_IMPORTED_FILE, RowFragment, StoredRow};
pub use sessions::{WriteStatus, WriterSession, WriterSessions};
pub use snapshots::SNAPSHOT_PIN_MS;
pub use staged::{StageId, StagedBytes, StagedFragment};
pub use table::{AppendedElements, KEY_COST, KeyEntry, ShardValues, StoredValue};
