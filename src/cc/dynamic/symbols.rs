//! Reads the symbol tables of objects and archives, and renames symbols.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use wasm_encoder::{CustomSection, Encode, Module, RawSection};
use wasmparser::{
    BinaryReader, ComdatSymbolKind, KnownCustom, Linking, LinkingSectionReader, Parser, Payload,
    SymbolFlags, SymbolInfo, SymbolInfoMap, TypeRef,
};

use super::options::DynamicOptions;
use super::read_file;
use crate::objects::archive;

/// The id of the symbol table among the subsections of the `linking` section.
const SYMBOL_TABLE: u8 = 8;

/// A function or variable that other objects can refer to.
#[derive(Debug, Clone, Copy)]
pub struct GlobalSymbol<'a> {
    pub name: &'a str,
    pub flags: SymbolFlags,
    /// `None` for a function and for an undefined symbol.
    pub data_size: Option<u32>,
    /// Whether it is data in a COMDAT group, like a C++ inline variable.
    pub is_comdat: bool,
}

impl GlobalSymbol<'_> {
    pub fn is_defined(&self) -> bool {
        !self.flags.contains(SymbolFlags::UNDEFINED)
    }
}

/// Returns the members of an archive, or else the file itself. Those of a thin archive are empty.
pub fn split_objects(file: &[u8]) -> Result<Vec<&[u8]>> {
    if !archive::is_archive(file) {
        return Ok(vec![file]);
    }
    Ok(archive::parse(file)?.members.into_iter().map(|member| &file[member.range]).collect())
}

/// Returns `None` for another format than WebAssembly, such as LLVM bitcode.
pub fn global_symbols(object: &[u8]) -> Result<Option<Vec<GlobalSymbol<'_>>>> {
    if !Parser::is_core_wasm(object) {
        return Ok(None);
    }
    let mut imported = Vec::new();
    for payload in Parser::new(0).parse_all(object) {
        match payload? {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    if let TypeRef::Func(_) = import.ty {
                        imported.push(import.name);
                    }
                }
            }
            Payload::CustomSection(custom) => {
                if let KnownCustom::Linking(linking) = custom.as_known() {
                    return read_linking(&linking, &imported).map(Some);
                }
            }
            _ => {}
        }
    }
    Ok(Some(Vec::new()))
}

fn read_linking<'a>(
    linking: &LinkingSectionReader<'a>,
    imported: &[&'a str],
) -> Result<Vec<GlobalSymbol<'a>>> {
    let (mut table, mut comdat_segments) = (Vec::new(), HashSet::new());
    for subsection in linking.subsections() {
        match subsection? {
            Linking::SymbolTable(symbols) => {
                table = symbols.into_iter().collect::<wasmparser::Result<_>>()?;
            }
            Linking::ComdatInfo(groups) => {
                for group in groups {
                    for member in group?.symbols {
                        let member = member?;
                        if member.kind == ComdatSymbolKind::Data {
                            comdat_segments.insert(member.index);
                        }
                    }
                }
            }
            _ => {}
        }
    }
    let symbols = table.into_iter().filter_map(|info: SymbolInfo<'a>| match info {
        SymbolInfo::Func { flags, index, name } => {
            let name = name.or_else(|| imported.get(index as usize).copied())?;
            Some(GlobalSymbol { name, flags, data_size: None, is_comdat: false })
        }
        SymbolInfo::Data { flags, name, symbol } => {
            let is_comdat = symbol.is_some_and(|it| comdat_segments.contains(&it.index));
            Some(GlobalSymbol { name, flags, data_size: symbol.map(|it| it.size), is_comdat })
        }
        _ => None,
    });
    Ok(symbols.filter(|it| !it.flags.contains(SymbolFlags::BINDING_LOCAL)).collect())
}

/// The definition of a symbol that the linker chooses among the user's objects.
#[derive(Debug, Clone, Copy)]
pub struct UserDefinition {
    pub is_weak: bool,
    /// By its visibility, a version script or `--exclude-libs`.
    pub is_hidden: bool,
    pub is_comdat: bool,
    pub data_size: Option<u32>,
}

/// The symbols of the user's objects, including archive members that the linker will not need.
#[derive(Debug, Default)]
pub struct UserSymbols {
    pub defined: BTreeMap<String, UserDefinition>,
    pub referenced: HashSet<String>,
    /// Whether the symbols of some objects are unknown.
    pub is_incomplete: bool,
}

