//! Tracks the chunks of a cached value: which are resident, the hash of each at its last
//! synchronisation with the primary, and which ranges may have been written since. This is a pure
//! data structure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use faasm_util::memfd::PAGE;
use faasm_util::ranges::ByteRanges;
use faasm_wire::state::{CHUNK, ValueVersion, chunk_hash};

/// Chunk metadata is allocated in blocks of this many chunks.
const CHUNKS_PER_BLOCK: usize = 16;
const BLOCK_BYTES: u64 = CHUNKS_PER_BLOCK as u64 * CHUNK;
/// The sequence number of a chunk that was written locally and has never been synchronised.
const LOCAL_SEQ: u64 = u64::MAX;
/// The hash of such a chunk, which matches no contents.
const UNKNOWN_HASH: u128 = 0;
static ZERO_CHUNK_HASH: LazyLock<u128> = LazyLock::new(|| chunk_hash(&[0; CHUNK as usize]));

/// One chunk, as of its last synchronisation.
#[derive(Debug, Clone, Copy)]
struct LocalChunk {
    hash: u128,
    /// The sequence number at which it matched the primary, or 0 if it is not resident.
    seq: u64,
}

const ABSENT: LocalChunk = LocalChunk { hash: UNKNOWN_HASH, seq: 0 };

/// Consecutive chunks with the same sequence number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkRun {
    /// A byte range that is aligned to chunks, except at the end of the value.
    pub range: Range<u64>,
    /// The chunks are known to be unchanged up to this number. `None` if they are not resident.
    pub seq: Option<u64>,
}

/// The chunk metadata of a cached value.
#[derive(Debug, Default)]
pub struct LocalChunks {
    /// Differs each time the key is created. `None` until the value exists at the primary.
    pub generation: Option<u64>,
    len: u64,
    /// Whether the whole value was overwritten locally since the last synchronisation, in which
    /// case the local length takes precedence.
    replaced: bool,
    blocks: BTreeMap<u64, Box<[LocalChunk; CHUNKS_PER_BLOCK]>>,
    /// A sequence number and an end offset. Below that offset, chunks without a block are zeros as
    /// of that number.
    zero_prefix: Option<(u64, u64)>,
    /// The mapped windows, in whole wasm pages, with their reference counts.
    mapped: BTreeMap<(u64, u64), usize>,
    /// The ranges that may have been written since the last synchronisation.
    touched: ByteRanges,
    /// The bytes that were explicitly flagged as dirty.
    flagged: ByteRanges,
}

impl LocalChunks {
    /// A value at this version with no resident chunks.
    pub fn absent(version: ValueVersion, len: u64) -> Self {
        let generation = Some(version.generation);
        Self { generation, len, ..Self::default() }
    }

    /// A new value of zeros. Without a version, it does not exist at the primary yet.
    pub fn zeros(version: Option<ValueVersion>, len: u64) -> Self {
        let seq = version.map_or(LOCAL_SEQ, |version| version.seq);
        let zero_prefix = Some((seq, len.next_multiple_of(CHUNK)));
        let generation = version.map(|version| version.generation);
        Self { generation, len, zero_prefix, ..Self::default() }
    }

    pub fn len(&self) -> u64 {
        self.len
    }

    /// Adopts the primary's length. Chunks past the end are dropped, and new chunks are not
    /// resident.
    pub fn resize_from_primary(&mut self, len: u64) {
        self.replaced = false;
        if len < self.len {
            self.touched.remove(len..u64::MAX);
            self.flagged.remove(len..u64::MAX);
            self.blocks.split_off(&len.div_ceil(BLOCK_BYTES));
            for at in chunks(len.next_multiple_of(CHUNK)..len.next_multiple_of(BLOCK_BYTES)) {
                self.set(at, ABSENT);
            }
            if let Some((_, to)) = &mut self.zero_prefix {
                *to = len.next_multiple_of(CHUNK).min(*to);
            }
        }
        self.len = len;
    }

