//! Collects the symbols of the user's objects, and renames symbols.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context, Result};
use wasm_encoder::{CustomSection, Encode, Module, RawSection};
use wasmparser::{BinaryReader, Parser, Payload, SymbolFlags, SymbolInfo, SymbolInfoMap};

use super::options::DynamicOptions;
use crate::objects::symbols::SymbolDefinition;
use crate::objects::{LinkerInputs, archive};

/// The id of the symbol table among the subsections of the `linking` section.
const SYMBOL_TABLE: u8 = 8;

/// Returns the members of an archive, or else the file itself. Those of a thin archive are empty.
pub fn split_objects(file: &[u8]) -> Result<Vec<&[u8]>> {
    if !archive::is_archive(file) {
        return Ok(vec![file]);
    }
    Ok(archive::parse(file)?.members.into_iter().map(|member| &file[member.range]).collect())
}

/// The symbols of the user's objects, including archive members that the linker will not need.
#[derive(Debug, Default)]
pub struct UserSymbols {
    /// The definitions that the linker chooses. A version script or `--exclude-libs` may hide them.
    pub defined: BTreeMap<String, SymbolDefinition>,
    pub referenced: HashSet<String>,
    /// Whether the symbols of some objects are unknown.
    pub is_incomplete: bool,
}

impl UserSymbols {
    pub fn new(inputs: &LinkerInputs, options: &DynamicOptions) -> Self {
        let mut user = Self { is_incomplete: inputs.any(|it| it.is_bitcode), ..Self::default() };
        for (object, archive) in inputs.symbols().filter(|(it, _)| !it.is_bitcode) {
            let is_excluded = archive.is_some_and(|path| options.excludes(path));
            user.referenced
                .extend(object.references.iter().chain(&object.weak_references).cloned());
            for mut new in object.definitions.iter().cloned() {
                if user.defined.get(&new.name).is_none_or(|old| old.is_weak() && !new.is_weak()) {
                    new.is_hidden |= is_excluded || options.version_script.is_local(&new.name);
                    user.defined.insert(new.name.clone(), new);
                }
            }
        }
        user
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
