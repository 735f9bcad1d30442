//! Decisions on operations, and reads of values.

use bytes::{Bytes, BytesMut};

use super::diff::read_row;
use super::files::read_at;
use super::log::ShardRecord;
use super::{ShardStore, StoreError};
use crate::id::NodeId;
use crate::state::values::{
    ApplyFault, BOUND, CallRows, ChunkSource, ElementBound, FileId, NextRecord, OpDecision,
    ReadPlan, ReadTarget, RowPlace, ShardChangeRecord, ShardFileSystem, WriteStatus, damaged,
};
use crate::wire::records::{CallRow, ListRows, MAX_ROW_PIECE, RowChange};
use crate::wire::shards::{ShardId, StateKey};
use crate::wire::state::{
    ByteExtent, CHUNK, ListValues, ListedValue, MAX_PIECE, OpRefusal, OwnerAnswer, OwnerRequest,
    PulledBytes, ValueVersion, WriteId, chunk_hash,
};

/// The most element bounds read at once.
const MAX_BOUNDS: u64 = 4_096;

impl ShardStore {
    /// Decides an operation; see
    /// [`ShardValues::decide`](crate::state::values::ShardValues::decide).
    pub fn decide(
        &self,
        shard: ShardId,
        ask: &OwnerRequest,
        body: &Bytes,
        next: &NextRecord<'_>,
    ) -> Result<OpDecision, StoreError> {
        Ok(self.usable(shard)?.values.decide(ask, body, next))
    }

    /// Tracks a record that is being logged, so that later decisions take it into account.
    pub fn note(&self, shard: ShardId, record: &ShardRecord) -> Result<(), StoreError> {
        if record.body.is_empty() {
            return Ok(());
        }
        let change = ShardChangeRecord::decode(&record.body);
        let (change, _) = change.map_err(|error| StoreError::Misuse(error.to_string()))?;
        self.usable(shard)?.values.note(record.seq, &change);
        Ok(())
    }

    /// Whether a write is already logged or its outcome is stored, so that a request with this id
    /// is a retry.
    pub fn knows(&self, shard: ShardId, id: &WriteId) -> bool {
        self.usable(shard).is_ok_and(|copy| {
            copy.values.pending_write(id.session, id.number).is_some()
                || matches!(copy.values.sessions.find(id), WriteStatus::Done(_))
        })
    }

    /// Stops tracking unapplied records. Call this when the node becomes or ceases to be the
    /// primary.
    pub fn forget_head(&self, shard: ShardId) -> Result<(), StoreError> {
        self.usable(shard)?.values.forget_head();
        Ok(())
    }

    /// Builds a garbage collection record, if one is due. It discards abandoned staged data, or
    /// else the write outcomes of ended sessions.
    pub fn overdue(
        &self,
        shard: ShardId,
        now: u64,
        is_over: &dyn Fn(crate::wire::consensus::SessionId) -> bool,
    ) -> Result<Option<Bytes>, StoreError> {
        let copy = self.usable(shard)?;
        Ok(copy.values.overdue(now, is_over).or_else(|| copy.values.forget(is_over)))
    }

    /// Builds the record for the row change that `change` returns, if any.
    pub fn row_change(
        &self,
        shard: ShardId,
        change: impl FnOnce(&CallRows) -> Option<RowChange>,
    ) -> Result<Option<Bytes>, StoreError> {
        let change = change(&self.usable(shard)?.values.rows);
        Ok(change.map(|change| ShardChangeRecord::Rows(Box::new(change)).encode(&[])))
    }

