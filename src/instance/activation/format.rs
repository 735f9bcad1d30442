//! The encoding of an actor's state, which is independent of the engine and the CPU. Pure.
//!
//! A checkpoint or a delta is a sequence of records. Each starts with a version byte and a kind
//! byte, which in the first one are followed by the [`InstanceMetadata`]. The rest is either the
//! output of the save hook, or page patches: a `u32` page index, a `u64` mask, and 64 bytes for each
//! set bit. A checkpoint patches the function's snapshot, or zeros if it has none, and supersedes
//! all earlier records.
//!
//! All numbers are little-endian, and a list starts with a `u32` count.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use faasm_util::memfd::PAGE;
use faasm_wire::function::FunctionLimits;

use crate::memory::image::{IMAGE_PAGE, ImagePage};

const VERSION: u8 = 1;
const KIND_CHECKPOINT: u8 = 0;
const KIND_SAVED: u8 = 1;
const KIND_DELTA: u8 = 2;
const KIND_CONTINUED: u8 = 3;
/// The unit in which pages are compared, in bytes.
const UNIT: usize = IMAGE_PAGE / u64::BITS as usize;
const PATCH_HEADER: usize = size_of::<u32>() + size_of::<u64>();
/// The store streams records of up to this many bytes.
const MAX_RECORD: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateFormatError {
    #[error("the actor's stored state is damaged; delete the actor, or restore a backup")]
    Damaged,
    #[error("the actor's stored state has the unsupported format version {0}; upgrade the node")]
    Version(u8),
    #[error("the actor's stored state belongs to another module or snapshot of its function")]
    OtherBase,
}

impl From<TryGetError> for StateFormatError {
    fn from(_: TryGetError) -> Self {
        Self::Damaged
    }
}

/// An instance's state, apart from the contents of its memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceMetadata {
    /// Identifies the module and the snapshot.
    pub base: u64,
    /// The last time that the actor can have read from the monotonic clock.
    pub monotonic_ns: u64,
    /// In bytes, a multiple of the WebAssembly page size.
    pub memory_size: u64,
    /// The bytes of threads' stacks that are exempt from the memory limit.
    pub thread_stacks: u64,
    pub next_child: u32,
    pub next_http_request: i32,
    pub is_heap_initialized: bool,
    pub globals: Vec<(u32, u128)>,
    /// The address ranges that are free for the host's regions, in ascending order.
    pub free_ranges: Vec<Range<u64>>,
    /// The descriptors that a new instance lacks, and whether each is the one from `actor_fd`.
    pub descriptors: Vec<(u32, bool)>,
    /// A delta has none unless it has changed.
    pub alarm_input: Option<Bytes>,
}

impl InstanceMetadata {
    fn encode(&self, bytes: &mut Vec<u8>) {
        for number in [self.base, self.monotonic_ns, self.memory_size, self.thread_stacks] {
            bytes.put_u64_le(number);
        }
        bytes.put_u32_le(self.next_child);
        bytes.put_i32_le(self.next_http_request);
        bytes.put_u8(self.is_heap_initialized.into());
        bytes.put_u32_le(self.globals.len() as u32);
        for (index, bits) in &self.globals {
            bytes.put_u32_le(*index);
            bytes.put_u128_le(*bits);
        }
        bytes.put_u32_le(self.free_ranges.len() as u32);
        for range in &self.free_ranges {
            bytes.put_u64_le(range.start);
            bytes.put_u64_le(range.end);
        }
        bytes.put_u32_le(self.descriptors.len() as u32);
        for (fd, is_signal) in &self.descriptors {
            bytes.put_u32_le(*fd);
            bytes.put_u8((*is_signal).into());
        }
        bytes.put_u8(self.alarm_input.is_some().into());
        if let Some(input) = &self.alarm_input {
            bytes.put_u32_le(input.len() as u32);
            bytes.put_slice(input);
        }
    }

