//! Appends items to the sections of a module, and creates the sections that it lacks. Pure.

use std::ops::Range;

use wasm_encoder::{Encode, Module, RawSection, SectionId, ValType};
use wasmtime::Result;

use super::patch::ModulePatch;

/// The tag of a function type in the binary format.
const FUNCTION_TYPE: u8 = 0x60;

/// Encoded items for the end of a section.
#[derive(Default)]
pub struct AppendedItems {
    count: u32,
    bytes: Vec<u8>,
}

impl AppendedItems {
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Counts one more item, and returns the buffer into which the caller encodes it.
    pub fn add(&mut self) -> &mut Vec<u8> {
        self.count += 1;
        &mut self.bytes
    }

    pub fn add_function_type(&mut self, params: &[ValType], results: &[ValType]) {
        let bytes = self.add();
        bytes.push(FUNCTION_TYPE);
        params.encode(bytes);
        results.encode(bytes);
    }
}

/// Follows the sections of a module as they are copied.
pub struct SectionAppender {
    pending: Vec<(SectionId, AppendedItems)>,
}

impl SectionAppender {
    /// `sections` must be in order, and end with the export section at the latest.
    pub fn new(mut sections: Vec<(SectionId, AppendedItems)>) -> Self {
        sections.retain(|(_, items)| items.count > 0);
        Self { pending: sections }
    }

    /// Writes the new sections that precede the section `id`.
    pub fn add_missing_sections(&mut self, id: u8, module: &mut Module) {
        // Sections are ordered by id, except that tags precede globals.
        let position = if id == SectionId::Tag as u8 { SectionId::Global as u8 } else { id };
        for (section, items) in self.pending.extract_if(.., |it| (it.0 as u8) < position) {
            let mut data = Vec::new();
            items.count.encode(&mut data);
            data.extend(&items.bytes);
            module.section(&RawSection { id: section as u8, data: &data });
        }
    }

    /// Appends the items for the section `id` at `range`, whose own items `edit` may change.
    pub fn extend_section<'a>(
        &mut self,
        id: u8,
        range: Range<usize>,
        patch: &mut ModulePatch<'a>,
        edit: impl FnOnce(&mut ModulePatch<'a>) -> Result<()>,
    ) -> Result<()> {
        let Some((_, items)) = self.pending.extract_if(.., |it| it.0 as u8 == id).next() else {
            return edit(patch);
        };
        patch.increase(range.start, items.count)?;
        edit(patch)?;
        patch.replace(range.end..range.end)?.extend(&items.bytes);
        Ok(())
    }
}
