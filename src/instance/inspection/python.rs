//! Reads the frames of CPython 3.13 from a guest's memory, as py-spy does from a process. Pure.
//!
//! The guest cannot be asked, because it may be stopped anywhere, even inside `malloc`. For the same
//! reason its data may be inconsistent, so every read can fail and every walk is bounded. CPython
//! publishes the offsets of its fields in `_Py_DebugOffsets`, at the start of `_PyRuntime`.

use std::ops::Range;

use faasm_wire::inspection::{StackFrame, StackFrameKind};

use super::names;
use super::stack::MAX_FRAMES;

const COOKIE: &[u8] = b"xdebugpy";
/// The major and minor version, as in `PY_VERSION_HEX`.
const VERSION: u32 = 0x03_0d;
/// `FRAME_OWNED_BY_CSTACK`: the frame with which C code enters the interpreter. It runs no code.
const ENTRY_FRAME: u8 = 3;
const MAX_THREADS: usize = 1024;
const MAX_TEXT_CHARS: u32 = 400;
const MAX_LINE_TABLE_BYTES: u32 = 64 << 10;
/// Bounds the work for one stack, whatever the memory contains.
const MAX_READS: u32 = 50_000;

/// The fields of `_Py_DebugOffsets`, by their positions in it. Each has 64 bits.
#[derive(Clone, Copy)]
enum DebugOffset {
    Version = 1,
    InterpretersHead = 5,
    ThreadsHead = 9,
    NextThread = 21,
    CurrentFrame = 23,
    PreviousFrame = 29,
    FrameCode = 30,
    FrameInstruction = 31,
    FrameOwner = 33,
    CodeFile = 35,
    CodeQualifiedName = 37,
    CodeLineTable = 38,
    CodeFirstLine = 39,
    CodeInstructions = 43,
    BytesSize = 65,
    BytesData = 66,
    TextState = 68,
    TextLength = 69,
    AsciiHeaderSize = 70,
}
const DEBUG_OFFSETS_BYTES: u32 = 8 * (DebugOffset::AsciiHeaderSize as u32 + 1);

/// Copies a range of the guest's memory, given its address and length.
pub type MemoryReader<'a> = &'a dyn Fn(u32, u32) -> Option<Vec<u8>>;

/// The frames of the thread whose C stack is `c_stack`, innermost first.
pub fn frames(
    read: MemoryReader<'_>,
    runtime: u32,
    c_stack: &Range<u32>,
) -> Option<Vec<StackFrame>> {
    let offsets = read(runtime, DEBUG_OFFSETS_BYTES).filter(|bytes| bytes.starts_with(COOKIE))?;
    let python = PythonMemory { read, offsets, remaining_reads: MAX_READS.into() };
    if python.offset(DebugOffset::Version) >> 16 != VERSION {
        return None;
    }
    let interpreter = python.pointer(runtime, DebugOffset::InterpretersHead)?;
    let first = python.pointer(interpreter, DebugOffset::ThreadsHead);
    let threads = std::iter::successors(first, |it| python.pointer(*it, DebugOffset::NextThread));
    let threads: Vec<u32> = threads.take(MAX_THREADS).collect();
    // The entry frames of a thread are on its C stack.
    let is_current = |thread: &&u32| {
        let entry = python.frame_chain(**thread).find(|frame| python.is_entry_frame(*frame));
        entry.map_or(threads.len() == 1, |frame| c_stack.contains(&frame))
    };
    let chain = python.frame_chain(*threads.iter().find(is_current)?);
    Some(chain.filter(|it| !python.is_entry_frame(*it)).filter_map(|it| python.frame(it)).collect())
}

struct PythonMemory<'a> {
    read: MemoryReader<'a>,
    offsets: Vec<u8>,
    remaining_reads: std::cell::Cell<u32>,
}

