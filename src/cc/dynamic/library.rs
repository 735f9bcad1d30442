//! Adds the description to a shared library, and reads what a library offers to those that link
//! against it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};
use wasm_encoder::{CustomSection, Encode, Section};
use wasmparser::{
    BinaryReader, CustomSectionReader, Dylink0Subsection, ExternalKind, FuncType, KnownCustom,
    Operator, Parser, Payload, TypeRef,
};

use super::description::{DescriptionTag, DynamicDescription};
use super::options::DynamicOptions;
use super::symbols::{UserDefinition, UserSymbols};
use super::{LinkInputs, SharedLibrary, read_file, write_file};

const DESCRIPTION_SECTION: &str = "faasm.dynamic";
/// The name and size of each exported variable, for programs that need a copy of it.
const SIZES_SECTION: &str = "faasm.sizes";

/// Whether a file is a module whose first section is `dylink` or `dylink.0`.
pub fn is_shared_library(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(32).read_to_end(&mut start));
    read.is_ok() && Parser::is_core_wasm(&start) && start.windows(6).any(|it| it == b"dylink")
}

/// Appends the description to the library that wasm-ld has linked from these inputs.
pub fn describe_library(inputs: &LinkInputs<'_>, output: &Path) -> Result<()> {
    // The output may be /dev/null.
    if !is_shared_library(output) {
        return Ok(());
    }
    let options = DynamicOptions::parse(inputs.options)?;
    let symbols = UserSymbols::read(inputs.objects, &options)?;
    let mut description = DynamicDescription::new(&options);
    read_needed(inputs.libraries, &mut description)?;
    let (interface, mut sizes) = (LibraryInterface::read(output)?, Vec::new());
    for name in interface.exports.keys() {
        let Some(definition) = symbols.defined.get(name) else { continue };
        if let Some(tag) = attribute(name, *definition) {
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

fn attribute(name: &str, definition: UserDefinition) -> Option<DescriptionTag> {
    // gcc makes the data of templates and inline functions unique, except for vtables and type
    // information. A unique symbol prevents unloading, which must not depend on the internals of
    // the C++ library.
    let is_standard = name.starts_with("_Z")
        && name.trim_start_matches(['_', 'Z', 'G', 'V', 'N', 'K']).starts_with("St");
    if definition.is_hidden {
        Some(DescriptionTag::Local)
    } else if definition.is_comdat && !name.starts_with("_ZT") && !is_standard {
        Some(DescriptionTag::Unique)
    } else {
        definition.is_weak.then_some(DescriptionTag::Weak)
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
        let wasm = read_file(path)?;
        let interface = LibrarySections::parse(&wasm).and_then(|it| it.interface());
        interface.with_context(|| format!("{} is not a valid shared library", path.display()))
    }
}

#[derive(Default)]
struct LibrarySections<'a> {
    types: Vec<FuncType>,
    /// The type index of each function, imports first.
    functions: Vec<u32>,
    /// The constant value of each global, imports first. That of an exported one is an offset.
    globals: Vec<Option<u32>>,
    imports: Vec<String>,
    exports: Vec<wasmparser::Export<'a>>,
    data_size: u32,
    alignment_log2: u32,
    description: DynamicDescription,
    sizes: HashMap<&'a str, u32>,
}

impl<'a> LibrarySections<'a> {
    fn parse(wasm: &'a [u8]) -> Result<Self> {
        let mut sections = Self::default();
        for payload in Parser::new(0).parse_all(wasm) {
            sections.add(payload?)?;
        }
        Ok(sections)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::TypeSection(types) => {
                self.types =
                    types.into_iter_err_on_gc_types().collect::<wasmparser::Result<_>>()?;
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    self.imports.push(import.name.to_owned());
                    match import.ty {
                        TypeRef::Func(ty) => self.functions.push(ty),
                        TypeRef::Global(_) => self.globals.push(None),
                        _ => {}
                    }
                }
            }
            Payload::FunctionSection(functions) => {
                for ty in functions {
                    self.functions.push(ty?);
                }
            }
            Payload::GlobalSection(globals) => {
                for global in globals {
                    let value = match global?.init_expr.get_operators_reader().read()? {
                        Operator::I32Const { value } => Some(value.cast_unsigned()),
                        _ => None,
                    };
                    self.globals.push(value);
                }
            }
            Payload::ExportSection(exports) => {
                self.exports = exports.into_iter().collect::<wasmparser::Result<_>>()?;
            }
            Payload::CustomSection(custom) => self.add_custom(&custom)?,
            _ => {}
        }
        Ok(())
    }

    fn add_custom(&mut self, custom: &CustomSectionReader<'a>) -> Result<()> {
        let mut reader = BinaryReader::new(custom.data(), 0);
        match (custom.name(), custom.as_known()) {
            (DESCRIPTION_SECTION, _) => self.description.bytes = custom.data().to_vec(),
            (SIZES_SECTION, _) => {
                while !reader.eof() {
                    self.sizes.insert(reader.read_unlimited_string()?, reader.read_var_u32()?);
                }
            }
            (_, KnownCustom::Dylink0(subsections)) => {
                for subsection in subsections {
                    if let Dylink0Subsection::MemInfo(info) = subsection? {
                        self.data_size = info.memory_size;
                        self.alignment_log2 = info.memory_alignment;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn offset_of(&self, export: &wasmparser::Export<'_>) -> Option<u32> {
        let offset = self.globals.get(export.index as usize).copied().flatten();
        offset.filter(|_| export.kind == ExternalKind::Global)
    }

    fn interface(&self) -> Result<LibraryInterface> {
        let offsets: BTreeSet<u32> =
            self.exports.iter().filter_map(|it| self.offset_of(it)).collect();
        let mut exports = BTreeMap::new();
        for export in &self.exports {
            let found = if export.kind == ExternalKind::Func {
                let ty = self.functions.get(export.index as usize);
                let ty = ty.and_then(|ty| self.types.get(*ty as usize));
                LibraryExport::Function(ty.context("an exported function has no type")?.clone())
            } else if let Some(offset) = self.offset_of(export) {
                // Libraries from earlier SDKs record no sizes, so the next variable bounds this one.
                let next = offsets.range(offset..).nth(1).copied().unwrap_or(self.data_size);
                let size = self.sizes.get(export.name).copied();
                LibraryExport::Data {
                    size: size.unwrap_or(next.saturating_sub(offset)),
                    alignment_log2: self.alignment_log2.min(offset.trailing_zeros()),
                }
            } else {
                continue;
            };
            if !export.name.starts_with("__wasm_") && export.name != "_initialize" {
                exports.insert(export.name.to_owned(), found);
            }
        }
        for name in self.description.entries(DescriptionTag::Local) {
            exports.remove(name);
        }
        let soname = self.description.entries(DescriptionTag::Soname).next().map(str::to_owned);
        Ok(LibraryInterface { soname, exports, imports: self.imports.clone() })
    }
}
