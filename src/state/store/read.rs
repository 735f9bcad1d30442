//! Decisions on operations, and reads of values.

use bytes::{Bytes, BytesMut};
use faasm_types::id::NodeId;
use faasm_wire::calls::records::{CallRow, ListRows, MAX_ROW_FRAGMENT, RowChange};
use faasm_wire::consensus::SessionId;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{
    ByteExtent, CHUNK, ListValues, ListedValue, MAX_EXTENTS, MAX_FRAGMENT, OpRejection,
    OwnerRequest, OwnerResponse, PulledBytes, ValueVersion, WriteId, chunk_hash,
};

use super::diff::read_row_fragment;
use super::files::read_at;
use super::log::ShardRecord;
use super::repair::FIRST_BOUNDS_PAGE;
use super::{ShardStore, StoreError};
use crate::values::{
    AppendedElements, ApplyFault, BOUND_BYTES, BOUNDS_PER_PAGE, BoundsFile, CallRows, ChunkSource,
    DecisionContext, ElementBound, FileId, OpDecision, ReadPlan, ReadTarget, RowFragment,
    ShardChangeRecord, WriteStatus, checksum_mismatch, read_unless_damaged,
};

/// The most element bounds read at once.
const MAX_BOUNDS_PER_READ: u64 = 4_096;

impl ShardStore {
    /// Decides an operation; see
    /// [`ShardValues::decide`](crate::values::ShardValues::decide).
    pub fn decide(
        &self,
        shard: ShardId,
        request: &OwnerRequest,
        body: &Bytes,
        context: &DecisionContext<'_>,
    ) -> Result<OpDecision, StoreError> {
        Ok(self.lock_usable(shard)?.values.decide(request, body, context))
    }

    /// Whether every record before `next` is tracked or applied.
    pub fn is_current(&self, shard: ShardId, next: u64) -> bool {
        self.shard(shard).is_ok_and(|replica| replica.lock().values.logged_through() + 1 == next)
    }

    /// Tracks a record that is being logged, so that later decisions take it into account.
    pub fn track_logged(&self, shard: ShardId, record: &ShardRecord) -> Result<(), StoreError> {
        if record.body.is_empty() {
            return Ok(());
        }
        let change = ShardChangeRecord::decode(&record.body);
        let (change, _) = change.map_err(|error| StoreError::InvalidRequest(error.to_string()))?;
        self.lock_usable(shard)?.values.track_logged(record.seq, &change);
        Ok(())
    }

    /// Whether a write is already logged or its outcome is stored, so that a request with this id
    /// is a retry.
    pub fn has_write(&self, shard: ShardId, id: &WriteId) -> bool {
        self.lock_usable(shard).is_ok_and(|replica| {
            replica.values.pending_write(id.session, id.number).is_some()
                || matches!(replica.values.sessions.status(id), WriteStatus::Done(_))
        })
    }

    /// Stops tracking unapplied records. Call this when the node becomes or ceases to be the
    /// primary.
    pub fn clear_unapplied(&self, shard: ShardId) -> Result<(), StoreError> {
        self.lock_usable(shard)?.values.clear_unapplied();
        Ok(())
    }

    /// Builds a garbage collection record, if one is due. It discards abandoned staged data, or
    /// else the write outcomes of ended sessions.
    pub fn cleanup_record(
        &self,
        shard: ShardId,
        now: u64,
        has_ended: &dyn Fn(SessionId) -> bool,
    ) -> Result<Option<Bytes>, StoreError> {
        let replica = self.lock_usable(shard)?;
        let expired = replica.values.expired_staging_record(now, has_ended);
        Ok(expired.or_else(|| replica.values.ended_sessions_record(has_ended)))
    }

    /// Builds the record for the row change that `change` returns, if any.
    pub fn row_change_record(
        &self,
        shard: ShardId,
        change: impl FnOnce(&CallRows) -> Option<RowChange>,
    ) -> Result<Option<Bytes>, StoreError> {
        let change = change(&self.lock_usable(shard)?.values.rows);
        Ok(change.map(|change| ShardChangeRecord::Rows(Box::new(change)).encode(&[])))
    }

