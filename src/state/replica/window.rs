//! The primary's in-memory cache of recent records: all uncommitted ones, and some committed ones
//! for followers that lag slightly.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use faasm_wire::state::replicas::{MAX_BODY, MAX_RECORDS, ReplicaRecordHeader};

use super::event::ReplicaRecord;

/// Committed records are evicted above this size.
const MAX_CACHED_BYTES: usize = 1 << 20;
/// Committed records are evicted above this count.
const MAX_CACHED_RECORDS: usize = 1 << 12;
/// How long the cache is kept after the last write. Without this, every idle shard would hold
/// megabytes indefinitely. A follower that needs the records later is served from the log.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Consecutive records, oldest first.
#[derive(Default)]
pub struct RecordWindow {
    records: VecDeque<ReplicaRecord>,
    bytes: usize,
    /// The last packed message: its first record, the record after its last, and its body.
    /// Followers at the same position share it.
    packed: Option<(u64, u64, Bytes)>,
    /// The first tick after the last write.
    idle_since: Option<Instant>,
}

/// The records of one message.
pub struct PackedRecords {
    pub heads: Vec<ReplicaRecordHeader>,
    pub body: Bytes,
}

impl RecordWindow {
    pub fn push(&mut self, record: ReplicaRecord) {
        self.bytes += record.body.len();
        self.records.push_back(record);
        self.idle_since = None;
    }

    /// Frees all memory if every record is committed and none was added for [`IDLE_TIMEOUT`].
    pub fn tick(&mut self, commit: u64, now: Instant) {
        let is_idle = now >= *self.idle_since.get_or_insert(now) + IDLE_TIMEOUT;
        if is_idle && self.records.back().is_some_and(|last| last.seq <= commit) {
            *self = Self::default();
        }
    }

    fn first(&self) -> Option<u64> {
        self.records.front().map(|record| record.seq)
    }

    pub fn contains(&self, seq: u64) -> bool {
        self.first().is_some_and(|first| seq >= first)
            && self.records.back().is_some_and(|last| seq <= last.seq)
    }

    /// Evicts the oldest committed records until the cache is within its limits.
    pub fn trim(&mut self, commit: u64) {
        while self.bytes > MAX_CACHED_BYTES || self.records.len() > MAX_CACHED_RECORDS {
            match self.records.front() {
                Some(record) if record.seq <= commit => self.bytes -= record.body.len(),
                _ => return,
            }
            self.records.pop_front();
        }
    }

    /// Packs as many records as fit in one message, starting at `from`.
    pub fn pack(&mut self, from: u64) -> Option<PackedRecords> {
        let skip = from.checked_sub(self.first()?)? as usize;
        let records = || self.records.iter().skip(skip);
        let count = count_fitting(records());
        let end = from + count as u64;
        let body = match &self.packed {
            Some((first, last, body)) if (*first, *last) == (from, end) => body.clone(),
            _ => concat_bodies(records().take(count)),
        };
        let heads = records().take(count).map(record_header).collect();
        self.packed = Some((from, end, body.clone()));
        Some(PackedRecords { heads, body })
    }
}

/// Counts the leading records that fit in one message.
pub fn count_fitting<'a>(records: impl Iterator<Item = &'a ReplicaRecord>) -> usize {
    let mut bytes = 0;
    let fits = |record: &&ReplicaRecord| {
        bytes += record.body.len();
        bytes <= MAX_BODY
    };
    records.take(MAX_RECORDS).take_while(fits).count()
}

pub fn record_header(record: &ReplicaRecord) -> ReplicaRecordHeader {
    ReplicaRecordHeader { epoch: record.epoch, len: record.body.len() as u32 }
}

/// Concatenates the bodies. A single non-empty body is not copied.
pub fn concat_bodies<'a>(records: impl Iterator<Item = &'a ReplicaRecord> + Clone) -> Bytes {
    let mut non_empty = records.clone().filter(|record| !record.body.is_empty());
    match (non_empty.next(), non_empty.next()) {
        (None, _) => return Bytes::new(),
        (Some(only), None) => return only.body.clone(),
        _ => {}
    }
    let mut body = BytesMut::with_capacity(records.clone().map(|record| record.body.len()).sum());
    records.for_each(|record| body.extend_from_slice(&record.body));
    body.freeze()
}