    /// Reads fragments of a durable call, omitting the first `skip` bytes.
    pub fn read_rows(
        &self,
        shard: ShardId,
        places: &[RowPlace],
        skip: u64,
    ) -> Result<Bytes, StoreError> {
        let copy = self.usable(shard)?;
        let mut bytes = BytesMut::new();
        for place in places {
            let read = read_row(&copy.files, place);
            bytes.extend_from_slice(&read.map_err(|fault| StoreError::copy(shard, &fault))?);
        }
        let skip = usize::try_from(skip).unwrap_or(usize::MAX).min(bytes.len());
        let mut bytes = bytes.freeze().split_off(skip);
        bytes.truncate(MAX_ROW_PIECE);
        Ok(bytes)
    }

    /// The rows of durable calls that need a coordinator.
    pub fn deserted(
        &self,
        shard: ShardId,
        now_ms: u64,
        is_over: &dyn Fn(NodeId, u64) -> bool,
        most: usize,
    ) -> Result<Vec<CallRow>, StoreError> {
        Ok(self.usable(shard)?.values.rows.deserted(now_ms, is_over, most))
    }

    /// Lists the rows of durable calls, newest first.
    pub fn list_rows(&self, shard: ShardId, list: &ListRows) -> Result<Vec<CallRow>, StoreError> {
        Ok(self.usable(shard)?.values.rows.list(list))
    }

    /// Lists a shard's values in key order.
    pub fn list(&self, shard: ShardId, list: &ListValues) -> Result<Vec<ListedValue>, StoreError> {
        Ok(self.usable(shard)?.values.list(list))
    }

    /// A user's stored bytes and staged bytes in a shard.
    pub fn usage(&self, shard: ShardId, user: &str) -> Result<(u64, u64), StoreError> {
        Ok(self.shard(shard)?.lock().values.usage(user))
    }

    /// Performs a planned read.
    pub fn read(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
    ) -> Result<(OwnerAnswer, Bytes), StoreError> {
        let read = match &plan.what {
            ReadTarget::Chunks { chunks, done } => self.chunks(shard, plan, chunks).map(|bytes| {
                let pulled = plan.pulled(chunks.iter().map(|(chunk, _)| *chunk), *done);
                (pulled, bytes)
            }),
            ReadTarget::Elements { .. } => self.elements(shard, plan),
        };
        match read {
            Ok((pulled, bytes)) => Ok((OwnerAnswer::Pulled(pulled), bytes)),
            Err(ReadTrouble::Again) => Ok((OwnerAnswer::Refused(OpRefusal::Again), Bytes::new())),
            Err(ReadTrouble::Store(error)) => Err(error),
            Err(ReadTrouble::Fault(fault)) => Err(self.shard(shard)?.lock().failed(shard, &fault)),
        }
    }