impl PythonMemory<'_> {
    fn frame_chain(&self, thread: u32) -> impl Iterator<Item = u32> {
        let innermost = self.pointer(thread, DebugOffset::CurrentFrame);
        let chain =
            std::iter::successors(innermost, |it| self.pointer(*it, DebugOffset::PreviousFrame));
        chain.take(MAX_FRAMES)
    }

    fn is_entry_frame(&self, frame: u32) -> bool {
        let owner = self.bytes(frame.wrapping_add(self.offset(DebugOffset::FrameOwner)), 1);
        owner.is_some_and(|owner| owner == [ENTRY_FRAME])
    }

    fn frame(&self, frame: u32) -> Option<StackFrame> {
        let code = self.pointer(frame, DebugOffset::FrameCode)?;
        Some(StackFrame {
            function: self.text(self.pointer(code, DebugOffset::CodeQualifiedName)?)?,
            file: self.text(self.pointer(code, DebugOffset::CodeFile)?)?,
            line: self.line(frame, code).unwrap_or(0),
            kind: StackFrameKind::Python,
        })
    }

    fn line(&self, frame: u32, code: u32) -> Option<u32> {
        let first = code.wrapping_add(self.offset(DebugOffset::CodeInstructions));
        let instruction =
            self.pointer(frame, DebugOffset::FrameInstruction)?.checked_sub(first)? / 2;
        let table = self.pointer(code, DebugOffset::CodeLineTable)?;
        let len = self.word(table, DebugOffset::BytesSize)?.min(MAX_LINE_TABLE_BYTES);
        let table = self.bytes(table.wrapping_add(self.offset(DebugOffset::BytesData)), len)?;
        find_line(&table, self.word(code, DebugOffset::CodeFirstLine)?, instruction)
    }

    /// Reads a compact string, whose characters follow its header. The compiler creates no others.
    fn text(&self, string: u32) -> Option<String> {
        let state = self.word(string, DebugOffset::TextState)?;
        let char_bytes = (state >> 2) & 7;
        let is_compact = state & (1 << 5) != 0;
        let is_ascii = state & (1 << 6) != 0;
        if !is_compact || ![1, 2, 4].contains(&char_bytes) {
            return None;
        }
        // Other strings also have the length and the address of their UTF-8 form.
        let header =
            self.offset(DebugOffset::AsciiHeaderSize).wrapping_add(if is_ascii { 0 } else { 8 });
        let len = self.word(string, DebugOffset::TextLength)?.min(MAX_TEXT_CHARS);
        let bytes = self.bytes(string.wrapping_add(header), len * char_bytes)?;
        let decode = |unit: &[u8]| {
            let code = unit.iter().rev().fold(0, |code, byte| code << 8 | u32::from(*byte));
            char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
        };
        Some(names::printable(&bytes.chunks(char_bytes as usize).map(decode).collect::<String>()))
    }

    fn offset(&self, field: DebugOffset) -> u32 {
        let bytes = self.offsets[8 * field as usize..].first_chunk();
        u32::from_le_bytes(*bytes.expect("all offsets were read"))
    }

    fn pointer(&self, object: u32, field: DebugOffset) -> Option<u32> {
        self.word(object, field).filter(|address| *address != 0)
    }

    fn word(&self, object: u32, field: DebugOffset) -> Option<u32> {
        let bytes = self.bytes(object.wrapping_add(self.offset(field)), 4)?;
        Some(u32::from_le_bytes(*bytes.first_chunk()?))
    }

    fn bytes(&self, address: u32, len: u32) -> Option<Vec<u8>> {
        self.remaining_reads.set(self.remaining_reads.get().checked_sub(1 + len / 64)?);
        (self.read)(address, len)
    }
}

/// Finds the line of an instruction in a table of the format of CPython's `Objects/locations.md`.
fn find_line(table: &[u8], first_line: u32, mut instruction: u32) -> Option<u32> {
    let mut line = first_line;
    // Only the first byte of an entry has its highest bit set.
    for entry in table.chunk_by(|_, next| next & 0x80 == 0) {
        let delta = match (entry[0] >> 3) & 15 {
            form @ 10..=12 => i32::from(form) - 10,
            13 | 14 => signed_varint(&entry[1..])?,
            _ => 0,
        };
        line = line.checked_add_signed(delta)?;
        match instruction.checked_sub(u32::from(entry[0] & 7) + 1) {
            Some(rest) => instruction = rest,
            None => return Some(line),
        }
    }
    None
}

/// Six bits in each byte, the lowest first. The lowest bit of the result is the sign.
fn signed_varint(bytes: &[u8]) -> Option<i32> {
    let last = bytes.iter().take(5).position(|byte| byte & 0x40 == 0)?;
    let value =
        bytes[..=last].iter().rev().fold(0, |value, byte| value << 6 | i32::from(byte & 0x3f));
    Some(if value & 1 == 0 { value >> 1 } else { -(value >> 1) })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn arbitrary_memory_takes_a_bounded_number_of_reads() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let words = (0..1024).map(|_| random.random_range(1..1000u32) * 4);
            let mut memory: Vec<u8> = words.flat_map(u32::to_le_bytes).collect();
            memory[..8].copy_from_slice(COOKIE);
            memory[8..12].copy_from_slice(&(VERSION << 16).to_le_bytes());
            memory.extend_from_within(..);
            let reads = std::cell::Cell::new(0);
            let read = |address: u32, len: u32| {
                reads.set(reads.get() + 1);
                Some(memory.get(address as usize..)?.get(..len as usize)?.to_vec())
            };
            let found = frames(&read, 0, &(0..1)).unwrap_or_default();
            assert!(found.len() <= MAX_FRAMES && reads.get() <= MAX_READS + 1, "seed {seed}");
        }
    }
}
