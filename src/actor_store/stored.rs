//! One revision of a stored actor.

use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::actors::{ActorHeader, ActorId, ActorMode};
use faasm_wire::state::ValueVersion;

use crate::header::{HEADER_BYTES, StoredHeader};

/// The generation of a deletion marker, which keeps the journal of an actor that has deleted itself.
/// Lookups and listings omit it.
pub const DELETED_GENERATION: u64 = 0;
/// A smaller log is read in one request, so that compacting it would gain little.
const MIN_COMPACTED_LOG: u64 = 1 << 20;
/// During a backup, a compaction must first copy the actor, and so waits for a larger log.
const CUT_COMPACTION_FACTOR: u64 = 4;

/// An actor as it was read or written. A write that is based on it fails if the actor has changed
/// since. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StoredActor {
    pub(crate) id: ActorId,
    /// The cut for which it was copied, if this is not the actor's own value.
    pub(crate) copied_for: Option<u64>,
    pub(crate) header: Arc<StoredHeader>,
    pub(crate) revision: ValueVersion,
    /// All revisions from this one on are known to have the same records.
    pub(crate) records_since: ValueVersion,
    pub(crate) len: u64,
    /// All encoded records, if they arrived with the header.
    pub(crate) inline_records: Option<Bytes>,
}

impl StoredActor {
    pub(crate) fn new(id: ActorId, header: StoredHeader, revision: ValueVersion, len: u64) -> Self {
        let header = Arc::new(header);
        Self {
            id,
            copied_for: None,
            header,
            revision,
            records_since: revision,
            len,
            inline_records: None,
        }
    }

    pub fn id(&self) -> &ActorId {
        &self.id
    }

    pub fn header(&self) -> ActorHeader {
        self.header.directory
    }

    /// False for a deletion marker.
    pub fn exists(&self) -> bool {
        self.header.directory.generation != DELETED_GENERATION
    }

    /// The mode of the version that it runs.
    pub fn mode(&self) -> ActorMode {
        if self.header.code.is_durable { ActorMode::Durable } else { ActorMode::Volatile }
    }

    /// The number of the function version that it runs.
    pub fn version_number(&self) -> u64 {
        self.header.code.number
    }

    /// The length of its value.
    pub fn stored_bytes(&self) -> u64 {
        self.len
    }

    pub(crate) fn record_bytes(&self) -> u64 {
        self.len - HEADER_BYTES as u64
    }

    pub fn checkpoint_bytes(&self) -> u64 {
        self.header.layout.checkpoint_bytes
    }

    pub fn log_bytes(&self) -> u64 {
        self.record_bytes() - self.checkpoint_bytes()
    }

    /// Whether the log has outgrown the checkpoint. Compacting only then keeps the cost of
    /// checkpoints proportional to that of the commits.
    pub fn needs_compaction(&self) -> bool {
        let needs_copy = self.header.stamp.is_some_and(|stamp| stamp.prefix.is_some());
        let factor = if needs_copy { CUT_COMPACTION_FACTOR } else { 1 };
        self.log_bytes() > factor * self.checkpoint_bytes().max(MIN_COMPACTED_LOG)
    }

    /// Its stored header with another directory entry.
    pub(crate) fn header_with(&self, directory: ActorHeader) -> StoredHeader {
        StoredHeader { directory, ..StoredHeader::clone(&self.header) }
    }
}
