//! What a node knows of the chunks of its copy of a value: which are here, the hash of each when it
//! was last the same as the owner's, and where somebody may have written since. Pure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use crate::memfd::PAGE;
use crate::ranges::ByteRanges;
use crate::wire::state::{CHUNK, ValueVersion, chunk_hash};

/// Chunks of one block: what is allocated at once.
const BLOCK: usize = 16;
/// Bytes of a block.
const BLOCK_BYTES: u64 = BLOCK as u64 * CHUNK;
/// The sequence number of a chunk that was written here and was never the same as the owner's.
const LOCAL: u64 = u64::MAX;
/// The hash of such a chunk, which no bytes have.
const UNKNOWN: u128 = 0;
/// The hash of a chunk of zeros.
static ZEROS: LazyLock<u128> = LazyLock::new(|| chunk_hash(&[0; CHUNK as usize]));

/// One chunk, as of its last synchronisation.
#[derive(Debug, Clone, Copy)]
struct LocalChunk {
    hash: u128,
    /// It was the same as the owner's at this sequence number; 0 when it is not here.
    seq: u64,
}

const ABSENT: LocalChunk = LocalChunk { hash: UNKNOWN, seq: 0 };

/// A run of chunks, in bytes, and the seq up to which they are known not to have changed: none
/// when they are not here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkRun {
    /// In whole chunks, but for the end of the value.
    pub range: Range<u64>,
    /// The sequence number.
    pub seq: Option<u64>,
}

/// The chunks of a copy.
#[derive(Debug, Default)]
pub struct LocalChunks {
    /// Differs for each creation; `None` before the value was made at its owner.
    pub generation: Option<u64>,
    len: u64,
    /// Whether all of it was written here since the last synchronisation, so that the length here
    /// counts.
    replaced: bool,
    blocks: BTreeMap<u64, Box<[LocalChunk; BLOCK]>>,
    /// Up to this byte, chunks without a block are zeros as of this sequence number.
    blank: Option<(u64, u64)>,
    /// Windows that are mapped, in whole wasm pages, and how often.
    mapped: BTreeMap<(u64, u64), usize>,
    /// Where somebody may have written since the last synchronisation.
    touched: ByteRanges,
    /// Bytes flagged as written.
    flagged: ByteRanges,
}

impl LocalChunks {
    /// The chunks of a value of this version, none of which is here.
    pub fn absent(version: ValueVersion, len: u64) -> Self {
        let generation = Some(version.generation);
        Self { generation, len, ..Self::default() }
    }

    /// The chunks of a new value of zeros: as of a version, or of a value that was not created yet.
    pub fn zeros(version: Option<ValueVersion>, len: u64) -> Self {
        let seq = version.map_or(LOCAL, |version| version.seq);
        let blank = Some((seq, len.next_multiple_of(CHUNK)));
        let generation = version.map(|version| version.generation);
        Self { generation, len, blank, ..Self::default() }
    }

    /// The length of the value here.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The owner's length changed: forgets chunks behind the end; new ones are not here.
    pub fn resized_by_owner(&mut self, len: u64) {
        self.replaced = false;
        if len < self.len {
            self.touched.remove(len..u64::MAX);
            self.flagged.remove(len..u64::MAX);
            self.blocks.split_off(&len.div_ceil(BLOCK_BYTES));
            for at in chunks(len.next_multiple_of(CHUNK)..len.next_multiple_of(BLOCK_BYTES)) {
                self.set(at, ABSENT);
            }
            if let Some((_, to)) = &mut self.blank {
                *to = len.next_multiple_of(CHUNK).min(*to);
            }
        }
        self.len = len;
    }

    /// Notes that the whole value was written here, with this length.
    pub fn replaced(&mut self, len: u64) {
        self.blocks.clear();
        self.flagged = ByteRanges::default();
        self.blank = None;
        self.len = len;
        self.replaced = true;
        for at in chunks(0..len) {
            self.set(at, LocalChunk { hash: UNKNOWN, seq: LOCAL });
        }
        self.touched = ByteRanges::default();
        self.touched.add(0..len);
    }

