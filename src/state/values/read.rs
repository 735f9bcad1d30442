//! Plans reads: which version and chunks a response contains, and where their bytes are stored.

use super::decide::OpDecision;
use super::snapshots::{READ_MS, SNAPSHOT_MS};
use super::table::{AppendedElements, ShardValues, StoredValue};
use crate::wire::shards::StateKey;
use crate::wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_PIECE, OpRefusal, OwnerAnswer, OwnerRequest, PullOp,
    PulledBytes, ValueOp, ValueVersion,
};

/// The most chunks examined for one response.
const MAX_LOOK: u64 = 1 << 16;

/// A read for the store to perform.
#[derive(Debug)]
pub struct ReadPlan {
    pub key: StateKey,
    pub version: ValueVersion,
    /// The value's length at that version.
    pub len: u64,
    pub what: ReadTarget,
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
        of: AppendedElements,
        most: u64,
        /// The starting offset in the concatenated elements.
        off: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkSource {
    /// The value's file, and the expected hash.
    File(u64, u128),
    /// The slot of a retained chunk, and the expected hash.
    Kept(u64, u128),
    Zeros,
}

impl ShardValues {
    /// Decides a read-only operation.
    pub(super) fn plan(&mut self, ask: &OwnerRequest, now: u64) -> OpDecision {
        if let Some(seq) = self.unread(&ask.key)
            && !matches!(ask.op, ValueOp::Stat | ValueOp::Watch { .. })
        {
            return OpDecision::After(seq);
        }
        let planned = match &ask.op {
            ValueOp::Stat | ValueOp::Watch { .. } => self
                .stat(&ask.key)
                .map(|stat| OpDecision::Answer(OwnerAnswer::Stat(stat)))
                .ok_or(OpRefusal::Missing),
            ValueOp::Pull(pull) => self.plan_pull(&ask.key, pull, now).map(OpDecision::Read),
            ValueOp::Appended { most, off, at } => {
                self.plan_elements(&ask.key, *most, *off, *at, now).map(OpDecision::Read)
            }
            ValueOp::Write { .. } | ValueOp::Row(_) => {
                Err(OpRefusal::Invalid("the operation is not a read".into()))
            }
        };
        planned.unwrap_or_else(|refusal| OpDecision::Answer(OwnerAnswer::Refused(refusal)))
    }

    /// The partially applied push that a read must wait for, because the previous version was not
    /// retained.
    fn unread(&self, key: &StateKey) -> Option<u64> {
        let partial = self.partial.as_ref().filter(|partial| partial.key == *key)?;
        let value = self.keys.get(key).and_then(|entry| entry.value.as_ref())?;
        let kept = partial.value.is_some() || self.snapshots.is_held(key, value.version);
        (!kept).then_some(partial.seq)
    }

    /// Returns the version to read and its length: `at` if it is still available, or the current
    /// version if `at` is `None`.
    fn read_at(
        &self,
        key: &StateKey,
        at: Option<ValueVersion>,
        now: u64,
    ) -> Result<(ValueVersion, u64), OpRefusal> {
        let current = self.keys.get(key).and_then(|entry| entry.value.as_ref());
        match (at, current) {
            (Some(at), current) if current.is_none_or(|value| value.version != at) => {
                let len = self.snapshots.held(key, at, now);
                len.map(|len| (at, len)).ok_or(OpRefusal::Again)
            }
            (_, Some(value)) => Ok((value.version, value.len)),
            (_, None) => Err(OpRefusal::Missing),
        }
    }

    /// Pins the current version for a reader that may request more of it. An older version is
    /// either pinned already or unavailable.
    fn hold(&mut self, key: &StateKey, at: (ValueVersion, u64), until: u64) {
        let current = self.keys.get(key).and_then(|entry| entry.value.as_ref());
        if current.is_some_and(|value| value.version == at.0) {
            self.snapshots.hold(key, at, until);
        }
    }

