//! Parses the tables of an object file or a module. The format of the `linking` section is that of
//! `Linking.md` in the WebAssembly tool conventions.

use std::collections::HashSet;

use wasmparser::{
    ComdatSymbolKind, CustomSectionReader, Export, FuncType, Global, Import, KnownCustom, Linking,
    LinkingSectionReader, Parser, Payload, Result, Segment, SymbolInfo, TypeRef,
};

#[derive(Default)]
pub struct ObjectTables<'a> {
    types: Vec<FuncType>,
    /// The type index of each function, imports first.
    functions: Vec<u32>,
    pub imported_functions: Vec<Import<'a>>,
    pub other_imports: Vec<Import<'a>>,
    pub globals: Vec<Global<'a>>,
    pub exports: Vec<Export<'a>>,
    pub code_offset: usize,
    pub custom_sections: Vec<CustomSectionReader<'a>>,
    /// Each with the offset of its entry, which begins with a byte for its kind, and its flags.
    pub symbols: Vec<(usize, SymbolInfo<'a>)>,
    /// Each with the offset of its entry.
    pub segments: Vec<(usize, Segment<'a>)>,
    pub comdat_functions: HashSet<u32>,
    pub comdat_segments: HashSet<u32>,
}

impl<'a> ObjectTables<'a> {
    pub fn parse(bytes: &'a [u8]) -> Result<Self> {
        let mut tables = Self::default();
        for payload in Parser::new(0).parse_all(bytes) {
            match payload? {
                Payload::TypeSection(it) => tables.types = entries(it.into_iter_err_on_gc_types())?,
                Payload::ImportSection(section) => {
                    for import in entries(section.into_imports())? {
                        if let TypeRef::Func(ty) = import.ty {
                            tables.functions.push(ty);
                            tables.imported_functions.push(import);
                        } else {
                            tables.other_imports.push(import);
                        }
                    }
                }
                Payload::FunctionSection(section) => tables.functions.extend(entries(section)?),
                Payload::GlobalSection(section) => tables.globals = entries(section)?,
                Payload::ExportSection(section) => tables.exports = entries(section)?,
                Payload::CodeSectionStart { range, .. } => tables.code_offset = range.start,
                Payload::CustomSection(section) => match section.as_known() {
                    KnownCustom::Linking(linking) => tables.add_linking(linking)?,
                    _ => tables.custom_sections.push(section),
                },
                _ => {}
            }
        }
        Ok(tables)
    }

    fn add_linking(&mut self, linking: LinkingSectionReader<'a>) -> Result<()> {
        for subsection in linking {
            match subsection? {
                Linking::SymbolTable(it) => self.symbols = entries(it.into_iter_with_offsets())?,
                Linking::SegmentInfo(it) => self.segments = entries(it.into_iter_with_offsets())?,
                Linking::ComdatInfo(groups) => {
                    for member in entries(entries(groups)?.into_iter().flat_map(|it| it.symbols))? {
                        match member.kind {
                            ComdatSymbolKind::Func => self.comdat_functions.insert(member.index),
                            ComdatSymbolKind::Data => self.comdat_segments.insert(member.index),
                            _ => false,
                        };
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub fn function_type(&self, index: u32) -> Option<&FuncType> {
        self.types.get(*self.functions.get(index as usize)? as usize)
    }

    /// The segment with this index, if it is zero-initialized.
    pub fn bss_segment(&self, index: u32) -> Option<&Segment<'a>> {
        Some(&self.segments.get(index as usize)?.1).filter(|it| it.name.starts_with(".bss"))
    }
}

fn entries<T>(table: impl IntoIterator<Item = Result<T>>) -> Result<Vec<T>> {
    table.into_iter().collect()
}
