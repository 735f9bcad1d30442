//! Adds the description to a shared library, and reads what a library offers to those that link
//! against it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use anyhow::{Context, Result};
use wasm_encoder::{CustomSection, Encode, Section};
use wasmparser::{
    BinaryReader, Dylink0Subsection, ExternalKind, FuncType, KnownCustom, Operator, TypeRef,
};

use super::description::{DescriptionTag, DynamicDescription};
use super::options::DynamicOptions;
use super::symbols::UserSymbols;
use super::{read_file, write_file};
use crate::objects::symbols::SymbolDefinition;
use crate::objects::tables::ObjectTables;
use crate::objects::{LinkerInputs, SharedLibrary, is_shared_library};

const DESCRIPTION_SECTION: &str = "faasm.dynamic";
/// The name and size of each exported variable, for programs that need a copy of it.
const SIZES_SECTION: &str = "faasm.sizes";

/// Appends the description to the library that wasm-ld has linked from these inputs.
pub fn describe_library(
    inputs: &LinkerInputs,
    elf_options: &[String],
    output: &Path,
) -> Result<()> {
    // The output may be /dev/null.
    if !is_shared_library(output) {
        return Ok(());
    }
    let options = DynamicOptions::parse(elf_options)?;
    let symbols = UserSymbols::new(inputs, &options);
    let mut description = DynamicDescription::new(&options);
    read_needed(&inputs.shared_libraries(), &mut description)?;
    let (interface, mut sizes) = (LibraryInterface::read(output)?, Vec::new());
    for name in interface.exports.keys() {
        let Some(definition) = symbols.defined.get(name) else { continue };
        if let Some(tag) = attribute(name, definition) {
            description.add(tag, name);
        }
        if let Some(size) = definition.data_size {
            name.as_str().encode(&mut sizes);
            size.encode(&mut sizes);
        }
    }
    let mut module = read_file(output)?;
    for (name, data) in [(DESCRIPTION_SECTION, description.bytes), (SIZES_SECTION, sizes)] {
        CustomSection { name: name.into(), data: data.into() }.append_to(&mut module);
    }
    write_file(output, &module)
}

/// Reads the libraries on the command line, and adds them to a description as dependencies.
pub fn read_needed(
    libraries: &[SharedLibrary],
    description: &mut DynamicDescription,
) -> Result<Vec<LibraryInterface>> {
    let mut interfaces = Vec::new();
    for library in libraries {
        let interface = LibraryInterface::read(&library.path)?;
        description.add_needed(library, interface.soname.as_deref());
        interfaces.push(interface);
    }
    Ok(interfaces)
}

fn attribute(name: &str, definition: &SymbolDefinition) -> Option<DescriptionTag> {
    // gcc makes the data of templates and inline functions unique, except for vtables and type
    // information. A unique symbol prevents unloading, which must not depend on the internals of
    // the C++ library.
    let is_standard = name.starts_with("_Z")
        && name.trim_start_matches(['_', 'Z', 'G', 'V', 'N', 'K']).starts_with("St");
    let is_inline_data = definition.is_comdat && definition.data_size.is_some();
    if definition.is_hidden {
        Some(DescriptionTag::Local)
    } else if is_inline_data && !name.starts_with("_ZT") && !is_standard {
        Some(DescriptionTag::Unique)
    } else {
        definition.is_weak().then_some(DescriptionTag::Weak)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LibraryExport {
    Function(FuncType),
    Data { size: u32, alignment_log2: u32 },
}

pub struct LibraryInterface {
    pub soname: Option<String>,
    pub exports: BTreeMap<String, LibraryExport>,
    pub imports: Vec<String>,
}

impl LibraryInterface {
    fn read(path: &Path) -> Result<Self> {
        let interface = Self::parse(&read_file(path)?);
        interface.with_context(|| format!("{} is not a valid shared library", path.display()))
    }

    fn parse(wasm: &[u8]) -> Result<Self> {
        let tables = ObjectTables::parse(wasm)?;
        let (mut description, mut sizes) = (DynamicDescription::default(), HashMap::new());
        let (mut data_size, mut alignment_log2) = (0, 0);
        for custom in &tables.custom_sections {
            let mut reader = BinaryReader::new(custom.data(), 0);
            match (custom.name(), custom.as_known()) {
                (DESCRIPTION_SECTION, _) => description.bytes = custom.data().to_vec(),
                (SIZES_SECTION, _) => {
                    while !reader.eof() {
                        sizes.insert(reader.read_unlimited_string()?, reader.read_var_u32()?);
                    }
                }
                (_, KnownCustom::Dylink0(subsections)) => {
                    for subsection in subsections {
                        if let Dylink0Subsection::MemInfo(info) = subsection? {
                            data_size = info.memory_size;
                            alignment_log2 = info.memory_alignment;
                        }
                    }
                }
                _ => {}
            }
        }
        // The constant value of each global, imports first. That of an exported one is an offset.
        let imported = tables.other_imports.iter().filter(|it| matches!(it.ty, TypeRef::Global(_)));
        let mut globals = vec![None; imported.count()];
        for global in &tables.globals {
            globals.push(match global.init_expr.get_operators_reader().read()? {
                Operator::I32Const { value } => Some(value.cast_unsigned()),
                _ => None,
            });
        }
        let offset_of = |export: &wasmparser::Export<'_>| {
            globals.get(export.index as usize)?.filter(|_| export.kind == ExternalKind::Global)
        };
        let offsets: BTreeSet<u32> = tables.exports.iter().filter_map(offset_of).collect();
        let mut exports = BTreeMap::new();
        for export in &tables.exports {
            let found = if export.kind == ExternalKind::Func {
                let ty = tables.function_type(export.index);
                LibraryExport::Function(ty.context("an exported function has no type")?.clone())
            } else if let Some(offset) = offset_of(export) {
                // Libraries from earlier SDKs record no sizes, so the next variable bounds this one.
                let next = offsets.range(offset..).nth(1).copied().unwrap_or(data_size);
                let size = sizes.get(export.name).copied();
                LibraryExport::Data {
                    size: size.unwrap_or(next.saturating_sub(offset)),
                    alignment_log2: alignment_log2.min(offset.trailing_zeros()),
                }
            } else {
                continue;
            };
            if !export.name.starts_with("__wasm_") && export.name != "_initialize" {
                exports.insert(export.name.to_owned(), found);
            }
        }
        for name in description.entries(DescriptionTag::Local) {
            exports.remove(name);
        }
        let soname = description.entries(DescriptionTag::Soname).next().map(str::to_owned);
        let imports = tables.imported_functions.iter().chain(&tables.other_imports);
        Ok(Self { soname, exports, imports: imports.map(|it| it.name.to_owned()).collect() })
    }
}