    fn decode(bytes: &mut Bytes) -> Result<Self, StateFormatError> {
        let metadata = Self {
            base: bytes.try_get_u64_le()?,
            monotonic_ns: bytes.try_get_u64_le()?,
            memory_size: bytes.try_get_u64_le()?,
            thread_stacks: bytes.try_get_u64_le()?,
            next_child: bytes.try_get_u32_le()?,
            next_http_request: bytes.try_get_i32_le()?,
            is_heap_initialized: bytes.try_get_u8()? != 0,
            globals: list(bytes, |it| Ok((it.try_get_u32_le()?, it.try_get_u128_le()?)))?,
            free_ranges: list(bytes, |it| Ok(it.try_get_u64_le()?..it.try_get_u64_le()?))?,
            descriptors: list(bytes, |it| Ok((it.try_get_u32_le()?, it.try_get_u8()? != 0)))?,
            alarm_input: match bytes.try_get_u8()? {
                0 => None,
                _ => Some(list(bytes, Bytes::try_get_u8)?.into()),
            },
        };
        let free = metadata.free_ranges.iter().flat_map(|range| [range.start, range.end]);
        let mut bounds = free.chain([metadata.memory_size, FunctionLimits::MAX_MEMORY]);
        require(bounds.clone().is_sorted() && bounds.all(|bound| bound.is_multiple_of(PAGE)))?;
        Ok(metadata)
    }
}

fn list<T>(
    bytes: &mut Bytes,
    item: impl Fn(&mut Bytes) -> Result<T, TryGetError>,
) -> Result<Vec<T>, TryGetError> {
    (0..bytes.try_get_u32_le()?).map(|_| item(bytes)).collect()
}

fn require(condition: bool) -> Result<(), StateFormatError> {
    condition.then_some(()).ok_or(StateFormatError::Damaged)
}

/// Encodes one checkpoint or delta.
pub struct StateEncoder {
    records: Vec<Bytes>,
    current: Vec<u8>,
}

impl StateEncoder {
    fn new(kind: u8, metadata: &InstanceMetadata) -> Self {
        let mut current = vec![VERSION, kind];
        metadata.encode(&mut current);
        Self { records: Vec::new(), current }
    }

    pub fn image(metadata: &InstanceMetadata, is_checkpoint: bool) -> Self {
        Self::new(if is_checkpoint { KIND_CHECKPOINT } else { KIND_DELTA }, metadata)
    }

    /// Starts a checkpoint that holds the output of the save hook.
    pub fn saved(metadata: &InstanceMetadata) -> Self {
        Self::new(KIND_SAVED, metadata)
    }

    /// Appends up to a page of that output.
    pub fn add_output(&mut self, output: &[u8]) {
        self.reserve(output.len());
        self.current.put_slice(output);
    }

    /// Appends the patch that turns `old` into `new`, unless they are equal.
    pub fn add_page(&mut self, index: usize, old: &ImagePage, new: &ImagePage) {
        let (old, new) = (old.as_chunks::<UNIT>().0, new.as_chunks::<UNIT>().0);
        let mask =
            old.iter().zip(new).rfold(0, |mask, (old, new)| mask << 1 | u64::from(old != new));
        if mask != 0 {
            self.reserve(PATCH_HEADER + IMAGE_PAGE);
            self.current.put_u32_le(index as u32);
            self.current.put_u64_le(mask);
            set_bits(mask).for_each(|unit| self.current.put_slice(&new[unit]));
        }
    }

    fn reserve(&mut self, bytes: usize) {
        if self.current.len() + bytes > MAX_RECORD {
            let full = std::mem::replace(&mut self.current, Vec::with_capacity(MAX_RECORD));
            self.records.push(full.into());
            self.current.extend([VERSION, KIND_CONTINUED]);
        }
    }

    pub fn finish(mut self) -> Vec<Bytes> {
        self.records.push(self.current.into());
        self.records
    }
}

fn set_bits(mask: u64) -> impl Iterator<Item = usize> {
    (0..u64::BITS as usize).filter(move |bit| mask >> bit & 1 != 0)
}

/// A checkpoint and the deltas that follow it.
#[derive(Debug)]
pub struct DecodedState {
    /// That of the last delta.
    pub metadata: InstanceMetadata,
    /// Whether `bodies` are the output of the save hook, instead of patches.
    pub is_saved: bool,
    pub bodies: Vec<Bytes>,
}