    /// Records that the whole value was overwritten locally, with this length.
    pub fn mark_replaced(&mut self, len: u64) {
        self.blocks.clear();
        self.flagged = ByteRanges::default();
        self.zero_prefix = None;
        self.len = len;
        self.replaced = true;
        for at in chunks(0..len) {
            self.set(at, LocalChunk { hash: UNKNOWN_HASH, seq: LOCAL_SEQ });
        }
        self.touched = ByteRanges::default();
        self.touched.add(0..len);
    }

    /// Records a local write. Chunks that were not resident must have been written completely.
    pub fn mark_written(&mut self, range: Range<u64>) {
        for at in chunks(range.clone()) {
            if self.get(at).seq == 0 {
                self.set(at, LocalChunk { hash: UNKNOWN_HASH, seq: LOCAL_SEQ });
            }
        }
        self.touched.add(range);
    }

    /// Records that bytes may have been written.
    pub fn touch(&mut self, range: Range<u64>) {
        self.touched.add(range);
    }

    pub fn flag(&mut self, range: Range<u64>) {
        self.flagged.add(range.start..range.end.min(self.len));
    }

    pub fn touch_flagged(&mut self) {
        self.touched.add_all(&self.flagged);
    }

    /// The bytes of a range that are not flagged.
    pub fn not_flagged(&self, range: Range<u64>) -> Vec<Range<u64>> {
        self.flagged.gaps(range).collect()
    }

    /// Removes and returns the flags within a range.
    pub fn take_flagged(&mut self, range: Range<u64>) -> ByteRanges {
        let mut taken = ByteRanges::default();
        self.flagged.within(range.clone()).for_each(|part| taken.add(part));
        self.flagged.remove(range);
        taken
    }

    /// Records that the value was created at the primary, with zeros wherever nothing was sent.
    pub fn mark_created(&mut self, version: ValueVersion) {
        self.generation = Some(version.generation);
        if let Some((seq, _)) = &mut self.zero_prefix {
            *seq = version.seq;
        }
        for chunk in self.blocks.values_mut().flat_map(|block| block.iter_mut()) {
            if chunk.seq == LOCAL_SEQ && chunk.hash == *ZERO_CHUNK_HASH {
                chunk.seq = version.seq;
            }
        }
    }

    /// Whether the whole value was overwritten locally since the last synchronisation.
    pub fn is_replaced(&self) -> bool {
        self.replaced
    }

    /// Records that all local changes were pushed.
    pub fn mark_pushed(&mut self) {
        self.replaced = false;
    }

    /// Turns the local contents of a deleted value into a new value. This is possible only if they
    /// replaced the whole value and the old one is not mapped.
    pub fn try_recreate(&mut self) -> bool {
        let is_possible = self.replaced && self.mapped.is_empty();
        if is_possible {
            self.generation = None;
        }
        is_possible
    }

    /// Whether the primary does not know the value's local length.
    pub fn has_local_length(&self) -> bool {
        self.replaced || self.generation.is_none()
    }

    /// Whether the value was created locally as zeros, and is not known to exist at the primary.
    pub fn is_local_only(&self) -> bool {
        self.generation.is_none() && !self.replaced
    }

    /// Flags each of these chunks that has no flagged bytes, and returns the end of the last
    /// flagged range.
    pub fn flag_chunks(&mut self, written: &[Range<u64>]) -> u64 {
        for chunk in written.iter().flat_map(|span| chunks(span.clone())) {
            let aligned = self.align_to_chunks(chunk * CHUNK..(chunk + 1) * CHUNK);
            if self.flagged.within(aligned.clone()).next().is_none() {
                self.flag(aligned);
            }
        }
        self.flagged.end()
    }

    pub fn flagged(&self) -> &ByteRanges {
        &self.flagged
    }

    pub fn is_flagged(&self) -> bool {
        !self.flagged.is_empty()
    }

    pub fn map(&mut self, window: Range<u64>) {
        *self.mapped.entry((window.start, window.end)).or_default() += 1;
    }

