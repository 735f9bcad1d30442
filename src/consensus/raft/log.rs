//! The in-memory Raft log that raft-rs reads. It holds every entry since the last compaction, so
//! reads never block on the disk or fail. Changes are persisted asynchronously through a
//! [`RaftDisk`].

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::rlimits::describe_write_error;
use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
}

/// An atomic change to the log on disk.
#[derive(Debug, Clone)]
pub enum DiskWrite {
    /// Appends entries, replacing any existing entries from the first one's index onwards.
    Append {
        /// The new hard state, if it changed.
        hard_state: Option<HardState>,
        /// Entries with consecutive indexes.
        entries: Vec<Entry>,
        /// Whether the write must be synced. An unsynced write may be lost in a crash, but only
        /// together with all later writes.
        sync: bool,
    },
    /// Saves a snapshot and discards the entire log, which continues after the snapshot.
    Reset { hard_state: HardState, snapshot: LogPosition, data: Bytes },
    /// Saves a snapshot and discards the entries up to and including `base`.
    Compact { snapshot: LogPosition, data: Bytes, base: LogPosition },
    /// Replaces the recorded log ids of other nodes.
    Witness(BTreeMap<NodeId, u64>),
    /// Rewrites the files, so that no byte of a discarded entry remains in them. Does nothing if
    /// that was already done for the index `through`.
    Erase { through: u64 },
}

impl DiskWrite {
    pub fn needs_sync(&self) -> bool {
        !matches!(self, Self::Append { sync: false, .. })
    }

    /// The approximate size in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(entry_size).sum(),
            Self::Reset { data, .. } | Self::Compact { data, .. } => data.len(),
            Self::Witness(_) | Self::Erase { .. } => 0,
        }
    }
}

/// A storage failure. It is always fatal: after a failed fsync it is unknown what is durable, and a
/// retry could falsely report success.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// `what` describes the failed operation, as in "writing the log".
    #[error("Raft log I/O error while {what}: {reason}")]
    Io { what: String, reason: String },
    /// The disk is out of space. The existing data is intact.
    #[error(
        "the disk is full ({what}: {reason}); free some space and restart this node; no data was \
         lost"
    )]
    Full { what: String, reason: String },
    /// `what` names the corrupt file.
    #[error(
        "{what} is corrupt ({reason}); unless a missing file can be put back, neither this node's \
         data nor an older copy of it can be used. Replace the node with a new one that has an \
         empty data directory: `faasm node --join ADDR --token TOKEN --replace N`. If it is the \
         only node, start a new cluster and run `faasm restore`"
    )]
    Corrupt { what: String, reason: String },
}

impl DiskError {
    /// A failure of the operation `what`.
    pub fn io(what: &str, reason: impl ToString) -> Self {
        Self::Io { what: what.into(), reason: reason.to_string() }
    }

    /// Classifies an I/O error of the operation `what`.
    pub fn from_io(what: impl Into<String>, error: &std::io::Error) -> Self {
        let what = what.into();
        let reason = describe_write_error(error);
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full { what, reason },
            _ => Self::Io { what, reason },
        }
    }
}

/// Durable storage for the log. Writes are performed asynchronously and in order.
pub trait RaftDisk {
    /// Queues a write. If the write [needs a sync](DiskWrite::needs_sync), `sequence` must be greater
    /// than that of every earlier write that does.
    fn submit(&mut self, sequence: u64, write: DiskWrite) -> Result<(), DiskError>;
    /// The sequence number up to which all writes are durable.
    fn durable(&mut self) -> Result<u64, DiskError>;
    /// Blocks until all writes that need a sync are durable.
    fn flush(&mut self) -> Result<(), DiskError>;
}

/// The contents of the disk at startup.
#[derive(Debug, Clone, Default)]
pub struct LoadedLog {
    pub hard_state: HardState,
    /// The last compacted entry.
    pub base: LogPosition,
    /// Entries after `base`.
    pub entries: Vec<Entry>,
    pub snapshot: Option<(LogPosition, Vec<u8>)>,
    /// A random id, generated when the log was created.
    pub log_id: u64,
    /// The log ids of other nodes that this node has witnessed.
    pub witnessed: BTreeMap<NodeId, u64>,
}

impl LoadedLog {
    /// Whether the log has never held any Raft state.
    pub fn is_blank(&self) -> bool {
        self.hard_state == HardState::default()
            && self.base == LogPosition::default()
            && self.entries.is_empty()
            && self.snapshot.is_none()
    }