impl DecodedState {
    /// Returns `None` if there are no records.
    pub fn decode(records: Vec<Bytes>) -> Result<Option<Self>, StateFormatError> {
        let mut state: Option<Self> = None;
        for mut record in records {
            match (record.try_get_u8()?, record.try_get_u8()?, &mut state) {
                (VERSION, kind @ (KIND_CHECKPOINT | KIND_SAVED), _) => {
                    let metadata = InstanceMetadata::decode(&mut record)?;
                    state =
                        Some(Self { metadata, is_saved: kind == KIND_SAVED, bodies: vec![record] });
                }
                (VERSION, KIND_DELTA, Some(state)) if !state.is_saved => {
                    let mut next = InstanceMetadata::decode(&mut record)?;
                    next.alarm_input = next.alarm_input.or(state.metadata.alarm_input.take());
                    state.metadata = next;
                    state.bodies.push(record);
                }
                (VERSION, KIND_CONTINUED, Some(state)) => state.bodies.push(record),
                (VERSION, ..) => return Err(StateFormatError::Damaged),
                (other, ..) => return Err(StateFormatError::Version(other)),
            }
        }
        Ok(state)
    }
}

/// The changed units of one page.
pub struct PagePatch<'a> {
    pub index: usize,
    mask: u64,
    units: &'a [u8],
}

impl<'a> PagePatch<'a> {
    /// Takes the next patch from a body, for a memory of `size` bytes.
    pub fn take(body: &mut &'a [u8], size: usize) -> Result<Self, StateFormatError> {
        let (index, mask) = (body.try_get_u32_le()? as usize, body.try_get_u64_le()?);
        require(index < size / IMAGE_PAGE)?;
        let units = body.split_off(..mask.count_ones() as usize * UNIT);
        Ok(Self { index, mask, units: units.ok_or(StateFormatError::Damaged)? })
    }

    pub fn apply(&self, page: &mut ImagePage) {
        for (unit, bytes) in set_bits(self.mask).zip(self.units.as_chunks::<UNIT>().0) {
            page.as_chunks_mut().0[unit] = *bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::image::ZERO_PAGE;

    fn sample() -> (InstanceMetadata, ImagePage, Bytes) {
        let metadata = InstanceMetadata {
            base: 1,
            monotonic_ns: 2,
            memory_size: 4 * PAGE,
            thread_stacks: 3,
            next_child: 4,
            next_http_request: 5,
            is_heap_initialized: true,
            globals: vec![(6, 7)],
            free_ranges: vec![PAGE..2 * PAGE, 3 * PAGE..4 * PAGE],
            descriptors: vec![(8, true)],
            alarm_input: Some("alarm".into()),
        };
        let (mut encoder, mut page) = (StateEncoder::image(&metadata, true), ZERO_PAGE);
        (page[70], page[4095]) = (9, 10);
        encoder.add_page(11, &ZERO_PAGE, &page);
        encoder.add_page(12, &page, &page);
        (metadata, page, encoder.finish().remove(0))
    }

    fn decode(record: Bytes) -> Result<(InstanceMetadata, ImagePage), StateFormatError> {
        let (state, mut page) = (DecodedState::decode(vec![record])?.unwrap(), ZERO_PAGE);
        PagePatch::take(&mut &*state.bodies[0], state.metadata.memory_size as usize)?
            .apply(&mut page);
        Ok((state.metadata, page))
    }

    #[test]
    fn the_encoding_never_changes() {
        let (metadata, page, record) = sample();
        assert_eq!(
            (record.len(), xxhash_rust::xxh3::xxh3_64(&record)),
            (262, 0x734f_06e0_d5a0_ab17)
        );
        assert_eq!(decode(record), Ok((metadata, page)));
    }

    #[test]
    fn damage_is_rejected_or_changes_the_result() {
        let (.., record) = sample();
        for at in 0..record.len() {
            assert_eq!(decode(record.slice(..at)), Err(StateFormatError::Damaged));
            let mut damaged = record.to_vec();
            damaged[at] = if damaged[at] == 1 { 0 } else { 0xff };
            assert_ne!(decode(damaged.into()), decode(record.clone()), "offset {at}");
        }
    }

    #[test]
    fn a_delta_cannot_follow_the_output_of_the_save_hook() {
        let (metadata, ..) = sample();
        let delta = StateEncoder::image(&metadata, false).finish();
        let records = [StateEncoder::saved(&metadata).finish(), delta].concat();
        assert_eq!(DecodedState::decode(records).unwrap_err(), StateFormatError::Damaged);
    }
}