    /// Records that a window was unmapped. It may have been written while it was mapped.
    pub fn unmap(&mut self, window: Range<u64>) {
        let key = (window.start, window.end);
        debug_assert!(self.mapped.contains_key(&key), "unmapped a window that was not mapped");
        if let Some(count) = self.mapped.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.mapped.remove(&key);
            }
        }
        self.touched.add(window.start..window.end.min(self.len));
    }

    pub fn is_mapped(&self) -> bool {
        !self.mapped.is_empty()
    }

    /// Whether anything may have been written since the last synchronisation.
    pub fn is_touched(&self) -> bool {
        !self.touched.is_empty() || !self.mapped.is_empty() || self.replaced
    }

    /// The resident chunks in a range that may have been written, in order.
    pub fn candidates(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut spans = self.touched.clone();
        self.mapped.keys().for_each(|(start, end)| spans.add(*start..*end));
        let mut found = ByteRanges::default();
        for span in spans.within(range.start..range.end.min(self.len)) {
            let aligned = self.align_to_chunks(span);
            self.runs(aligned).into_iter().filter(|run| run.seq.is_some()).for_each(|run| {
                found.add(run.range);
            });
        }
        found.iter().collect()
    }

    pub fn is_resident(&self, range: Range<u64>) -> bool {
        self.runs(range).iter().all(|run| run.seq.is_some())
    }

    /// Groups the chunks of a range into runs. Chunks that were never synchronised have sequence
    /// number 0.
    pub fn runs(&self, range: Range<u64>) -> Vec<ChunkRun> {
        let mut runs: Vec<ChunkRun> = Vec::new();
        let range = self.align_to_chunks(range);
        let mut add = |from: u64, to: u64, chunk: LocalChunk| {
            let seq = match chunk.seq {
                0 => None,
                LOCAL_SEQ => Some(0),
                seq => Some(seq),
            };
            let span = (from * CHUNK).max(range.start)..(to * CHUNK).min(range.end);
            match runs.last_mut() {
                _ if span.is_empty() => {}
                Some(last) if last.seq == seq => last.range.end = span.end,
                _ => runs.push(ChunkRun { range: span, seq }),
            }
        };
        let all = chunks(range.clone());
        let mut next = all.start;
        let size = CHUNKS_PER_BLOCK as u64;
        for (block, within) in self.blocks.range(all.start / size..all.end.div_ceil(size)) {
            self.add_gap(next..block * size, &mut add);
            within.iter().zip(block * size..).for_each(|(chunk, at)| add(at, at + 1, *chunk));
            next = (block + 1) * size;
        }
        self.add_gap(next..all.end, &mut add);
        runs
    }

    /// Adds the chunks of a gap between blocks.
    fn add_gap(&self, gap: Range<u64>, add: &mut impl FnMut(u64, u64, LocalChunk)) {
        let (seq, to) = self.zero_prefix.unwrap_or_default();
        let to = (to / CHUNK).clamp(gap.start, gap.end.max(gap.start));
        add(gap.start, to, LocalChunk { hash: *ZERO_CHUNK_HASH, seq });
        add(to, gap.end, ABSENT);
    }

    /// The hash of a chunk at its last synchronisation.
    pub fn hash(&self, chunk: u64) -> u128 {
        self.get(chunk).hash
    }

    /// Updates the hash of a truncated chunk, and keeps its sequence number.
    pub fn rehash(&mut self, chunk: u64, hash: u128) {
        let seq = self.get(chunk).seq;
        if seq != 0 {
            self.set(chunk, LocalChunk { hash, seq });
        }
    }

    /// Records that a chunk matches the primary at `seq`.
    pub fn mark_synced(&mut self, chunk: u64, hash: u128, seq: u64) {
        self.set(chunk, LocalChunk { hash, seq });
    }

    /// Advances the previously synchronised chunks of a range to `seq`.
    pub fn mark_unchanged(&mut self, range: Range<u64>, seq: u64) {
        let range = self.align_to_chunks(range);
        if let Some((zero_seq, to)) = &mut self.zero_prefix
            && *zero_seq != LOCAL_SEQ
            && range.start == 0
            && range.end.next_multiple_of(CHUNK) >= *to
        {
            *zero_seq = seq.max(*zero_seq);
        }
        let (all, size) = (chunks(range), CHUNKS_PER_BLOCK as u64);
        for (block, within) in self.blocks.range_mut(all.start / size..all.end.div_ceil(size)) {
            for (chunk, at) in within.iter_mut().zip(block * size..) {
                let older = chunk.seq != 0 && chunk.seq < seq;
                if older && all.contains(&at) {
                    chunk.seq = seq;
                }
            }
        }
    }

    /// Removes and returns the touched ranges within a range. The caller must process or restore
    /// them.
    pub fn take_touched(&mut self, range: Range<u64>) -> ByteRanges {
        let mut taken = ByteRanges::default();
        self.touched.within(range.clone()).for_each(|part| taken.add(part));
        self.touched.remove(range);
        taken
    }

    /// Restores marks that were taken but not processed.
    pub fn restore_marks(&mut self, touched: &ByteRanges, flagged: &ByteRanges) {
        self.touched.add_all(touched);
        self.flagged.add_all(flagged);
    }

    /// Marks the wasm pages that are clean, unmapped and outside `keep` as not resident, and
    /// returns them.
    pub fn evict_clean(&mut self, keep: &ByteRanges) -> Vec<Range<u64>> {
        let pages = |part: Range<u64>| part.start / PAGE * PAGE..part.end.next_multiple_of(PAGE);
        let (local_runs, synced_runs): (Vec<_>, Vec<_>) = self
            .runs(0..self.len)
            .into_iter()
            .filter(|run| run.seq.is_some())
            .partition(|run| run.seq == Some(0));
        let mut evicted = ByteRanges::default();
        synced_runs.into_iter().for_each(|run| evicted.add(pages(run.range)));
        let mapped = self.mapped.keys().map(|(start, end)| *start..*end);
        let local_runs = local_runs.into_iter().map(|run| run.range);
        let pinned = mapped.chain(local_runs).chain(self.touched.iter()).chain(self.flagged.iter());
        pinned.chain(keep.iter()).for_each(|span| evicted.remove(pages(span)));
        let evicted: Vec<_> = evicted.iter().collect();
        let len = self.len;
        for at in evicted.iter().flat_map(|part| chunks(part.start..part.end.min(len))) {
            if self.get(at).seq != 0 {
                self.set(at, ABSENT);
            }
        }
        evicted
    }

    pub fn resident_bytes(&self) -> u64 {
        let resident = self.runs(0..self.len).into_iter().filter(|run| run.seq.is_some());
        resident.map(|run| run.range.end - run.range.start).sum()
    }

    /// Clamps a range to the value and extends it to chunk boundaries, except at the end of the
    /// value.
    fn align_to_chunks(&self, range: Range<u64>) -> Range<u64> {
        let end = range.end.min(self.len);
        if range.start >= end {
            return end..end;
        }
        let start = range.start / CHUNK * CHUNK;
        start..end.checked_next_multiple_of(CHUNK).unwrap_or(end).min(self.len)
    }

    fn get(&self, chunk: u64) -> LocalChunk {
        let (block, at) = block_position(chunk);
        match self.blocks.get(&block) {
            Some(block) => block.get(at).copied().unwrap_or(ABSENT),
            None => self.default_chunk(chunk),
        }
    }

    /// The state of a chunk without a block.
    fn default_chunk(&self, chunk: u64) -> LocalChunk {
        match self.zero_prefix {
            Some((seq, to)) if chunk * CHUNK < to => LocalChunk { hash: *ZERO_CHUNK_HASH, seq },
            _ => ABSENT,
        }
    }

    fn set(&mut self, chunk: u64, to: LocalChunk) {
        let (block, at) = block_position(chunk);
        if !self.blocks.contains_key(&block) {
            let first = block * CHUNKS_PER_BLOCK as u64;
            let new_block =
                Box::new(std::array::from_fn(|at| self.default_chunk(first + at as u64)));
            self.blocks.insert(block, new_block);
        }
        if let Some(chunk) = self.blocks.get_mut(&block).and_then(|block| block.get_mut(at)) {
            *chunk = to;
        }
    }
}

/// The indices of the chunks that overlap a byte range.
pub fn chunks(range: Range<u64>) -> Range<u64> {
    if range.is_empty() { 0..0 } else { range.start / CHUNK..range.end.div_ceil(CHUNK) }
}

fn block_position(chunk: u64) -> (u64, usize) {
    (chunk / CHUNKS_PER_BLOCK as u64, (chunk % CHUNKS_PER_BLOCK as u64) as usize)
}