    /// Reads fragments of a durable call, omitting the first `skip` bytes.
    pub fn read_rows(
        &self,
        shard: ShardId,
        fragments: &[RowFragment],
        skip: u64,
    ) -> Result<Bytes, StoreError> {
        let mut replica = self.lock_usable(shard)?;
        let mut bytes = BytesMut::new();
        for fragment in fragments {
            let read = read_row_fragment(&replica.files, fragment);
            if replica.values.repairs && matches!(read, Err(ApplyFault::Damaged(_))) {
                let (call, page) =
                    replica.values.rows.locate(fragment).expect("the row should exist");
                replica.values.damage.record(StoredItem::Call(call));
                return Err(StoreError::Corrupt { item: StoredItem::Call(call), page });
            }
            bytes.extend_from_slice(&read.map_err(|fault| replica.record_fault(shard, &fault))?);
        }
        let skip = usize::try_from(skip).unwrap_or(usize::MAX).min(bytes.len());
        let mut bytes = bytes.freeze().split_off(skip);
        bytes.truncate(MAX_ROW_FRAGMENT);
        Ok(bytes)
    }

    /// The rows of durable calls that need a coordinator.
    pub fn orphaned_rows(
        &self,
        shard: ShardId,
        now_ms: u64,
        has_ended: &dyn Fn(NodeId, u64) -> bool,
        max: usize,
    ) -> Result<Vec<CallRow>, StoreError> {
        Ok(self.lock_usable(shard)?.values.rows.orphaned(now_ms, has_ended, max))
    }

    /// Lists the rows of durable calls, newest first.
    pub fn list_rows(&self, shard: ShardId, list: &ListRows) -> Result<Vec<CallRow>, StoreError> {
        Ok(self.lock_usable(shard)?.values.rows.list(list))
    }

    /// Lists a shard's values in key order.
    pub fn list(&self, shard: ShardId, list: &ListValues) -> Result<Vec<ListedValue>, StoreError> {
        Ok(self.lock_usable(shard)?.values.list(list))
    }

    /// A user's stored bytes and staged bytes in a shard.
    pub fn usage(&self, shard: ShardId, user: &str) -> Result<(u64, u64), StoreError> {
        Ok(self.shard(shard)?.lock().values.usage(user))
    }

    pub fn read(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
    ) -> Result<(OwnerResponse, Bytes), StoreError> {
        let read = match &plan.target {
            ReadTarget::Chunks { chunks, done } => {
                self.read_chunks(shard, plan, chunks).map(|bytes| {
                    let pulled = plan.response(chunks.iter().map(|(chunk, _)| *chunk), *done);
                    (pulled, bytes)
                })
            }
            ReadTarget::Elements { .. } => self.read_elements(shard, plan),
            ReadTarget::Bounds { elements, first } => {
                self.list_bounds(shard, plan, elements, *first)
            }
        };
        match read {
            Ok((pulled, bytes)) => Ok((OwnerResponse::Pulled(pulled), bytes)),
            Err(StoreReadError::Expired) => {
                Ok((OwnerResponse::Rejected(OpRejection::Retry), Bytes::new()))
            }
            // The replica was rolled back during the read, so its files are ahead of its hashes.
            Err(StoreReadError::Fault(_) | StoreReadError::Corrupt { .. })
                if self.ahead_through(shard)?.is_some() =>
            {
                Ok((OwnerResponse::Rejected(OpRejection::Retry), Bytes::new()))
            }
            Err(error) => Err(self.record_read_error(shard, &plan.key, error)?),
        }
    }

