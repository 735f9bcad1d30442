//! Adapts an object file to the kind of module that it is linked into. No patch changes the
//! object's size, so the members of an archive can be patched in place.
//!
//! Code reaches a thread-local variable as `__tls_base + i32.const OFFSET`. Without a shared memory,
//! wasm-ld computes that wrongly for variables that are defined as ordinary ones, as in a libc
//! without threads, and it does not relocate `__tls_base` in a shared library. So all thread-local
//! variables become ordinary ones. `__tls_base` is then 0, and the offset becomes the address.

use std::ops::Range;

use wasmparser::{
    BinaryReader, KnownCustom, Linking, LinkingSectionReader, Payload, RelocSectionReader,
    RelocationType, SegmentFlags, SymbolFlags, SymbolInfo,
};

use super::symbols::{CRITICAL_LOCK_PREFIX, sections};

const GLOBAL_GET: u8 = 0x23;
const I32_CONST: u8 = 0x41;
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
    let mut code = 0..0;
    for payload in sections(object) {
        match payload? {
            Payload::CodeSectionStart { range, .. } => code = range,
            Payload::CustomSection(section) => match section.as_known() {
                KnownCustom::Linking(linking) => patcher.linking(linking)?,
                KnownCustom::Reloc(relocations) if section.name() == "reloc.CODE" => {
                    patcher.relocations(&relocations, &code)?;
                }
                _ => {}
            },
            _ => {}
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

    fn linking(&mut self, linking: LinkingSectionReader<'_>) -> Result<(), PatchError> {
        let lowers = self.thread_locals != ThreadLocals::Keep;
        for subsection in linking {
            match subsection? {
                Linking::SymbolTable(table) => {
                    for entry in table.into_iter_with_offsets() {
                        // An entry begins with its kind and its flags.
                        let (offset, SymbolInfo::Data { flags, name, symbol }) = entry? else {
                            continue;
                        };
                        if lowers && flags.contains(SymbolFlags::TLS) {
                            let bit = (SymbolFlags::TLS.bits() >> 7) as u8;
                            self.update(offset + 2, |byte| byte & !bit);
                        }
                        if symbol.is_some() && name.starts_with(CRITICAL_LOCK_PREFIX) {
                            let weak = SymbolFlags::BINDING_WEAK | SymbolFlags::VISIBILITY_HIDDEN;
                            self.update(offset + 1, |byte| byte & !0x07 | weak.bits() as u8);
                        }
                    }
                }
                Linking::SegmentInfo(table) if lowers => {
                    for entry in table.into_iter_with_offsets() {
                        let (offset, segment) = entry?;
                        if segment.flags.contains(SegmentFlags::TLS) {
                            self.lower_segment(offset)?;
                        }
                    }
                }
                _ => {}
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
        code: &Range<usize>,
    ) -> Result<(), PatchError> {
        for entry in relocations.entries().into_iter_with_offsets() {
            let (offset, relocation) = entry?;
            if relocation.ty != RelocationType::MemoryAddrTlsSleb {
                continue;
            }
            match self.thread_locals {
                ThreadLocals::Keep => {}
                ThreadLocals::Absolute => {
                    self.update(offset, |_| RelocationType::MemoryAddrSleb as u8);
                }
                ThreadLocals::GlobalOffsetTable => {
                    let opcode = (code.start + relocation.offset as usize).saturating_sub(1);
                    if relocation.addend != 0 || self.object.get(opcode) != Some(&I32_CONST) {
                        return Err(PatchError::NotPositionIndependent);
                    }
                    self.update(opcode, |_| GLOBAL_GET);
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
