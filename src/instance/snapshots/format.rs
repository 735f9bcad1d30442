//! The encoding of a snapshot, which is independent of the engine and the CPU. Pure.
//!
//! All numbers are little-endian. In order:
//!
//! | field | encoding |
//! |---|---|
//! | magic and version | `faasmimg`, `u32` |
//! | the module's hash | 32 bytes |
//! | the user's monotonic clock, in nanoseconds | `u64` |
//! | the size of the memory, in bytes | `u64` |
//! | mutable globals | a `u32` count, then a `u32` index and `u128` bits for each |
//! | free ranges, in ascending order | a `u32` count, then a `u64` start and end for each |
//! | non-zero pages, in ascending order | until the end, a `u32` index and 4,096 bytes for each |

use std::ops::Range;

use faasm_types::id::BlobHash;
use faasm_util::memfd::PAGE;
use faasm_wire::function::FunctionLimits;

use crate::memory::image::{IMAGE_PAGE, ImagePage};

const MAGIC: &[u8; 8] = b"faasmimg";
const VERSION: u32 = 1;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FunctionSnapshotFormatError {
    #[error("it is damaged")]
    Damaged,
    #[error("it has format version {0}, which this node does not support; upgrade the node")]
    Version(u32),
    #[error("it was taken from another module")]
    OtherModule,
}

#[derive(Debug, PartialEq, Eq)]
pub struct DecodedFunctionSnapshot<'a> {
    /// The last time that the initialization can have read from the monotonic clock.
    pub monotonic_ns: u64,
    /// In bytes, a multiple of the WebAssembly page size.
    pub memory_size: usize,
    pub globals: Vec<(u32, u128)>,
    pub free_ranges: Vec<Range<u64>>,
    pub pages: Vec<(usize, &'a ImagePage)>,
}

impl<'a> DecodedFunctionSnapshot<'a> {
    /// Encodes it. Further pages can be added with [`append_page`].
    pub fn encode(&self, wasm: BlobHash) -> Vec<u8> {
        let count = |len: usize| u32::try_from(len).expect("the count fits").to_le_bytes();
        let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes(), &wasm.0].concat();
        bytes.extend(self.monotonic_ns.to_le_bytes());
        bytes.extend((self.memory_size as u64).to_le_bytes());
        bytes.extend(count(self.globals.len()));
        for (index, bits) in &self.globals {
            bytes.extend(index.to_le_bytes().into_iter().chain(bits.to_le_bytes()));
        }
        bytes.extend(count(self.free_ranges.len()));
        for range in &self.free_ranges {
            bytes.extend(range.start.to_le_bytes().into_iter().chain(range.end.to_le_bytes()));
        }
        self.pages.iter().for_each(|(index, page)| append_page(&mut bytes, *index, page));
        bytes
    }

    /// Decodes a snapshot of the module `wasm`.
    pub fn decode(bytes: &'a [u8], wasm: BlobHash) -> Result<Self, FunctionSnapshotFormatError> {
        let mut reader = FieldReader(bytes);
        require(reader.take()? == MAGIC)?;
        match reader.u32()? {
            VERSION => {}
            other => return Err(FunctionSnapshotFormatError::Version(other)),
        }
        if *reader.take()? != wasm.0 {
            return Err(FunctionSnapshotFormatError::OtherModule);
        }
        let (monotonic_ns, size) = (reader.u64()?, reader.u64()?);
        require(size <= FunctionLimits::MAX_MEMORY && size.is_multiple_of(PAGE))?;
        let (mut globals, mut free_ranges, mut pages) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..reader.u32()? {
            globals.push((reader.u32()?, u128::from_le_bytes(*reader.take()?)));
        }
        let mut previous_end = 0;
        for _ in 0..reader.u32()? {
            let (start, end) = (reader.u64()?, reader.u64()?);
            require(previous_end <= start && start < end && end <= size)?;
            require(start.is_multiple_of(PAGE) && end.is_multiple_of(PAGE))?;
            free_ranges.push(start..end);
            previous_end = end;
        }
        let (memory_size, mut next_page) = (size as usize, 0);
        while !reader.0.is_empty() {
            let index = reader.u32()? as usize;
            require((next_page..memory_size / IMAGE_PAGE).contains(&index))?;
            pages.push((index, reader.take()?));
            next_page = index + 1;
        }
        Ok(Self { monotonic_ns, memory_size, globals, free_ranges, pages })
    }
}

pub fn append_page(bytes: &mut Vec<u8>, index: usize, page: &ImagePage) {
    bytes.extend(u32::try_from(index).expect("a memory has at most 4 GiB").to_le_bytes());
    bytes.extend_from_slice(page);
}

fn require(condition: bool) -> Result<(), FunctionSnapshotFormatError> {
    condition.then_some(()).ok_or(FunctionSnapshotFormatError::Damaged)
}

struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    fn take<const N: usize>(&mut self) -> Result<&'a [u8; N], FunctionSnapshotFormatError> {
        let (field, rest) =
            self.0.split_first_chunk().ok_or(FunctionSnapshotFormatError::Damaged)?;
        self.0 = rest;
        Ok(field)
    }

    fn u32(&mut self) -> Result<u32, FunctionSnapshotFormatError> {
        Ok(u32::from_le_bytes(*self.take()?))
    }

    fn u64(&mut self) -> Result<u64, FunctionSnapshotFormatError> {
        Ok(u64::from_le_bytes(*self.take()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WASM: BlobHash = BlobHash([9; 32]);
    const CONTENTS: ImagePage = [7; IMAGE_PAGE];

    fn snapshot() -> DecodedFunctionSnapshot<'static> {
        DecodedFunctionSnapshot {
            monotonic_ns: 6,
            memory_size: 3 << 16,
            globals: vec![(2, 5)],
            free_ranges: vec![2 << 16..3 << 16; 1],
            pages: vec![(1, &CONTENTS)],
        }
    }

    /// Stored snapshots must stay readable.
    #[test]
    fn version_1_has_this_layout() {
        let expected = [
            &b"faasmimg\x01\0\0\0"[..],
            &[9; 32],
            &[6, 0, 0, 0, 0, 0, 0, 0],
            &[0, 0, 3, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0, 2, 0, 0, 0, 5],
            &[0; 15],
            &[1, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0],
            &CONTENTS,
        ]
        .concat();
        assert_eq!(snapshot().encode(WASM), expected);
        assert_eq!(DecodedFunctionSnapshot::decode(&expected, WASM), Ok(snapshot()));
        let other = DecodedFunctionSnapshot::decode(&expected, BlobHash([8; 32]));
        assert_eq!(other, Err(FunctionSnapshotFormatError::OtherModule));
    }

    #[test]
    fn whatever_is_accepted_lies_within_the_memory() {
        let bytes = snapshot().encode(WASM);
        assert!(DecodedFunctionSnapshot::decode(&bytes[..bytes.len() - 1], WASM).is_err());
        for (at, value) in (0..bytes.len() - IMAGE_PAGE).flat_map(|at| [(at, 0), (at, 0xff)]) {
            let mut changed = bytes.clone();
            changed[at] = value;
            let Ok(decoded) = DecodedFunctionSnapshot::decode(&changed, WASM) else { continue };
            let size = decoded.memory_size;
            assert!(decoded.pages.iter().all(|(index, _)| (index + 1) * IMAGE_PAGE <= size));
            assert!(decoded.free_ranges.iter().all(|range| range.end <= size as u64));
        }
    }
}