    /// Records the damage that a read has found, and returns the error to report.
    fn record_read_error(
        &self,
        shard: ShardId,
        key: &StateKey,
        error: StoreReadError,
    ) -> Result<StoreError, StoreError> {
        let mut replica = self.shard(shard)?.lock();
        Ok(match error {
            StoreReadError::Corrupt { page } if replica.values.repairs => {
                let item = StoredItem::Value(key.clone());
                replica.values.damage.record(item.clone());
                StoreError::Corrupt { item, page }
            }
            StoreReadError::Corrupt { page: FIRST_BOUNDS_PAGE.. } => {
                replica.record_fault(shard, &checksum_mismatch(key, "the element bounds"))
            }
            StoreReadError::Corrupt { page } => {
                replica.record_fault(shard, &checksum_mismatch(key, &format!("chunk {page}")))
            }
            StoreReadError::Fault(fault) => replica.record_fault(shard, &fault),
            StoreReadError::Store(error) => error,
            StoreReadError::Expired => StoreError::InvalidRequest(error.to_string()),
        })
    }

    fn read_chunks(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        chunks: &[(u64, ChunkSource)],
    ) -> Result<Bytes, StoreReadError> {
        let mut bytes = BytesMut::zeroed(chunks.len() * CHUNK as usize);
        let (mut left, mut into) = (chunks, bytes.as_mut());
        while let Some((first, _)) = left.first() {
            let (run, others) = left.split_at(run_length(left));
            let (pages, remainder) = into.split_at_mut(run.len() * CHUNK as usize);
            (left, into) = (others, remainder);
            let read = self.read_run(shard, *first, run, pages)?;
            for ((chunk, source), page) in run.iter().zip(pages.chunks_exact_mut(CHUNK as usize)) {
                let intact = read
                    && matches!(source, ChunkSource::File(_, hash) if chunk_hash(page) == *hash);
                if !intact {
                    let (key, version) = (&plan.key, plan.version);
                    self.read_verified_chunk(shard, key, version, (*chunk, *source), page)?;
                }
            }
        }
        let len = chunks.iter().map(|(chunk, _)| CHUNK.min(plan.len.saturating_sub(chunk * CHUNK)));
        bytes.truncate(len.sum::<u64>() as usize);
        Ok(bytes.freeze())
    }

    /// Reads consecutive chunks of one file with one call. Returns false if the caller must read
    /// them individually.
    fn read_run(
        &self,
        shard: ShardId,
        first: u64,
        run: &[(u64, ChunkSource)],
        into: &mut [u8],
    ) -> Result<bool, StoreReadError> {
        let Some((_, ChunkSource::File(file, _))) = run.first() else { return Ok(false) };
        let reader = self.lock_usable(shard)?.files.reader(FileId::Value(*file))?;
        Ok(read_at(reader.as_deref(), first * CHUNK, into).is_ok())
    }

    /// Reads and verifies one chunk. If it was overwritten after the read was planned, reads the
    /// retained contents.
    fn read_verified_chunk(
        &self,
        shard: ShardId,
        key: &StateKey,
        version: ValueVersion,
        (chunk, source): (u64, ChunkSource),
        into: &mut [u8],
    ) -> Result<(), StoreReadError> {
        if source == ChunkSource::Zeros {
            into.fill(0);
            return Ok(());
        }
        let intact = |into: &[u8], hash: u128| chunk_hash(into) == hash;
        if let ChunkSource::File(file, hash) = source {
            let file = self.lock_usable(shard)?.files.reader(FileId::Value(file))?;
            let read = read_at(file.as_deref(), chunk * CHUNK, into);
            if read.is_ok() && intact(into, hash) {
                return Ok(());
            }
        }
        // The chunk may have been overwritten during the read. Retry with the shard locked.
        let replica = self.lock_usable(shard)?;
        let source = replica.values.locate(key, version, chunk).ok_or(StoreReadError::Expired)?;
        let hash = match source {
            ChunkSource::Zeros => {
                into.fill(0);
                return Ok(());
            }
            ChunkSource::File(file, hash) => {
                read_unless_damaged(&replica.files, FileId::Value(file), chunk * CHUNK, into)?;
                hash
            }
            ChunkSource::Retained(slot, hash) => {
                replica.files.retained().read(slot, into)?;
                hash
            }
        };
        if intact(into, hash) {
            return Ok(());
        }
        // Only the current version is repaired.
        let current = replica.values.value(key).map(|value| ChunkSource::File(value.file, hash));
        if current == Some(source) || !replica.values.repairs {
            Err(StoreReadError::Corrupt { page: chunk })
        } else {
            Err(StoreReadError::Expired)
        }
    }