    fn plan_pull(
        &mut self,
        key: &StateKey,
        pull: &PullOp,
        now: u64,
    ) -> Result<ReadPlan, OpRefusal> {
        let end =
            pull.range.end().ok_or_else(|| OpRefusal::Invalid("the range overflows".into()))?;
        if pull.also.len() > MAX_EXTENTS {
            return Err(OpRefusal::Invalid("too many chunks".into()));
        }
        let (version, len) = self.read_at(key, pull.at, now)?;
        let value = self.value_at(key, version).ok_or(OpRefusal::Again)?;
        let since = pull.since.filter(|since| since.generation == version.generation);
        let mut also = pull.also.clone();
        also.sort_unstable();
        let stop = end.min(len).div_ceil(CHUNK);
        let mut at = pull.range.off / CHUNK;
        let (mut chunks, mut extents, mut looked) = (Vec::new(), 0, 0);
        let mut last = None;
        while at < stop {
            let Some(next) = next_wanted(value, &also, at, stop, since.map(|since| since.seq))
            else {
                at = stop;
                break;
            };
            looked += 1;
            extents += usize::from(last.is_none_or(|last: u64| last + 1 != next));
            let full = (chunks.len() as u64 + 1) * CHUNK > MAX_PIECE as u64;
            if full || extents > MAX_EXTENTS || looked > MAX_LOOK {
                at = next;
                break;
            }
            let source = self.source(key, value, next, version.seq).ok_or(OpRefusal::Again)?;
            chunks.push((next, source));
            last = Some(next);
            at = next + 1;
        }
        let done = if at >= stop { end } else { at * CHUNK };
        let all = pull.range.off == 0 && done >= len;
        let hold = if all { READ_MS } else { SNAPSHOT_MS };
        self.hold(key, (version, len), now + hold);
        Ok(ReadPlan { key: key.clone(), version, len, what: ReadTarget::Chunks { chunks, done } })
    }

    fn plan_elements(
        &mut self,
        key: &StateKey,
        most: u64,
        off: u64,
        at: Option<ValueVersion>,
        now: u64,
    ) -> Result<ReadPlan, OpRefusal> {
        let (version, len) = self.read_at(key, at, now)?;
        let value = self.value_at(key, version).ok_or(OpRefusal::Again)?;
        let of = value.elements;
        // The elements were cleared after that version.
        if of.file > version.seq {
            return Err(OpRefusal::Again);
        }
        self.hold(key, (version, len), now + SNAPSHOT_MS);
        Ok(ReadPlan {
            key: key.clone(),
            version,
            len,
            what: ReadTarget::Elements { of, most, off },
        })
    }

    /// The current or replaced value from which `version` can be read, if it is still available.
    pub fn value_at(&self, key: &StateKey, version: ValueVersion) -> Option<&StoredValue> {
        let current = self.keys.get(key).and_then(|entry| entry.value.as_ref());
        let fits = |value: &&StoredValue| {
            value.version.generation == version.generation && value.file <= version.seq
        };
        if current.is_none_or(|value| value.version != version)
            && !self.snapshots.is_held(key, version)
        {
            return None;
        }
        current.filter(fits).or_else(|| self.snapshots.gone(key, version))
    }

    /// Locates a chunk's contents as of record `seq`. Returns `None` if they are no longer
    /// retained.
    pub fn source(
        &self,
        key: &StateKey,
        value: &StoredValue,
        chunk: u64,
        seq: u64,
    ) -> Option<ChunkSource> {
        if value.chunks.changed(chunk) <= seq {
            let there = value.chunks.get(chunk);
            return Some(
                there.map_or(ChunkSource::Zeros, |chunk| ChunkSource::File(value.file, chunk.hash)),
            );
        }
        let Some(old) = self.snapshots.old(key, value.file, chunk, seq) else {
            // The chunk held zeros before it was truncated.
            return value.chunks.get(chunk).is_none().then_some(ChunkSource::Zeros);
        };
        Some(old.kept.map_or(ChunkSource::Zeros, |kept| ChunkSource::Kept(kept, old.hash)))
    }
}

/// The first chunk in `at..stop` that changed after `since` or is listed in `also`. Without
/// `since`, every chunk qualifies.
fn next_wanted(
    value: &StoredValue,
    also: &[(u64, u64)],
    at: u64,
    stop: u64,
    since: Option<u64>,
) -> Option<u64> {
    let Some(since) = since else { return (at < stop).then_some(at) };
    let changed = value.chunks.next_changed(at, stop, since);
    let named = also
        .iter()
        .take_while(|(first, _)| *first < stop)
        .filter(|(first, count)| first.saturating_add(*count) > at)
        .map(|(first, _)| at.max(*first))
        .min();
    match (changed, named) {
        (Some(changed), Some(named)) => Some(changed.min(named)),
        (one, other) => one.or(other),
    }
}

impl ReadPlan {
    /// Builds the response metadata for these chunks, merging adjacent ones into extents.
    pub fn pulled(&self, chunks: impl Iterator<Item = u64>, done: u64) -> PulledBytes {
        let mut extents: Vec<ByteExtent> = Vec::new();
        for chunk in chunks {
            let off = chunk * CHUNK;
            let len = CHUNK.min(self.len.saturating_sub(off));
            match extents.last_mut() {
                Some(last) if last.end() == Some(off) => last.len += len,
                _ => extents.push(ByteExtent { off, len }),
            }
        }
        PulledBytes { version: self.version, len: self.len, extents, done }
    }
}
