//! Collects the changes of a pass, and writes the new module. Everything else is copied unchanged.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use wasm_encoder::{
    BranchHints, ConstExpr, CustomSection, Encode, EntityType, ExportKind, Function, GlobalType,
    Module, NameMap, NameSection, RawSection, SectionId, ValType,
};
use wasmparser::{Operator, Payload};

use crate::error::Result;
use crate::exports::{LP64_SECTION, NULL_CHECKS_SECTION};
use crate::index::{ModuleIndex, payloads};
use crate::line_table::{self, LineRow, LineTable, NO_LOCATION};
use crate::offsets::RewrittenBody;
use crate::patch::{Immediate, ModulePatch, patch_body};

/// The tag of a function type in the binary format.
const FUNCTION_TYPE: u8 = 0x60;
/// The ids of the sections, in the order in which they must appear.
const SECTION_ORDER: [u8; 13] = [1, 2, 3, 4, 5, 13, 6, 7, 8, 9, 12, 10, 11];

/// The insertion of `count` functions before the one at `index`. No original index maps to an
/// inserted function, so the module's code cannot refer to one.
#[derive(Clone, Copy)]
pub struct Renumbering {
    pub index: u32,
    pub count: u32,
}

impl Renumbering {
    /// The new index of an existing function. An invalid index stays invalid.
    pub fn apply(self, function: u32) -> u32 {
        if function < self.index { function } else { function.saturating_add(self.count) }
    }
}

#[derive(Default)]
struct SectionChange {
    /// The number of items in `prepended` and `appended`.
    added: u32,
    prepended: Vec<u8>,
    appended: Vec<u8>,
    /// If original items are removed: how many remain, and the offset at which those end.
    retained: Option<(u32, usize)>,
}

/// The indices that its methods return assume that items are only appended, and none is imported.
pub struct ModuleEditor<'a> {
    module: &'a ModuleIndex<'a>,
    sections: HashMap<u8, SectionChange>,
    immediates: Vec<(usize, Immediate)>,
    bodies: HashMap<u32, RewrittenBody>,
    /// The source lines of the original code.
    lines: Option<LineTable<'a>>,
    /// `None` while the name section is unchanged.
    names: Option<BTreeMap<u32, Cow<'a, str>>>,
    keeps_custom_section: fn(&str) -> bool,
    pub branch_hints: Option<BranchHints>,
}

impl<'a> ModuleEditor<'a> {
    pub fn new(module: &'a ModuleIndex<'a>) -> Self {
        let (sections, immediates, bodies, names, branch_hints) = Default::default();
        let keeps_custom_section = |_: &str| true;
        let lines = module.line_table();
        Self {
            module,
            sections,
            immediates,
            bodies,
            lines,
            names,
            keeps_custom_section,
            branch_hints,
        }
    }

    pub fn add_type(&mut self, params: &[ValType], results: &[ValType]) -> u32 {
        let mut ty = vec![FUNCTION_TYPE];
        params.encode(&mut ty);
        results.encode(&mut ty);
        self.module.types.len() as u32 + self.append(SectionId::Type, |bytes| bytes.extend(ty))
    }

    pub fn add_import(&mut self, module: &str, name: &str, ty: EntityType) {
        self.append(SectionId::Import, |bytes| {
            module.encode(bytes);
            name.encode(bytes);
            ty.encode(bytes);
        });
    }

    pub fn add_function(&mut self, ty: u32, body: &Function) -> u32 {
        self.append(SectionId::Code, |bytes| body.encode(bytes));
        self.module.functions.len() as u32 + self.append(SectionId::Function, |it| ty.encode(it))
    }

    pub fn add_named_function(&mut self, name: String, ty: u32, body: &Function) -> u32 {
        let function = self.add_function(ty, body);
        self.rename(function, name);
        function
    }

    /// Inserts a function in front of those that the module defines.
    pub fn prepend_function(&mut self, ty: u32, body: &Function) {
        for (id, item) in [(SectionId::Function, &ty as &dyn Encode), (SectionId::Code, body)] {
            let section = self.section(id);
            section.added += 1;
            item.encode(&mut section.prepended);
        }
    }