    /// Reads one chunk. Returns false if that version of it is no longer available.
    pub(super) fn read_chunk(
        &self,
        shard: ShardId,
        key: &StateKey,
        version: ValueVersion,
        chunk: (u64, ChunkSource),
        into: &mut [u8],
    ) -> Result<bool, StoreError> {
        match self.read_verified_chunk(shard, key, version, chunk, into) {
            Ok(()) => Ok(true),
            Err(StoreReadError::Expired) => Ok(false),
            Err(error) => Err(self.record_read_error(shard, key, error)?),
        }
    }

    fn read_elements(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
    ) -> Result<(PulledBytes, Bytes), StoreReadError> {
        let ReadTarget::Elements { elements, max, off } = &plan.target else {
            return Err(StoreReadError::Expired);
        };
        let bound_at = |at: u64| -> Result<ElementBound, StoreReadError> {
            let found = self.read_bounds(shard, plan, elements.file, at, 1)?;
            found.into_iter().next().ok_or(StoreReadError::Expired)
        };
        // Exclude elements that were appended after this version.
        let count = partition_point(0, (*max).min(elements.count), |at| {
            Ok(bound_at(at)?.seq > plan.version.seq)
        })?;
        let len = if count == 0 { 0 } else { bound_at(count - 1)?.end };
        let mut at = partition_point(0, count, |at| Ok(bound_at(at)?.end > *off))?;
        let mut total = if at == 0 { 0 } else { bound_at(at - 1)?.end };
        let mut bytes = BytesMut::new();
        let mut pending: Option<ByteExtent> = None;
        while at < count && total < off + MAX_FRAGMENT as u64 {
            let batch = (count - at).min(MAX_BOUNDS_PER_READ);
            let bounds = self.read_bounds(shard, plan, elements.file, at, batch)?;
            at += bounds.len() as u64;
            for bound in bounds {
                let element_len = bound.end.saturating_sub(total);
                let skip = off.saturating_sub(total);
                total = bound.end;
                let range =
                    ByteExtent { off: bound.off + skip, len: element_len.saturating_sub(skip) };
                match &mut pending {
                    Some(pending) if pending.end() == Some(range.off) => pending.len += range.len,
                    _ => {
                        if let Some(range) = pending.replace(range) {
                            self.read_range(shard, plan, range, &mut bytes)?;
                        }
                    }
                }
                if total >= off + MAX_FRAGMENT as u64 {
                    break;
                }
            }
        }
        if let Some(range) = pending {
            self.read_range(shard, plan, range, &mut bytes)?;
        }
        let extents = vec![ByteExtent { off: *off, len: bytes.len() as u64 }];
        let done = off + bytes.len() as u64;
        Ok((PulledBytes { version: plan.version, len, extents, next_offset: done }, bytes.freeze()))
    }

    fn list_bounds(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        elements: &AppendedElements,
        first: u64,
    ) -> Result<(PulledBytes, Bytes), StoreReadError> {
        let bound_at = |at: u64| -> Result<ElementBound, StoreReadError> {
            let found = self.read_bounds(shard, plan, elements.file, at, 1)?;
            found.into_iter().next().ok_or(StoreReadError::Expired)
        };
        let count =
            partition_point(0, elements.count, |at| Ok(bound_at(at)?.seq > plan.version.seq))?;
        let listed = count.saturating_sub(first).min(MAX_EXTENTS as u64);
        let mut extents = Vec::new();
        if listed > 0 {
            let mut total = if first == 0 { 0 } else { bound_at(first - 1)?.end };
            for bound in self.read_bounds(shard, plan, elements.file, first, listed)? {
                extents.push(ByteExtent { off: bound.off, len: bound.end.saturating_sub(total) });
                total = bound.end;
            }
        }
        let (version, next_offset) = (plan.version, first + listed);
        Ok((PulledBytes { version, len: count, extents, next_offset }, Bytes::new()))
    }

