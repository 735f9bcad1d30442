//! Adapts an object file to the kind of module that it is linked into. No patch changes the
//! object's size, so the members of an archive can be patched in place.
//!
//! Code reaches a thread-local variable as `__tls_base + const OFFSET`. Without a shared memory,
//! wasm-ld computes that wrongly for variables that are defined as ordinary ones, as in a libc
//! without threads, and it does not relocate `__tls_base` in a shared library. So all thread-local
//! variables become ordinary ones. `__tls_base` is then 0, and the offset becomes the address.

use wasmparser::{
    BinaryReader, KnownCustom, RelocSectionReader, RelocationType, SegmentFlags, SymbolFlags,
    SymbolInfo,
};

use super::symbols::CRITICAL_LOCK_PREFIX;
use super::tables::ObjectTables;

const GLOBAL_GET: u8 = 0x23;
const I32_CONST: u8 = 0x41;
const I64_CONST: u8 = 0x42;
const NOP: u8 = 0x01;
/// The lengths to which relocated numbers of 32 and 64 bits are padded.
const PADDED_I32_BYTES: usize = 5;
const PADDED_I64_BYTES: usize = 10;
/// The bit of a LEB128 byte that says that another byte follows.
const LEB_CONTINUES: u8 = 0x80;

/// What becomes of thread-local variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ThreadLocals {
    Keep,
    /// Ordinary variables at constant addresses, for a program without threads.
    Absolute,
    /// Ordinary variables whose addresses are in the global offset table, for a shared library.
    GlobalOffsetTable,
}

#[derive(Debug, thiserror::Error)]
pub enum PatchError {
    #[error(transparent)]
    Invalid(#[from] wasmparser::BinaryReaderError),
    #[error("its code is not position-independent")]
    NotPositionIndependent,
}

/// Returns the bytes to overwrite, with their offsets.
pub fn patches(object: &[u8], thread_locals: ThreadLocals) -> Result<Vec<(usize, u8)>, PatchError> {
    let mut patcher = ObjectPatcher { object, thread_locals, patches: Vec::new() };
    let tables = ObjectTables::parse(object)?;
    patcher.linking(&tables)?;
    for section in tables.custom_sections.iter().filter(|it| it.name() == "reloc.CODE") {
        if let KnownCustom::Reloc(relocations) = section.as_known() {
            patcher.relocations(&relocations, tables.code_offset)?;
        }
    }
    Ok(patcher.patches)
}

struct ObjectPatcher<'a> {
    object: &'a [u8],
    thread_locals: ThreadLocals,
    patches: Vec<(usize, u8)>,
}

impl<'a> ObjectPatcher<'a> {
    /// The offset is within an entry that has already been parsed.
    fn update(&mut self, offset: usize, change: impl Fn(u8) -> u8) {
        self.patches.push((offset, change(self.object[offset])));
    }

    fn reader_at(&self, offset: usize) -> BinaryReader<'a> {
        BinaryReader::new(&self.object[offset..], offset)
    }

    fn linking(&mut self, tables: &ObjectTables<'_>) -> Result<(), PatchError> {
        let lowers = self.thread_locals != ThreadLocals::Keep;
        for &(offset, symbol) in &tables.symbols {
            let SymbolInfo::Data { flags, name, symbol } = symbol else { continue };
            if lowers && flags.contains(SymbolFlags::TLS) {
                let bit = (SymbolFlags::TLS.bits() >> 7) as u8;
                self.update(offset + 2, |byte| byte & !bit);
            }
            if symbol.is_some() && name.starts_with(CRITICAL_LOCK_PREFIX) {
                let weak = SymbolFlags::BINDING_WEAK | SymbolFlags::VISIBILITY_HIDDEN;
                self.update(offset + 1, |byte| byte & !0x07 | weak.bits() as u8);
            }
        }
        for (offset, segment) in &tables.segments {
            if lowers && segment.flags.contains(SegmentFlags::TLS) {
                self.lower_segment(*offset)?;
            }
        }
        Ok(())
    }

    /// Clears the flag of a thread-local segment, and renames it, because the linker also
    /// recognizes such segments by name. An entry has a name, an alignment and flags.
    fn lower_segment(&mut self, offset: usize) -> Result<(), PatchError> {
        let mut reader = self.reader_at(offset);
        let name = reader.read_unlimited_string()?;
        let start = reader.original_position() - name.len();
        for (old, new) in [(".tdata", ".data."), (".tbss", ".bss.")] {
            if name.starts_with(old) {
                self.patches.extend((start..).zip(new.bytes()));
            }
        }
        reader.read_var_u32()?;
        self.update(reader.original_position(), |byte| byte & !(SegmentFlags::TLS.bits() as u8));
        Ok(())
    }

    fn relocations(
        &mut self,
        relocations: &RelocSectionReader<'_>,
        code_offset: usize,
    ) -> Result<(), PatchError> {
        for entry in relocations.entries().into_iter_with_offsets() {
            let (offset, relocation) = entry?;
            let (constant, length, absolute) = match relocation.ty {
                RelocationType::MemoryAddrTlsSleb => {
                    (I32_CONST, PADDED_I32_BYTES, RelocationType::MemoryAddrSleb)
                }
                RelocationType::MemoryAddrTlsSleb64 => {
                    (I64_CONST, PADDED_I64_BYTES, RelocationType::MemoryAddrSleb64)
                }
                _ => continue,
            };
            match self.thread_locals {
                ThreadLocals::Keep => {}
                ThreadLocals::Absolute => self.update(offset, |_| absolute as u8),
                ThreadLocals::GlobalOffsetTable => {
                    let opcode = (code_offset + relocation.offset as usize).saturating_sub(1);
                    if relocation.addend != 0 || self.object.get(opcode) != Some(&constant) {
                        return Err(PatchError::NotPositionIndependent);
                    }
                    self.update(opcode, |_| GLOBAL_GET);
                    // The index of a global is shorter than a 64-bit constant.
                    let unused = opcode + 1 + PADDED_I32_BYTES..opcode + 1 + length;
                    let unused = unused.filter(|offset| *offset < self.object.len());
                    self.patches.extend(unused.map(|offset| (offset, NOP)));
                    self.update(offset, |_| RelocationType::GlobalIndexLeb as u8);
                    // An entry has a type, an offset, an index and an addend. The new type has no
                    // addend, so that zero byte becomes padding of the index.
                    let mut reader = self.reader_at(offset + 1);
                    reader.read_var_u32()?;
                    reader.read_var_u32()?;
                    self.update(reader.original_position() - 1, |byte| byte | LEB_CONTINUES);
                }
            }
        }
        Ok(())
    }
}