    /// Checks that the hard state, the entries and the snapshot are consistent. raft-rs would panic
    /// on some inconsistencies.
    pub fn validate(&self) -> Result<(), DiskError> {
        let corrupt = |reason: String| DiskError::Corrupt { what: "the Raft log".into(), reason };
        let mut last = self.base;
        for entry in &self.entries {
            if entry.index != last.index + 1 || entry.term < last.term {
                let found = (entry.index, entry.term);
                return Err(corrupt(format!("entry {found:?} cannot follow {last:?}")));
            }
            last = LogPosition { index: entry.index, term: entry.term };
        }
        let snapshot = self.snapshot.as_ref().map_or(0, |(at, _)| at.index);
        let commit = self.hard_state.commit;
        if !(self.base.index..=last.index).contains(&snapshot) {
            let range = (self.base.index, last.index);
            let reason = format!("snapshot index {snapshot} is outside the log range {range:?}");
            return Err(corrupt(reason));
        }
        if !(snapshot..=last.index).contains(&commit) {
            let range = (snapshot, last.index);
            return Err(corrupt(format!("commit index {commit} is outside the range {range:?}")));
        }
        Ok(())
    }
}

/// The [`Storage`] implementation for raft-rs.
#[derive(Debug)]
pub struct MemLog {
    hard_state: HardState,
    conf: ConfState,
    base: LogPosition,
    entries: VecDeque<Entry>,
    bytes: usize,
    offered_snapshot: RefCell<Option<Snapshot>>,
    snapshot_requested: Cell<bool>,
}

impl MemLog {
    pub fn new(loaded: &LoadedLog, conf: ConfState) -> Self {
        Self {
            hard_state: loaded.hard_state.clone(),
            conf,
            base: loaded.base,
            bytes: loaded.entries.iter().map(entry_size).sum(),
            entries: loaded.entries.iter().cloned().collect(),
            offered_snapshot: RefCell::new(None),
            snapshot_requested: Cell::new(false),
        }
    }

    /// The last compacted entry.
    pub fn base(&self) -> LogPosition {
        self.base
    }

    /// The approximate size of all entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Appends entries, replacing any existing entries from the first one's index onwards.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.last() >= first.index
            && let Some(entry) = self.entries.pop_back()
        {
            self.bytes -= entry_size(&entry);
        }
        debug_assert_eq!(first.index - 1, self.last(), "appended entries must continue the log");
        self.bytes += entries.iter().map(entry_size).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Discards all entries. The log continues after `snapshot`.
    pub fn reset(&mut self, snapshot: LogPosition, conf: ConfState) {
        self.base = snapshot;
        self.entries.clear();
        self.bytes = 0;
        self.conf = conf;
        self.offered_snapshot.replace(None);
    }

    /// Discards the entries up to and including `base`.
    pub fn compact(&mut self, base: LogPosition) {
        while self.base.index < base.index
            && let Some(entry) = self.entries.pop_front()
        {
            self.bytes -= entry_size(&entry);
            self.base = LogPosition { index: entry.index, term: entry.term };
        }
    }

    pub fn set_conf(&mut self, conf: ConfState) {
        self.conf = conf;
    }

    /// Returns whether raft-rs has requested a snapshot that was unavailable, and clears the
    /// request.
    pub fn take_snapshot_request(&self) -> bool {
        self.snapshot_requested.take()
    }

    /// Provides a snapshot for the next request from raft-rs. It is used only once, because it is
    /// large and the next follower should get a newer one.
    pub fn offer_snapshot(&self, snapshot: Snapshot) {
        self.offered_snapshot.replace(Some(snapshot));
    }
}

impl Storage for MemLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let limit = max_size.into().unwrap_or(u64::MAX);
        let skip = usize::try_from(low - self.base.index - 1).unwrap_or(usize::MAX);
        let count = usize::try_from(high.saturating_sub(low)).unwrap_or(usize::MAX);
        let mut total = 0_u64;
        let within = |entry: &&Entry| {
            let first = total == 0;
            total += u64::from(entry.compute_size());
            first || total <= limit
        };
        Ok(self.entries.iter().skip(skip).take(count).take_while(within).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        let Some(skip) = index.checked_sub(self.base.index + 1) else {
            return Err(StorageError::Compacted.into());
        };
        let entry = usize::try_from(skip).ok().and_then(|skip| self.entries.get(skip));
        entry.map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        // An older snapshot is useless, because the entries after it have been compacted.
        let min_index = request_index.max(self.base.index);
        match self.offered_snapshot.take() {
            Some(snapshot) if snapshot.get_metadata().index >= min_index => Ok(snapshot),
            _ => {
                self.snapshot_requested.set(true);
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}

fn entry_size(entry: &Entry) -> usize {
    entry.data.len() + std::mem::size_of::<Entry>()
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
