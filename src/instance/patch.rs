//! Copies a range of a module while replacing some of its bytes. Pure.

use std::ops::Range;

use wasm_encoder::Encode;
use wasmparser::BinaryReader;
use wasmtime::{Result, format_err};

/// A copy in progress. Replacements must be made in ascending order of offset.
pub struct ModulePatch<'a> {
    wasm: &'a [u8],
    /// The range that has not been copied yet.
    remaining: Range<usize>,
    copy: Vec<u8>,
}

impl<'a> ModulePatch<'a> {
    pub fn new(wasm: &'a [u8], range: Range<usize>) -> Self {
        Self { wasm, copy: Vec::with_capacity(range.len()), remaining: range }
    }

    /// Skips `range`. The caller appends its replacement to the returned buffer.
    pub fn replace(&mut self, range: Range<usize>) -> Result<&mut Vec<u8>> {
        let before = self.wasm.get(self.remaining.start..range.start);
        self.copy.extend_from_slice(before.ok_or_else(|| format_err!("unexpected end of module"))?);
        self.remaining.start = range.end;
        Ok(&mut self.copy)
    }

    /// Increases the LEB128 number at `offset`. The caller may append more bytes to the returned
    /// buffer.
    pub fn increase(&mut self, offset: usize, by: u32) -> Result<&mut Vec<u8>> {
        let increased = self.reader(offset).read_var_u32()?.checked_add(by);
        self.set(offset, increased.ok_or_else(|| format_err!("index out of range"))?)
    }

    /// Replaces the LEB128 number at `offset`.
    pub fn set(&mut self, offset: usize, number: u32) -> Result<&mut Vec<u8>> {
        let mut reader = self.reader(offset);
        reader.read_var_u32()?;
        let copy = self.replace(offset..reader.original_position())?;
        number.encode(copy);
        Ok(copy)
    }

    pub fn reader(&self, offset: usize) -> BinaryReader<'a> {
        BinaryReader::new(self.wasm.get(offset..).unwrap_or_default(), offset)
    }

    /// Copies the rest of the range and returns the result.
    pub fn finish(mut self) -> Result<Vec<u8>> {
        self.replace(self.remaining.end..self.remaining.end)?;
        Ok(self.copy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_may_become_longer_or_shorter_and_the_rest_stays() {
        let bytes = [9, 1, 0x7f, 2, 0x81, 0x80, 0x00, 3, 4, 9];
        let mut patch = ModulePatch::new(&bytes, 1..9);
        patch.increase(2, 1).unwrap();
        patch.increase(4, 1).unwrap().push(7);
        patch.replace(7..8).unwrap();
        assert_eq!(patch.finish().unwrap(), [1, 0x80, 1, 2, 2, 7, 4]);
        assert!(ModulePatch::new(&bytes, 0..10).increase(0, u32::MAX).is_err());
        assert!(ModulePatch::new(&bytes, 0..11).finish().is_err());
    }
}