    /// Adds a mutable global.
    pub fn add_global(&mut self, val_type: ValType, initial: &ConstExpr) -> u32 {
        let number = self.append(SectionId::Global, |bytes| {
            GlobalType { val_type, mutable: true, shared: false }.encode(bytes);
            initial.encode(bytes);
        });
        self.module.global_count() + number
    }

    pub fn add_exported_global(&mut self, name: &str, initial: i32) -> u32 {
        let global = self.add_global(ValType::I32, &ConstExpr::i32_const(initial));
        self.add_export(name, ExportKind::Global, global);
        global
    }

    pub fn add_export(&mut self, name: &str, kind: ExportKind, index: u32) {
        self.append(SectionId::Export, |bytes| {
            name.encode(bytes);
            kind.encode(bytes);
            index.encode(bytes);
        });
    }

    /// Removes the original items of a section.
    pub fn clear(&mut self, id: SectionId) {
        self.section(id).retained = Some((0, 0));
    }

    /// Removes all but the first `count` of the globals that the module defines.
    pub fn truncate_globals(&mut self, count: u32) {
        if let Some((offset, _)) = self.module.globals.get(count as usize) {
            self.section(SectionId::Global).retained = Some((count, *offset));
        }
    }

    /// Replaces the number at an offset outside the code.
    pub fn set(&mut self, offset: usize, value: Immediate) {
        self.immediates.push((offset, value));
    }

    /// Replaces the body of the function with this original index.
    pub fn replace_body(&mut self, function: u32, body: RewrittenBody) {
        self.bodies.insert(function, body);
    }

    /// Applies [`patch_body`] to every function.
    pub fn patch_code(
        &mut self,
        mut edit: impl FnMut(&Operator<'_>, Range<usize>, &mut ModulePatch<'_>) -> Result<()>,
    ) -> Result<()> {
        for (function, body) in self.module.defined_functions() {
            self.bodies.insert(function, patch_body(self.module.wasm, body, &mut edit)?);
        }
        Ok(())
    }

    /// Updates the function indices outside the code. This must precede [`Self::rename`].
    pub fn renumber(&mut self, renumbering: Renumbering) {
        let module = self.module;
        for it in module.table_functions.iter().chain(&module.other_references).chain(&module.start)
        {
            self.set(it.offset, Immediate::Index(renumbering.apply(it.function)));
        }
        let names = module.names.iter().map(|(at, name)| (renumbering.apply(*at), (*name).into()));
        self.names = module.has_names.then(|| names.collect());
    }

    /// Names the function with this new index.
    pub fn rename(&mut self, function: u32, name: String) {
        let original = || self.module.names.iter().map(|(at, it)| (*at, (*it).into())).collect();
        self.names.get_or_insert_with(original).insert(function, name.into());
    }

    pub fn set_line_table(&mut self, lines: Option<LineTable<'a>>) {
        self.lines = lines;
    }

    /// Drops the DWARF, which contains code offsets.
    pub fn strip_debug_information(&mut self) {
        self.keeps_custom_section = |name| !name.starts_with(".debug_");
    }

    /// Keeps only the custom sections that are known, because others may contain offsets and indices.
    pub fn strip_custom_sections(&mut self) {
        self.keeps_custom_section =
            |name| ["name", NULL_CHECKS_SECTION, LP64_SECTION].contains(&name);
    }

    pub fn finish(mut self) -> Result<Vec<u8>> {
        self.immediates.sort_by_key(|(offset, _)| *offset);
        let (mut output, mut order) = (Module::new(), SECTION_ORDER.into_iter());
        let mut rows = Vec::new();
        for payload in payloads(self.module.wasm) {
            let payload = payload?;
            let Some((id, range)) = payload.as_section() else { continue };
            if let Payload::CustomSection(custom) = payload {
                let is_replaced = custom.name() == line_table::SECTION
                    || custom.name() == "name" && self.names.is_some();
                if (self.keeps_custom_section)(custom.name()) && !is_replaced {
                    output.section(&RawSection { id, data: &self.module.wasm[range] });
                }
                continue;
            }
            self.write_new_sections(order.by_ref().take_while(|it| *it != id), &mut output);
            if let (Payload::CodeSectionStart { .. }, Some(hints)) = (payload, &self.branch_hints) {
                output.section(hints);
            }
            output.section(&RawSection { id, data: &self.edited_section(id, range, &mut rows)? });
        }
        self.write_new_sections(order, &mut output);
        if let Some(names) = &self.names {
            let (mut section, mut functions) = (NameSection::new(), NameMap::new());
            names.iter().for_each(|(function, name)| functions.append(*function, name));
            section.functions(&functions);
            output.section(&section);
        }
        if let Some(lines) = self.lines {
            let data = lines.with_rows(&rows).into();
            output.section(&CustomSection { name: line_table::SECTION.into(), data });
        }
        Ok(output.finish())
    }

