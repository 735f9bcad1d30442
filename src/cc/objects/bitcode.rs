//! Reads the symbol table of LLVM bitcode, whose layout `llvm/Object/IRSymtab.h` declares.

use llvm_bitcode::Bitcode;
use llvm_bitcode::bitcode::{BitcodeElement, Payload};

pub const MAGIC: &[u8] = b"BC\xc0\xde";
const STRING_TABLE_BLOCK: usize = 23;
const SYMBOL_TABLE_BLOCK: usize = 25;
/// The word of the table's header that has the offset of the symbols. Their number follows it.
const SYMBOLS_WORD: usize = 7;
/// The word that has the offset of the target triple. Its length follows it.
const TRIPLE_WORD: usize = 11;
/// A symbol has two names, each as an offset and a length, a COMDAT group, and flags.
const SYMBOL_BYTES: usize = 24;
const UNDEFINED: usize = 1 << 3;
const WEAK: usize = 1 << 4;
const COMMON: usize = 1 << 5;
const GLOBAL: usize = 1 << 10;
/// Marks LLVM's intrinsics.
const FORMAT_SPECIFIC: usize = 1 << 11;
const EXECUTABLE: usize = 1 << 13;

pub struct BitcodeSymbol {
    pub name: String,
    pub is_defined: bool,
    pub is_weak: bool,
    pub is_common: bool,
    pub is_function: bool,
}

/// Returns `None` if the file has no valid symbol table. Clang always writes one.
pub fn global_symbols(file: &[u8]) -> Option<Vec<BitcodeSymbol>> {
    let (table, strings) = (blob(file, SYMBOL_TABLE_BLOCK)?, blob(file, STRING_TABLE_BLOCK)?);
    let entries = table.get(word(&table, SYMBOLS_WORD)?..)?.chunks(SYMBOL_BYTES);
    let mut symbols = Vec::new();
    for entry in entries.take(word(&table, SYMBOLS_WORD + 1)?) {
        let name = strings.get(word(entry, 0)?..)?.get(..word(entry, 1)?)?;
        let flags = word(entry, 5)?;
        if flags & (GLOBAL | FORMAT_SPECIFIC) == GLOBAL {
            symbols.push(BitcodeSymbol {
                name: String::from_utf8_lossy(name).into_owned(),
                is_defined: flags & UNDEFINED == 0,
                is_weak: flags & WEAK != 0,
                is_common: flags & COMMON != 0,
                is_function: flags & EXECUTABLE != 0,
            });
        }
    }
    Some(symbols)
}

/// Returns `None` if the file has no valid symbol table.
pub fn target_triple(file: &[u8]) -> Option<Vec<u8>> {
    let table = blob(file, SYMBOL_TABLE_BLOCK)?;
    let strings = blob(file, STRING_TABLE_BLOCK)?;
    let rest = strings.get(word(&table, TRIPLE_WORD)?..)?;
    Some(rest.get(..word(&table, TRIPLE_WORD + 1)?)?.to_vec())
}

fn word(bytes: &[u8], index: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(4 * index..)?.first_chunk()?) as usize)
}

/// The contents of a top-level block. Each begins with its id and its length in words, so the
/// module itself need not be parsed.
fn blob(file: &[u8], id: usize) -> Option<Vec<u8>> {
    let mut rest = file.strip_prefix(MAGIC)?;
    let bytes = loop {
        let (block, following) = rest.split_at_checked(4 * (2 + word(rest, 1)?))?;
        if (word(block, 0)? >> 2) & 0xff == id {
            break [MAGIC, block].concat();
        }
        rest = following;
    };
    if let BitcodeElement::Block(mut block) = Bitcode::new(&bytes).ok()?.elements.pop()?
        && let BitcodeElement::Record(mut record) = block.elements.pop()?
        && let Payload::Blob(contents) = record.take_payload()?
    {
        return Some(contents);
    }
    None
}
