//! Copies a range of a module while replacing some of its bytes.

use std::ops::Range;

use wasm_encoder::{Encode, ValType};
use wasmparser::{BinaryReader, FunctionBody, Operator};

use crate::error::{Result, RewriteError};
use crate::index::referenced_function;
use crate::offsets::{OffsetMap, RewrittenBody};

/// A number in LEB128.
#[derive(Clone, Copy)]
pub enum Immediate {
    Index(u32),
    I32(i32),
}

/// Copies a function's body, and calls `edit` with each instruction and its range.
pub fn patch_body(
    wasm: &[u8],
    body: &FunctionBody<'_>,
    mut edit: impl FnMut(&Operator<'_>, Range<usize>, &mut ModulePatch<'_>) -> Result<()>,
) -> Result<RewrittenBody> {
    let mut patch = ModulePatch::new(wasm, body.range());
    let mut reader = body.get_operators_reader()?;
    while !reader.eof() {
        let (instruction, start) = reader.read_with_offset()?;
        edit(&instruction, start..reader.original_position(), &mut patch)?;
    }
    patch.finish_body()
}

/// A copy in progress. Replacements must be made in ascending order of offset.
pub struct ModulePatch<'a> {
    wasm: &'a [u8],
    /// The range that has not been copied yet.
    remaining: Range<usize>,
    copy: Vec<u8>,
    offsets: OffsetMap,
}

impl<'a> ModulePatch<'a> {
    pub fn new(wasm: &'a [u8], range: Range<usize>) -> Self {
        let copy = Vec::with_capacity(range.len());
        Self { wasm, copy, remaining: range, offsets: OffsetMap::default() }
    }

    /// Skips `range`. The caller appends its replacement to the returned buffer.
    pub fn replace(&mut self, range: Range<usize>) -> Result<&mut Vec<u8>> {
        let before = self.wasm.get(self.remaining.start..range.start);
        let before = before.ok_or(RewriteError::Truncated)?;
        self.offsets.add_run(self.remaining.start, self.copy.len(), before.len());
        self.copy.extend_from_slice(before);
        self.remaining.start = range.end;
        Ok(&mut self.copy)
    }

    /// Increases the LEB128 number at `offset`. The caller may append more bytes to the returned
    /// buffer.
    fn increase(&mut self, offset: usize, by: u32) -> Result<&mut Vec<u8>> {
        let increased = self.reader(offset).read_var_u32()?.checked_add(by);
        self.set(offset, Immediate::Index(increased.ok_or(RewriteError::IndexOutOfRange)?))
    }

    /// Replaces the LEB128 number at `offset`.
    pub fn set(&mut self, offset: usize, value: Immediate) -> Result<&mut Vec<u8>> {
        let mut reader = self.reader(offset);
        // This skips both signed and unsigned numbers.
        reader.read_var_i64()?;
        let copy = self.replace(offset..reader.original_position())?;
        match value {
            Immediate::Index(index) => index.encode(copy),
            Immediate::I32(number) => number.encode(copy),
        }
        Ok(copy)
    }

    /// Maps the function index of the instruction at `offset`, if it has one.
    pub fn renumber(
        &mut self,
        instruction: &Operator<'_>,
        offset: usize,
        new_index: impl Fn(u32) -> u32,
    ) -> Result<()> {
        if let Some(function) = referenced_function(instruction) {
            self.set(offset + 1, Immediate::Index(new_index(function)))?;
        }
        Ok(())
    }

    /// Declares locals after the others of the body that is being copied.
    pub fn add_locals(&mut self, body: &FunctionBody<'_>, types: &[ValType]) -> Result<()> {
        let code = body.get_operators_reader()?.original_position();
        self.increase(body.range().start, u32::try_from(types.len())?)?;
        let declarations = self.replace(code..code)?;
        for ty in types {
            1u32.encode(declarations);
            ty.encode(declarations);
        }
        Ok(())
    }

    pub fn reader(&self, offset: usize) -> BinaryReader<'a> {
        BinaryReader::new(self.wasm.get(offset..).unwrap_or_default(), offset)
    }

    /// Copies the rest of the range and returns the result.
    pub fn finish(self) -> Result<Vec<u8>> {
        Ok(self.finish_body()?.bytes)
    }

    /// Like [`Self::finish`], for the body of a function.
    pub fn finish_body(mut self) -> Result<RewrittenBody> {
        self.replace(self.remaining.end..self.remaining.end)?;
        Ok(RewrittenBody { bytes: self.copy, offsets: self.offsets })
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
