//! Recognizes the instructions that access memory. The specification numbers them in ranges, which
//! is much shorter than a list of their names.

use std::ops::Range;

use wasm_encoder::ValType::{self, F32, F64, I32, I64, V128};
use wasmparser::BinaryReader;

use crate::error::Result;

const VECTOR_PREFIX: u8 = 0xfd;
const ATOMIC_PREFIX: u8 = 0xfe;
/// Set in the alignment of an access that names its memory.
const HAS_MEMORY_INDEX: u32 = 1 << 6;
/// Atomic instructions come in groups of seven, with values of these types.
const ATOMIC_GROUP: [ValType; 7] = [I32, I64, I32, I32, I64, I64, I64];
const FIRST_ATOMIC_LOAD: u32 = 0x10;
/// The locals for the operands above an address. An access has at most two, of the same type.
pub const TEMPORARIES: [ValType; 7] = [I32, I32, I64, I64, F32, F64, V128];

/// The position in [`TEMPORARIES`] of the first local of a type.
pub fn first_temporary_of(ty: ValType) -> u32 {
    let position = TEMPORARIES.iter().position(|it| *it == ty);
    position.expect("every number type has a local") as u32
}

pub struct MemoryAccess {
    /// The number of operands after the address, and their type.
    pub operands: u32,
    pub operand_type: ValType,
    pub offset: u64,
    /// Where the offset is encoded.
    pub offset_bytes: Range<usize>,
}

impl MemoryAccess {
    /// Decodes the valid instruction at `at`. Waits and notifications do not count, because the host
    /// performs them.
    pub fn read(wasm: &[u8], at: usize) -> Result<Option<Self>> {
        let mut reader = BinaryReader::new(&wasm[at..], at);
        let operands = match reader.read_u8()? {
            VECTOR_PREFIX => vector_operands(reader.read_var_u32()?),
            ATOMIC_PREFIX => atomic_operands(reader.read_var_u32()?),
            opcode => plain_operands(opcode),
        };
        let Some((operands, operand_type)) = operands else { return Ok(None) };
        if reader.read_var_u32()? & HAS_MEMORY_INDEX != 0 {
            reader.read_var_u32()?;
        }
        let start = reader.original_position();
        let offset = reader.read_var_u64()?;
        let offset_bytes = start..reader.original_position();
        Ok(Some(Self { operands, operand_type, offset, offset_bytes }))
    }
}

fn plain_operands(opcode: u8) -> Option<(u32, ValType)> {
    match opcode {
        // Loads.
        0x28..=0x35 => Some((0, I32)),
        // Stores.
        0x36 | 0x3a | 0x3b => Some((1, I32)),
        0x37 | 0x3c..=0x3e => Some((1, I64)),
        0x38 => Some((1, F32)),
        0x39 => Some((1, F64)),
        _ => None,
    }
}

fn vector_operands(opcode: u32) -> Option<(u32, ValType)> {
    match opcode {
        // Loads of whole vectors.
        0x00..=0x0a | 0x5c | 0x5d => Some((0, V128)),
        // The store, and the loads and stores of lanes.
        0x0b | 0x54..=0x5b => Some((1, V128)),
        _ => None,
    }
}

fn atomic_operands(opcode: u32) -> Option<(u32, ValType)> {
    let operands = match opcode {
        // Loads.
        FIRST_ATOMIC_LOAD..=0x16 => 0,
        // Stores, and read-modify-write operations.
        0x17..=0x47 => 1,
        // Compare-and-exchange.
        0x48..=0x4e => 2,
        _ => return None,
    };
    Some((operands, ATOMIC_GROUP[(opcode - FIRST_ATOMIC_LOAD) as usize % ATOMIC_GROUP.len()]))
}