    fn section(&mut self, id: SectionId) -> &mut SectionChange {
        self.sections.entry(id as u8).or_default()
    }

    /// Appends an item to a section, and returns the number of those added before it.
    fn append(&mut self, id: SectionId, encode: impl FnOnce(&mut Vec<u8>)) -> u32 {
        let section = self.section(id);
        encode(&mut section.appended);
        section.added += 1;
        section.added - 1
    }

    /// Writes those of the sections `ids`, which the module lacks, that have gained items.
    fn write_new_sections(&self, ids: impl Iterator<Item = u8>, output: &mut Module) {
        for id in ids {
            let Some(change) = self.sections.get(&id).filter(|it| it.added > 0) else { continue };
            let mut data = Vec::new();
            change.added.encode(&mut data);
            data.extend(change.prepended.iter().chain(&change.appended));
            output.section(&RawSection { id, data: &data });
        }
    }

    /// For the code section, this also adds the new rows of the line table to `rows`.
    fn edited_section(
        &self,
        id: u8,
        range: Range<usize>,
        rows: &mut Vec<LineRow>,
    ) -> Result<Vec<u8>> {
        let mut patch = ModulePatch::new(self.module.wasm, range.clone());
        // Every section starts with a number, which for a list of items is their count.
        let mut header = patch.reader(range.start);
        let (count, first_item) = (header.read_var_u32()?, header.original_position());
        let change = self.sections.get(&id);
        let (count, end) = change.and_then(|it| it.retained).unwrap_or((count, range.end));
        if let Some(change) = change {
            let count = Immediate::Index(count + change.added);
            patch.set(range.start, count)?.extend(&change.prepended);
        }
        if id == SectionId::Code as u8 {
            let bytes = patch.replace(first_item..range.end)?;
            for (function, body) in self.module.defined_functions() {
                let rewritten = self.bodies.get(&function);
                let code = rewritten.map_or(body.as_bytes(), |it| &it.bytes);
                code.encode(bytes);
                self.move_rows(
                    body.range(),
                    rewritten,
                    bytes.len() - code.len()..bytes.len(),
                    rows,
                )?;
            }
        }
        for (offset, value) in self.immediates.iter().filter(|it| range.contains(&it.0)) {
            patch.set(*offset, *value)?;
        }
        if let Some(change) = change {
            patch.replace(end.max(first_item)..range.end)?.extend(&change.appended);
        }
        patch.finish()
    }

    /// Adds the rows of a body that has moved from a range of the module to one of the code section.
    fn move_rows(
        &self,
        from: Range<usize>,
        rewritten: Option<&RewrittenBody>,
        to: Range<usize>,
        rows: &mut Vec<LineRow>,
    ) -> Result<()> {
        let Some(lines) = self.lines else { return Ok(()) };
        let code_start = self.module.code_start;
        let mut previous = None;
        for row in lines.rows_from(u32::try_from(from.start - code_start)?) {
            let original = code_start + row.offset as usize;
            // The rows of a table that the module has brought may be out of order.
            if original >= from.end || previous >= Some(original) {
                break;
            }
            previous = Some(original);
            let in_body = match rewritten {
                Some(body) => body.offsets.get(original),
                None => Some(original - from.start),
            };
            if let Some(in_body) = in_body {
                add_row(rows, LineRow { offset: u32::try_from(to.start + in_body)?, ..row });
            }
        }
        add_row(rows, LineRow { offset: u32::try_from(to.end)?, location: NO_LOCATION });
        Ok(())
    }
}

/// Replaces the last row if no code is left of it.
fn add_row(rows: &mut Vec<LineRow>, row: LineRow) {
    rows.pop_if(|last| last.offset == row.offset);
    rows.push(row);
}