    /// Notes that bytes were written here. Chunks that were not here must be written whole.
    pub fn written(&mut self, range: Range<u64>) {
        for at in chunks(range.clone()) {
            if self.get(at).seq == 0 {
                self.set(at, LocalChunk { hash: UNKNOWN, seq: LOCAL });
            }
        }
        self.touched.add(range);
    }

    /// Notes that bytes may have been written.
    pub fn touch(&mut self, range: Range<u64>) {
        self.touched.add(range);
    }

    /// Flags bytes as written.
    pub fn flag(&mut self, range: Range<u64>) {
        self.flagged.add(range.start..range.end.min(self.len));
    }

    /// Notes that all flagged bytes were written.
    pub fn touch_flagged(&mut self) {
        self.touched.add_all(&self.flagged);
    }

    /// The bytes of a range that are not flagged.
    pub fn not_flagged(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut rest = ByteRanges::default();
        rest.add(range.clone());
        self.flagged.within(range).for_each(|part| rest.remove(part));
        rest.iter().collect()
    }

    /// Takes the flagged bytes within a range.
    pub fn take_flagged(&mut self, range: Range<u64>) -> ByteRanges {
        let mut taken = ByteRanges::default();
        self.flagged.within(range.clone()).for_each(|part| taken.add(part));
        self.flagged.remove(range);
        taken
    }

    /// The value was created at its owner as it is here, with zeros where nothing was sent.
    pub fn born(&mut self, version: ValueVersion) {
        self.generation = Some(version.generation);
        if let Some((seq, _)) = &mut self.blank {
            *seq = version.seq;
        }
        for chunk in self.blocks.values_mut().flat_map(|block| block.iter_mut()) {
            if chunk.seq == LOCAL && chunk.hash == *ZEROS {
                chunk.seq = version.seq;
            }
        }
    }

    /// Whether all of it was written here since the last synchronisation.
    pub fn is_replaced(&self) -> bool {
        self.replaced
    }

    /// All that was written here was sent.
    pub fn sent(&mut self) {
        self.replaced = false;
    }

    /// The value was deleted. What was written here can be a new one: if it is all that there is,
    /// and nobody has the old one mapped.
    pub fn begin_anew(&mut self) -> bool {
        let may = self.replaced && self.mapped.is_empty();
        if may {
            self.generation = None;
        }
        may
    }

    /// Whether the value has a length here that its owner does not know of.
    pub fn is_own(&self) -> bool {
        self.replaced || self.generation.is_none()
    }

    /// Whether it was begun here, and is not known to have been made at its owner.
    pub fn is_begun(&self) -> bool {
        self.generation.is_none() && !self.replaced
    }

    /// Flags those of these chunks of which nothing is flagged; tells where what is flagged ends.
    pub fn flag_chunks(&mut self, written: &[Range<u64>]) -> u64 {
        for chunk in written.iter().flat_map(|place| chunks(place.clone())) {
            let whole = self.whole(chunk * CHUNK..(chunk + 1) * CHUNK);
            if self.flagged.within(whole.clone()).next().is_none() {
                self.flag(whole);
            }
        }
        self.flagged.iter().map(|part| part.end).max().unwrap_or_default()
    }

    /// The flagged bytes.
    pub fn flagged(&self) -> &ByteRanges {
        &self.flagged
    }

    /// Whether bytes are flagged.
    pub fn is_flagged(&self) -> bool {
        !self.flagged.is_empty()
    }

    /// Notes that a window was mapped.
    pub fn map(&mut self, window: Range<u64>) {
        *self.mapped.entry((window.start, window.end)).or_default() += 1;
    }