impl UserSymbols {
    pub fn read(paths: &[PathBuf], options: &DynamicOptions) -> Result<Self> {
        let mut symbols = Self::default();
        for path in paths {
            let added = symbols.add_file(path, options);
            added.with_context(|| format!("failed to read the symbols of {}", path.display()))?;
        }
        for (name, definition) in &mut symbols.defined {
            definition.is_hidden |= options.version_script.is_local(name);
        }
        Ok(symbols)
    }

    fn add_file(&mut self, path: &Path, options: &DynamicOptions) -> Result<()> {
        let file = read_file(path)?;
        let is_excluded = archive::is_archive(&file) && options.excludes(path);
        if !archive::is_thin(&file) {
            let mut objects = split_objects(&file)?.into_iter();
            return objects.try_for_each(|object| self.add_object(object, is_excluded));
        }
        for member in archive::parse(&file)?.members {
            self.add_object(&read_file(&path.with_file_name(member.name))?, is_excluded)?;
        }
        Ok(())
    }

    fn add_object(&mut self, object: &[u8], is_excluded: bool) -> Result<()> {
        let symbols = global_symbols(object)?;
        self.is_incomplete |= symbols.is_none();
        for symbol in symbols.into_iter().flatten() {
            self.add(symbol, is_excluded);
        }
        Ok(())
    }

    fn add(&mut self, symbol: GlobalSymbol<'_>, is_excluded: bool) {
        if !symbol.is_defined() {
            self.referenced.insert(symbol.name.to_owned());
            return;
        }
        let definition = UserDefinition {
            is_weak: symbol.flags.contains(SymbolFlags::BINDING_WEAK),
            is_hidden: is_excluded || symbol.flags.contains(SymbolFlags::VISIBILITY_HIDDEN),
            is_comdat: symbol.is_comdat,
            data_size: symbol.data_size,
        };
        let chosen = self.defined.entry(symbol.name.to_owned()).or_insert(definition);
        if chosen.is_weak && !definition.is_weak {
            *chosen = definition;
        }
    }
}

/// Copies an object, and gives the functions and variables that it defines the names that `rename`
/// returns.
pub fn rename_symbols(object: &[u8], rename: &dyn Fn(&str) -> Option<String>) -> Result<Vec<u8>> {
    let mut module = Module::new();
    for payload in Parser::new(0).parse_all(object) {
        match payload? {
            Payload::CustomSection(custom) if custom.name() == "linking" => {
                let data = rename_in_linking(custom.data(), rename)?;
                module.section(&CustomSection { name: "linking".into(), data: data.into() });
            }
            other => {
                if let Some((id, range)) = other.as_section() {
                    let data = object.get(range).context("the object is truncated")?;
                    module.section(&RawSection { id, data });
                }
            }
        }
    }
    Ok(module.finish())
}

fn rename_in_linking(section: &[u8], rename: &dyn Fn(&str) -> Option<String>) -> Result<Vec<u8>> {
    let (mut reader, mut copy) = (BinaryReader::new(section, 0), Vec::new());
    // The version.
    reader.read_var_u32()?.encode(&mut copy);
    while !reader.eof() {
        let (id, size) = (reader.read_u8()?, reader.read_var_u32()?);
        let contents = reader.read_bytes(size as usize)?;
        copy.push(id);
        match id {
            SYMBOL_TABLE => rename_in_table(contents, rename)?.as_slice().encode(&mut copy),
            _ => contents.encode(&mut copy),
        }
    }
    Ok(copy)
}

fn rename_in_table(table: &[u8], rename: &dyn Fn(&str) -> Option<String>) -> Result<Vec<u8>> {
    let (mut copy, mut done) = (Vec::new(), 0);
    for entry in SymbolInfoMap::new(BinaryReader::new(table, 0))?.into_iter_with_offsets() {
        let (offset, info) = entry?;
        // The name follows the kind, the flags and a function's index.
        let (flags, name, numbers) = match info {
            SymbolInfo::Func { flags, name: Some(name), .. } => (flags, name, 3),
            SymbolInfo::Data { flags, name, .. } => (flags, name, 2),
            _ => continue,
        };
        if flags.intersects(SymbolFlags::UNDEFINED | SymbolFlags::BINDING_LOCAL) {
            continue;
        }
        let Some(renamed) = rename(name) else { continue };
        let mut reader = BinaryReader::new(&table[offset..], offset);
        for _ in 0..numbers {
            reader.read_var_u32()?;
        }
        copy.extend_from_slice(&table[done..reader.original_position()]);
        renamed.as_str().encode(&mut copy);
        reader.read_unlimited_string()?;
        done = reader.original_position();
    }
    copy.extend_from_slice(&table[done..]);
    Ok(copy)
}