    fn chunks(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        chunks: &[(u64, ChunkSource)],
    ) -> Result<Bytes, ReadTrouble> {
        let mut bytes = BytesMut::zeroed(chunks.len() * CHUNK as usize);
        let (mut left, mut into) = (chunks, bytes.as_mut());
        while let Some((first, _)) = left.first() {
            let (run, others) = left.split_at(neighbours(left));
            let (mine, behind) = into.split_at_mut(run.len() * CHUNK as usize);
            (left, into) = (others, behind);
            let read = self.read_run(shard, *first, run, mine)?;
            for ((chunk, source), page) in run.iter().zip(mine.chunks_exact_mut(CHUNK as usize)) {
                let intact = read
                    && matches!(source, ChunkSource::File(_, hash) if chunk_hash(page) == *hash);
                if !intact {
                    self.chunk(shard, &plan.key, plan.version, (*chunk, *source), page)?;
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
    ) -> Result<bool, ReadTrouble> {
        let Some((_, ChunkSource::File(file, _))) = run.first() else { return Ok(false) };
        let reader = self.usable(shard)?.files.reader(FileId::Value(*file))?;
        Ok(read_at(reader.as_deref(), first * CHUNK, into).is_ok())
    }

    /// Reads and verifies one chunk. If it was overwritten after the read was planned, reads the
    /// retained contents.
    fn chunk(
        &self,
        shard: ShardId,
        key: &StateKey,
        version: ValueVersion,
        (chunk, source): (u64, ChunkSource),
        into: &mut [u8],
    ) -> Result<(), ReadTrouble> {
        if source == ChunkSource::Zeros {
            into.fill(0);
            return Ok(());
        }
        let intact = |into: &[u8], hash: u128| chunk_hash(into) == hash;
        let fast = {
            let copy = self.usable(shard)?;
            match source {
                ChunkSource::File(file, hash) => {
                    Some((copy.files.reader(FileId::Value(file))?, hash))
                }
                _ => None,
            }
        };
        if let Some((file, hash)) = fast {
            let read = read_at(file.as_deref(), chunk * CHUNK, into);
            if read.is_ok() && intact(into, hash) {
                return Ok(());
            }
        }
        // The chunk may have been overwritten during the read. Retry with the shard locked.
        let copy = self.usable(shard)?;
        let value = copy.values.value_at(key, version).ok_or(ReadTrouble::Again)?;
        let source =
            copy.values.source(key, value, chunk, version.seq).ok_or(ReadTrouble::Again)?;
        let hash = match source {
            ChunkSource::Zeros => {
                into.fill(0);
                return Ok(());
            }
            ChunkSource::File(file, hash) => {
                copy.files.read(FileId::Value(file), chunk * CHUNK, into)?;
                hash
            }
            ChunkSource::Kept(place, hash) => {
                copy.files.kept().read(place, into)?;
                hash
            }
        };
        if intact(into, hash) {
            Ok(())
        } else {
            Err(damaged(key, &format!("chunk {chunk}")).into())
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
        match self.chunk(shard, key, version, chunk, into) {
            Ok(()) => Ok(true),
            Err(ReadTrouble::Again) => Ok(false),
            Err(ReadTrouble::Store(error)) => Err(error),
            Err(ReadTrouble::Fault(fault)) => Err(self.shard(shard)?.lock().failed(shard, &fault)),
        }
    }

    fn elements(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
    ) -> Result<(PulledBytes, Bytes), ReadTrouble> {
        let ReadTarget::Elements { of, most, off } = &plan.what else {
            return Err(ReadTrouble::Again);
        };
        let one = |at: u64| -> Result<ElementBound, ReadTrouble> {
            let found = self.bounds(shard, plan, of.file, at, 1)?;
            found.into_iter().next().ok_or(ReadTrouble::Again)
        };
        // Exclude elements that were appended after this version.
        let count = first(0, (*most).min(of.count), |at| Ok(one(at)?.seq > plan.version.seq))?;
        let len = if count == 0 { 0 } else { one(count - 1)?.end };
        let mut at = first(0, count, |at| Ok(one(at)?.end > *off))?;
        let mut total = if at == 0 { 0 } else { one(at - 1)?.end };
        let mut bytes = BytesMut::new();
        let mut next: Option<ByteExtent> = None;
        while at < count && total < off + MAX_PIECE as u64 {
            let some = self.bounds(shard, plan, of.file, at, (count - at).min(MAX_BOUNDS))?;
            at += some.len() as u64;
            for bound in some {
                let long = bound.end.saturating_sub(total);
                let skip = off.saturating_sub(total);
                total = bound.end;
                let range = ByteExtent { off: bound.off + skip, len: long.saturating_sub(skip) };
                match &mut next {
                    Some(next) if next.end() == Some(range.off) => next.len += range.len,
                    _ => {
                        if let Some(range) = next.replace(range) {
                            self.range(shard, plan, range, &mut bytes)?;
                        }
                    }
                }
                if total >= off + MAX_PIECE as u64 {
                    break;
                }
            }
        }
        if let Some(range) = next {
            self.range(shard, plan, range, &mut bytes)?;
        }
        let extents = vec![ByteExtent { off: *off, len: bytes.len() as u64 }];
        let done = off + bytes.len() as u64;
        Ok((PulledBytes { version: plan.version, len, extents, done }, bytes.freeze()))
    }

    /// Reads `count` element bounds, starting at index `at`.
    fn bounds(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        file: u64,
        at: u64,
        count: u64,
    ) -> Result<Vec<ElementBound>, ReadTrouble> {
        let mut raw = vec![0; (count * BOUND) as usize];
        self.usable(shard)?.files.read(FileId::Bounds(file), at * BOUND, &mut raw)?;
        let bounds: Option<Vec<_>> =
            raw.chunks_exact(BOUND as usize).map(ElementBound::decode).collect();
        match bounds {
            Some(bounds) => Ok(bounds),
            None => Err(self.no_bounds(shard, &plan.key, file)?),
        }
    }

    /// Classifies invalid bounds: either the elements were cleared concurrently, or the file is
    /// corrupt.
    fn no_bounds(
        &self,
        shard: ShardId,
        key: &StateKey,
        file: u64,
    ) -> Result<ReadTrouble, StoreError> {
        let copy = self.usable(shard)?;
        let value = copy.values.keys.get(key).and_then(|entry| entry.value.as_ref());
        Ok(match value {
            Some(value) if value.elements.file == file => damaged(key, "the element bounds").into(),
            _ => ReadTrouble::Again,
        })
    }

    /// Appends as much of a range to `bytes` as fits in one response.
    fn range(
        &self,
        shard: ShardId,
        plan: &ReadPlan,
        range: ByteExtent,
        bytes: &mut BytesMut,
    ) -> Result<(), ReadTrouble> {
        let mut whole = [0; CHUNK as usize];
        let room = MAX_PIECE.saturating_sub(bytes.len()) as u64;
        let (mut off, end) = (range.off, range.off + range.len.min(room));
        while off < end {
            let chunk = off / CHUNK;
            let source = {
                let copy = self.usable(shard)?;
                let value =
                    copy.values.value_at(&plan.key, plan.version).ok_or(ReadTrouble::Again)?;
                copy.values
                    .source(&plan.key, value, chunk, plan.version.seq)
                    .ok_or(ReadTrouble::Again)?
            };
            self.chunk(shard, &plan.key, plan.version, (chunk, source), &mut whole)?;
            let stop = end.min((chunk + 1) * CHUNK);
            let (from, to) = ((off % CHUNK) as usize, (stop - chunk * CHUNK) as usize);
            bytes.extend_from_slice(&whole[from..to]);
            off = stop;
        }
        Ok(())
    }
}

/// The number of leading chunks that are consecutive in one file, or 1 if the first is not in a
/// file.
fn neighbours(chunks: &[(u64, ChunkSource)]) -> usize {
    let Some(&(first, ChunkSource::File(file, _))) = chunks.first() else { return 1 };
    let follows = |(at, (chunk, source)): (u64, &(u64, ChunkSource))| {
        *chunk == first + at && matches!(source, ChunkSource::File(of, _) if *of == file)
    };
    (0..).zip(chunks).take_while(|pair| follows(*pair)).count()
}

/// Binary search for the first index in `low..high` at which a monotonic predicate holds. Returns
/// `high` if there is none.
fn first(
    mut low: u64,
    mut high: u64,
    is_so: impl Fn(u64) -> Result<bool, ReadTrouble>,
) -> Result<u64, ReadTrouble> {
    // Fast path: usually it holds for none.
    if high > low && !is_so(high - 1)? {
        return Ok(high);
    }
    while low < high {
        let middle = low + (high - low) / 2;
        if is_so(middle)? {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(low)
}

enum ReadTrouble {
    /// The version is no longer available, so the reader must restart.
    Again,
    Fault(ApplyFault),
    Store(StoreError),
}

impl From<ApplyFault> for ReadTrouble {
    fn from(fault: ApplyFault) -> Self {
        Self::Fault(fault)
    }
}

impl From<StoreError> for ReadTrouble {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}