    /// Notes that a window was unmapped: somebody may have written there.
    pub fn unmap(&mut self, window: Range<u64>) {
        let key = (window.start, window.end);
        if let Some(count) = self.mapped.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.mapped.remove(&key);
            }
        }
        self.touched.add(window.start..window.end.min(self.len));
    }

    /// Whether any of it is mapped.
    pub fn is_mapped(&self) -> bool {
        !self.mapped.is_empty()
    }

    /// Whether something may have been written since the last synchronisation.
    pub fn is_touched(&self) -> bool {
        !self.touched.is_empty() || !self.mapped.is_empty() || self.replaced
    }

    /// Where somebody may have written, within a range: chunks that are here, in order.
    pub fn candidates(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut places = self.touched.clone();
        self.mapped.keys().for_each(|(start, end)| places.add(*start..*end));
        let mut found = ByteRanges::default();
        for place in places.within(range.start..range.end.min(self.len)) {
            let whole = self.whole(place);
            self.runs(whole).into_iter().filter(|run| run.seq.is_some()).for_each(|run| {
                found.add(run.range);
            });
        }
        found.iter().collect()
    }

    /// Whether all of a range is here.
    pub fn has(&self, range: Range<u64>) -> bool {
        self.runs(range).iter().all(|run| run.seq.is_some())
    }

    /// The chunks of a range as runs with the same sequence number. A chunk that was never the
    /// owner's counts as 0.
    pub fn runs(&self, range: Range<u64>) -> Vec<ChunkRun> {
        let mut runs: Vec<ChunkRun> = Vec::new();
        let range = self.whole(range);
        let mut add = |from: u64, to: u64, chunk: LocalChunk| {
            let seq = match chunk.seq {
                0 => None,
                LOCAL => Some(0),
                seq => Some(seq),
            };
            let place = (from * CHUNK).max(range.start)..(to * CHUNK).min(range.end);
            match runs.last_mut() {
                _ if place.is_empty() => {}
                Some(last) if last.seq == seq => last.range.end = place.end,
                _ => runs.push(ChunkRun { range: place, seq }),
            }
        };
        let all = chunks(range.clone());
        let mut next = all.start;
        let size = BLOCK as u64;
        for (block, within) in self.blocks.range(all.start / size..all.end.div_ceil(size)) {
            self.gap(next..block * size, &mut add);
            within.iter().zip(block * size..).for_each(|(chunk, at)| add(at, at + 1, *chunk));
            next = (block + 1) * size;
        }
        self.gap(next..all.end, &mut add);
        runs
    }

    /// Adds the chunks of a gap between blocks.
    fn gap(&self, gap: Range<u64>, add: &mut impl FnMut(u64, u64, LocalChunk)) {
        let (seq, to) = self.blank.unwrap_or_default();
        let to = (to / CHUNK).clamp(gap.start, gap.end.max(gap.start));
        add(gap.start, to, LocalChunk { hash: *ZEROS, seq });
        add(to, gap.end, ABSENT);
    }

    /// The hash of a chunk when it was last the owner's.
    pub fn hash(&self, chunk: u64) -> u128 {
        self.get(chunk).hash
    }

    /// Sets the hash of a chunk that was cut off, which keeps its age.
    pub fn rehash(&mut self, chunk: u64, hash: u128) {
        let seq = self.get(chunk).seq;
        if seq != 0 {
            self.set(chunk, LocalChunk { hash, seq });
        }
    }

    /// Notes that a chunk is the same as the owner's at a seq.
    pub fn synced(&mut self, chunk: u64, hash: u128, seq: u64) {
        self.set(chunk, LocalChunk { hash, seq });
    }

    /// Notes that what is here of a range and was not written here is as of this seq.
    pub fn unchanged(&mut self, range: Range<u64>, seq: u64) {
        let range = self.whole(range);
        if let Some((blank, to)) = &mut self.blank
            && *blank != LOCAL
            && range.start == 0
            && range.end.next_multiple_of(CHUNK) >= *to
        {
            *blank = seq.max(*blank);
        }
        let (all, size) = (chunks(range), BLOCK as u64);
        for (block, within) in self.blocks.range_mut(all.start / size..all.end.div_ceil(size)) {
            for (chunk, at) in within.iter_mut().zip(block * size..) {
                let older = chunk.seq != 0 && chunk.seq < seq;
                if older && all.contains(&at) {
                    chunk.seq = seq;
                }
            }
        }
    }

    /// Takes the notes of where somebody may have written, for a caller that deals with all of it.
    pub fn take_touched(&mut self, range: Range<u64>) -> ByteRanges {
        let mut taken = ByteRanges::default();
        self.touched.within(range.clone()).for_each(|part| taken.add(part));
        self.touched.remove(range);
        taken
    }

    /// Returns such notes: it was not dealt with.
    pub fn give_back(&mut self, touched: &ByteRanges, flagged: &ByteRanges) {
        self.touched.add_all(touched);
        self.flagged.add_all(flagged);
    }

    /// Forgets wasm pages that nobody changed or has mapped, except those in `stays`, and returns
    /// them.
    pub fn thin(&mut self, stays: &ByteRanges) -> Vec<Range<u64>> {
        let pages = |part: Range<u64>| part.start / PAGE * PAGE..part.end.next_multiple_of(PAGE);
        let (own, owners): (Vec<_>, Vec<_>) = self
            .runs(0..self.len)
            .into_iter()
            .filter(|run| run.seq.is_some())
            .partition(|run| run.seq == Some(0));
        let mut gone = ByteRanges::default();
        owners.into_iter().for_each(|run| gone.add(pages(run.range)));
        let mapped = self.mapped.keys().map(|(start, end)| *start..*end);
        let own = own.into_iter().map(|run| run.range);
        let stay = mapped.chain(own).chain(self.touched.iter()).chain(self.flagged.iter());
        stay.chain(stays.iter()).for_each(|place| gone.remove(pages(place)));
        let gone: Vec<_> = gone.iter().collect();
        let len = self.len;
        for at in gone.iter().flat_map(|part| chunks(part.start..part.end.min(len))) {
            if self.get(at).seq != 0 {
                self.set(at, ABSENT);
            }
        }
        gone
    }

    /// Bytes that are here.
    pub fn resident(&self) -> u64 {
        let here = self.runs(0..self.len).into_iter().filter(|run| run.seq.is_some());
        here.map(|run| run.range.end - run.range.start).sum()
    }

    /// A range in whole chunks, but for the end of the value.
    fn whole(&self, range: Range<u64>) -> Range<u64> {
        let end = range.end.min(self.len);
        if range.start >= end {
            return end..end;
        }
        let start = range.start / CHUNK * CHUNK;
        start..end.checked_next_multiple_of(CHUNK).unwrap_or(end).min(self.len)
    }

    fn get(&self, chunk: u64) -> LocalChunk {
        let (block, at) = place(chunk);
        match self.blocks.get(&block) {
            Some(block) => block.get(at).copied().unwrap_or(ABSENT),
            None => self.empty(chunk),
        }
    }

    /// The state of a chunk without a block.
    fn empty(&self, chunk: u64) -> LocalChunk {
        match self.blank {
            Some((seq, to)) if chunk * CHUNK < to => LocalChunk { hash: *ZEROS, seq },
            _ => ABSENT,
        }
    }

    fn set(&mut self, chunk: u64, to: LocalChunk) {
        let (block, at) = place(chunk);
        if !self.blocks.contains_key(&block) {
            let first = block * BLOCK as u64;
            let mut made = Box::new([ABSENT; BLOCK]);
            made.iter_mut().zip(first..).for_each(|(chunk, at)| *chunk = self.empty(at));
            self.blocks.insert(block, made);
        }
        if let Some(chunk) = self.blocks.get_mut(&block).and_then(|block| block.get_mut(at)) {
            *chunk = to;
        }
    }
}

/// The chunks that a range touches.
pub fn chunks(range: Range<u64>) -> Range<u64> {
    if range.is_empty() { 0..0 } else { range.start / CHUNK..range.end.div_ceil(CHUNK) }
}

fn place(chunk: u64) -> (u64, usize) {
    (chunk / BLOCK as u64, (chunk % BLOCK as u64) as usize)
}