    /// Reads `count` element bounds, starting at index `at`.
    fn read_bounds(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        file: u64,
        at: u64,
        count: u64,
    ) -> Result<Vec<ElementBound>, StoreReadError> {
        let mut raw = vec![0; (count * BOUND_BYTES) as usize];
        let replica = self.lock_usable(shard)?;
        let mut rest = raw.as_mut_slice();
        let mut off = at * BOUND_BYTES;
        // Each page is read by itself, so that one which the disk cannot read is identified.
        while let Some(page) = rest.split_off_mut(..rest.len().min((CHUNK - off % CHUNK) as usize))
            && !page.is_empty()
        {
            read_unless_damaged(&replica.files, FileId::Bounds(file), off, page)?;
            off += page.len() as u64;
        }
        drop(replica);
        let bounds: Vec<_> =
            BoundsFile::new(&plan.key, file).decode(at, &raw).map_while(|it| it).collect();
        if bounds.len() as u64 == count {
            return Ok(bounds);
        }
        // Either the file is corrupt, or the elements were cleared concurrently.
        let replica = self.lock_usable(shard)?;
        if replica.values.value(&plan.key).is_some_and(|value| value.elements.file == file) {
            let page = FIRST_BOUNDS_PAGE + (at + bounds.len() as u64) / BOUNDS_PER_PAGE;
            return Err(StoreReadError::Corrupt { page });
        }
        Err(StoreReadError::Expired)
    }

    /// Appends as much of a range to `bytes` as fits in one response.
    fn read_range(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        range: ByteExtent,
        bytes: &mut BytesMut,
    ) -> Result<(), StoreReadError> {
        let (key, version) = (&plan.key, plan.version);
        let mut contents = [0; CHUNK as usize];
        let capacity = MAX_FRAGMENT.saturating_sub(bytes.len()) as u64;
        let (mut off, end) = (range.off, range.off + range.len.min(capacity));
        while off < end {
            let chunk = off / CHUNK;
            let source = self.lock_usable(shard)?.values.locate(key, version, chunk);
            let source = source.ok_or(StoreReadError::Expired)?;
            self.read_verified_chunk(shard, key, version, (chunk, source), &mut contents)?;
            let stop = end.min((chunk + 1) * CHUNK);
            let (from, to) = ((off % CHUNK) as usize, (stop - chunk * CHUNK) as usize);
            bytes.extend_from_slice(&contents[from..to]);
            off = stop;
        }
        Ok(())
    }
}

/// The number of leading chunks that are consecutive in one file, or 1 if the first is not in a
/// file.
fn run_length(chunks: &[(u64, ChunkSource)]) -> usize {
    let Some(&(first, ChunkSource::File(file, _))) = chunks.first() else { return 1 };
    let follows = |(at, (chunk, source)): (u64, &(u64, ChunkSource))| {
        *chunk == first + at && matches!(source, ChunkSource::File(of, _) if *of == file)
    };
    (0..).zip(chunks).take_while(|pair| follows(*pair)).count()
}

/// Binary search for the first index in `low..high` at which a monotonic predicate holds. Returns
/// `high` if there is none.
fn partition_point(
    mut low: u64,
    mut high: u64,
    predicate: impl Fn(u64) -> Result<bool, StoreReadError>,
) -> Result<u64, StoreReadError> {
    // Fast path: usually it holds for none.
    if high > low && !predicate(high - 1)? {
        return Ok(high);
    }
    while low < high {
        let middle = low + (high - low) / 2;
        if predicate(middle)? {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(low)
}

#[derive(Debug, thiserror::Error)]
enum StoreReadError {
    /// The version is no longer available, so the reader must restart.
    #[error("the version has expired")]
    Expired,
    #[error("page {page} of the value is damaged")]
    Corrupt { page: u64 },
    #[error(transparent)]
    Fault(#[from] ApplyFault),
    #[error(transparent)]
    Store(#[from] StoreError),
}
