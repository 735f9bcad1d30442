//! Plans reads: which version and chunks a response contains, and where their bytes are stored.

use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_FRAGMENT, OpRejection, OwnerRequest, OwnerResponse, PullOp,
    PulledBytes, ValueOp, ValueVersion,
};

use super::decide::OpDecision;
use super::snapshots::{SINGLE_READ_PIN_MS, SNAPSHOT_PIN_MS};
use super::table::{AppendedElements, ShardValues, StoredValue};

/// The most chunks examined for one response.
const MAX_SCANNED_CHUNKS: u64 = 1 << 16;

/// A read for the store to perform.
#[derive(Debug)]
pub struct ReadPlan {
    pub key: StateKey,
    pub version: ValueVersion,
    /// The value's length at that version.
    pub len: u64,
    pub target: ReadTarget,
}

#[derive(Debug)]
pub enum ReadTarget {
    /// Chunks with their locations, in order.
    Chunks {
        chunks: Vec<(u64, ChunkSource)>,
        /// The offset up to which the requested range is covered.
        done: u64,
    },
    /// Appended elements.
    Elements {
        /// The current elements. Those newer than the plan's version are skipped.
        elements: AppendedElements,
        max: u64,
        /// The starting offset in the concatenated elements.
        off: u64,
    },
    /// The positions of appended elements, from index `first` on.
    Bounds { elements: AppendedElements, first: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkSource {
    /// The value's file, and the expected hash.
    File(u64, u128),
    /// The slot of a retained chunk, and the expected hash.
    Retained(u64, u128),
    Zeros,
}

impl ShardValues {
    /// Decides a read-only operation.
    pub(super) fn plan_read(&mut self, request: &OwnerRequest, now: u64) -> OpDecision {
        if let Some(seq) = self.blocking_push(&request.key)
            && !matches!(request.op, ValueOp::Stat | ValueOp::LeasedStat { .. })
        {
            return OpDecision::WaitFor(seq);
        }
        let planned = match &request.op {
            ValueOp::Stat | ValueOp::LeasedStat { .. } => self
                .stat(&request.key)
                .map(|stat| OpDecision::Respond(OwnerResponse::Stat(stat)))
                .ok_or(OpRejection::Missing),
            ValueOp::Pull(pull) => self.plan_pull(&request.key, pull, now).map(OpDecision::Read),
            ValueOp::Appended { limit, off, at } => {
                let target = |elements| ReadTarget::Elements { elements, max: *limit, off: *off };
                self.plan_elements(&request.key, target, *at, now).map(OpDecision::Read)
            }
            ValueOp::ElementBounds { first, at } => {
                let target = |elements| ReadTarget::Bounds { elements, first: *first };
                self.plan_elements(&request.key, target, *at, now).map(OpDecision::Read)
            }
            ValueOp::Write { .. } | ValueOp::Row(_) => {
                Err(OpRejection::Invalid("the operation is not a read".into()))
            }
        };
        planned.unwrap_or_else(|rejection| OpDecision::Respond(OwnerResponse::Rejected(rejection)))
    }

    /// The partially applied push that a read must wait for, because the previous version was not
    /// retained.
    fn blocking_push(&self, key: &StateKey) -> Option<u64> {
        let partial = self.partial.as_ref().filter(|partial| partial.key == *key)?;
        let value = self.value(key)?;
        let is_retained = partial.value.is_some() || self.snapshots.is_pinned(key, value.version);
        (!is_retained).then_some(partial.seq)
    }

    /// Returns the version to read and its length: `at` if it is still available, or the current
    /// version if `at` is `None`.
    fn resolve_version(
        &self,
        key: &StateKey,
        at: Option<ValueVersion>,
        now: u64,
    ) -> Result<(ValueVersion, u64), OpRejection> {
        let current = self.value(key);
        match (at, current) {
            (Some(at), current) if current.is_none_or(|value| value.version != at) => {
                let len = self.snapshots.pinned_len(key, at, now);
                len.map(|len| (at, len)).ok_or(OpRejection::Retry)
            }
            (_, Some(value)) => Ok((value.version, value.len)),
            (_, None) => Err(OpRejection::Missing),
        }
    }

    /// Pins the current version for a reader that may request more of it. An older version is
    /// either pinned already or unavailable.
    fn pin_if_current(&mut self, key: &StateKey, at: (ValueVersion, u64), until: u64) {
        let current = self.value(key);
        if current.is_some_and(|value| value.version == at.0) {
            self.snapshots.pin(key, at, until);
        }
    }

    fn plan_pull(
        &mut self,
        key: &StateKey,
        pull: &PullOp,
        now: u64,
    ) -> Result<ReadPlan, OpRejection> {
        let end =
            pull.range.end().ok_or_else(|| OpRejection::Invalid("the range overflows".into()))?;
        if pull.extra_chunks.len() > MAX_EXTENTS {
            return Err(OpRejection::Invalid("too many chunks".into()));
        }
        let (version, len) = self.resolve_version(key, pull.at, now)?;
        let value = self.value_at(key, version).ok_or(OpRejection::Retry)?;
        let since = pull.since.filter(|since| since.generation == version.generation);
        let is_sparse = pull.since == Some(ValueVersion::ZEROS);
        let mut also = pull.extra_chunks.clone();
        also.sort_unstable();
        let stop = end.min(len).div_ceil(CHUNK);
        let mut at = pull.range.off / CHUNK;
        let (mut chunks, mut extents, mut scanned) = (Vec::new(), 0, 0);
        let mut last = None;
        while at < stop {
            let next = match is_sparse {
                true => next_written_chunk(value, at, stop, version.seq),
                false => next_chunk_to_send(value, &also, at, stop, since.map(|since| since.seq)),
            };
            let Some(next) = next else {
                at = stop;
                break;
            };
            scanned += 1;
            extents += usize::from(last.is_none_or(|last: u64| last + 1 != next));
            let full = (chunks.len() as u64 + 1) * CHUNK > MAX_FRAGMENT as u64;
            if full || extents > MAX_EXTENTS || scanned > MAX_SCANNED_CHUNKS {
                at = next;
                break;
            }
            let source =
                self.chunk_source(key, value, next, version.seq).ok_or(OpRejection::Retry)?;
            chunks.push((next, source));
            last = Some(next);
            at = next + 1;
        }
        let done = if at >= stop { end } else { at * CHUNK };
        let is_complete = pull.range.off == 0 && done >= len;
        let pin_ms = if is_complete { SINGLE_READ_PIN_MS } else { SNAPSHOT_PIN_MS };
        match is_sparse {
            true => self.snapshots.pin(key, (version, len), now + pin_ms),
            false => self.pin_if_current(key, (version, len), now + pin_ms),
        }
        Ok(ReadPlan { key: key.clone(), version, len, target: ReadTarget::Chunks { chunks, done } })
    }

    fn plan_elements(
        &mut self,
        key: &StateKey,
        target: impl FnOnce(AppendedElements) -> ReadTarget,
        at: Option<ValueVersion>,
        now: u64,
    ) -> Result<ReadPlan, OpRejection> {
        let (version, len) = self.resolve_version(key, at, now)?;
        let value = self.value_at(key, version).ok_or(OpRejection::Retry)?;
        let elements = value.elements;
        // The elements were cleared after that version.
        if elements.file > version.seq {
            return Err(OpRejection::Retry);
        }
        self.pin_if_current(key, (version, len), now + SNAPSHOT_PIN_MS);
        Ok(ReadPlan { key: key.clone(), version, len, target: target(elements) })
    }

    /// The current or replaced value from which `version` can be read, if it is still available.
    pub fn value_at(&self, key: &StateKey, version: ValueVersion) -> Option<&StoredValue> {
        let current = self.value(key);
        let covers_version = |value: &&StoredValue| {
            value.version.generation == version.generation && value.file <= version.seq
        };
        if current.is_none_or(|value| value.version != version)
            && !self.snapshots.is_pinned(key, version)
        {
            return None;
        }
        current.filter(covers_version).or_else(|| self.snapshots.replaced_value(key, version))
    }

    /// Locates a chunk of a version. Returns `None` if it is no longer available.
    pub fn locate(&self, key: &StateKey, version: ValueVersion, chunk: u64) -> Option<ChunkSource> {
        self.chunk_source(key, self.value_at(key, version)?, chunk, version.seq)
    }

    /// Locates a chunk's contents as of record `seq`. Returns `None` if they are no longer
    /// retained.
    pub fn chunk_source(
        &self,
        key: &StateKey,
        value: &StoredValue,
        chunk: u64,
        seq: u64,
    ) -> Option<ChunkSource> {
        if value.chunks.last_changed(chunk) <= seq {
            let current = value.chunks.get(chunk).map(|it| ChunkSource::File(value.file, it.hash));
            return Some(current.unwrap_or(ChunkSource::Zeros));
        }
        let Some(old) = self.snapshots.replaced_chunk(key, value.file, chunk, seq) else {
            // The chunk held zeros before it was truncated.
            return value.chunks.get(chunk).is_none().then_some(ChunkSource::Zeros);
        };
        Some(old.slot.map_or(ChunkSource::Zeros, |slot| ChunkSource::Retained(slot, old.hash)))
    }
}

/// The first chunk in `at..stop` that changed after `since` or is listed in `also`. Without
/// `since`, every chunk qualifies.
fn next_chunk_to_send(
    value: &StoredValue,
    also: &[(u64, u64)],
    at: u64,
    stop: u64,
    since: Option<u64>,
) -> Option<u64> {
    let Some(since) = since else { return (at < stop).then_some(at) };
    let changed = value.chunks.next_changed(at, stop, since);
    let listed = also
        .iter()
        .take_while(|(first, _)| *first < stop)
        .filter(|(first, count)| first.saturating_add(*count) > at)
        .map(|(first, _)| at.max(*first))
        .min();
    changed.into_iter().chain(listed).min()
}

/// The first chunk in `at..stop` that may have held data as of record `seq`: it holds some now, or
/// was truncated since.
fn next_written_chunk(value: &StoredValue, at: u64, stop: u64, seq: u64) -> Option<u64> {
    let written = value.chunks.next_written(at).filter(|chunk| *chunk < stop);
    value.chunks.next_changed(at, written.unwrap_or(stop), seq).or(written)
}

impl ReadPlan {
    /// Builds the response metadata for these chunks, merging adjacent ones into extents.
    pub fn response(&self, chunks: impl Iterator<Item = u64>, done: u64) -> PulledBytes {
        let mut extents: Vec<ByteExtent> = Vec::new();
        for chunk in chunks {
            let off = chunk * CHUNK;
            let len = CHUNK.min(self.len.saturating_sub(off));
            match extents.last_mut() {
                Some(last) if last.end() == Some(off) => last.len += len,
                _ => extents.push(ByteExtent { off, len }),
            }
        }
        PulledBytes { version: self.version, len: self.len, extents, next_offset: done }
    }
}
