//! Prepares a program that loads libraries. It is linked statically, so it needs stubs and copies
//! for the symbols of its libraries, and a table that tells its own symbols from the libc's.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::assembly::{FIND_FUNCTION, GlueAssembly, ProgramSymbol, ProgramSymbolKind};
use super::description::DynamicDescription;
use super::library::{LibraryExport, read_needed};
use super::options::DynamicOptions;
use super::symbols::{UserSymbols, rename_symbols, split_objects};
use super::{read_file, write_file};
use crate::abi::Abi;
use crate::objects::LinkerInputs;
use crate::objects::symbols::{ObjectSymbols, SymbolDefinition};

/// The functions that the system libraries call in whichever object defines them.
const ENTRY_POINTS: [&str; 4] = ["main", "__main_void", "__main_argc_argv", "_faasm_zygote"];
const ALLOCATOR: [&str; 7] = [
    "malloc",
    "free",
    "calloc",
    "realloc",
    "aligned_alloc",
    "posix_memalign",
    "malloc_usable_size",
];

/// What has to be linked into the program, before the system libraries.
pub struct ProgramGlue {
    pub assembly: PathBuf,
    pub objects: Vec<PathBuf>,
    /// Symbols to pull out of archives.
    pub undefined: Vec<String>,
}

/// Writes the glue into `directory`. `system` has the archives of the SDK and the toolchain, in the
/// order in which they are linked.
pub fn program_glue(
    inputs: &LinkerInputs,
    elf_options: &[String],
    system: &[PathBuf],
    abi: Abi,
    directory: &Path,
) -> Result<ProgramGlue> {
    let options = DynamicOptions::parse(elf_options)?;
    let user = UserSymbols::new(inputs, &options);
    let archives: Vec<_> = system.iter().map(|path| read_file(path)).collect::<Result<_>>()?;
    let system = SystemSymbols::read(&archives).context("failed to read the system libraries")?;
    let mut description = DynamicDescription::new(&options);
    let libraries = read_needed(&inputs.shared_libraries(), &mut description)?;

    let mut symbols = BTreeMap::new();
    for (name, definition) in &user.defined {
        if let Some(kind) = own_kind(name, definition, &options, &system) {
            symbols.insert(name.clone(), ProgramSymbol { kind, system_name: None });
        }
    }
    for (name, export) in libraries.iter().flat_map(|it| &it.exports) {
        if needs_import(name, export, &user, &system) {
            let kind = ProgramSymbolKind::Imported(export.clone());
            symbols.entry(name.clone()).or_insert(ProgramSymbol { kind, system_name: None });
        }
    }
    let objects = system.keep_overridden(&mut symbols, directory)?;
    let assembly = directory.join("dynamic.s");
    let glue = GlueAssembly { description: &description.bytes, symbols: &symbols, abi };
    write_file(&assembly, glue.to_string().as_bytes())?;
    let imports = libraries.iter().flat_map(|it| &it.imports);
    let wanted = imports.filter(|name| user.defined.contains_key(*name)).cloned();
    let undefined = wanted.chain([FIND_FUNCTION.to_owned()]).collect();
    Ok(ProgramGlue { assembly, objects, undefined })
}

/// Returns `None` for the many hidden inline functions, to which no library can refer.
fn own_kind(
    name: &str,
    definition: &SymbolDefinition,
    options: &DynamicOptions,
    system: &SystemSymbols<'_>,
) -> Option<ProgramSymbolKind> {
    if definition.is_hidden {
        let is_inline = definition.is_weak() && definition.data_size.is_none();
        return (!is_inline).then_some(ProgramSymbolKind::Hidden);
    }
    // An ELF linker also exports the symbols that override those of the libc.
    let is_exported = options.export_dynamic
        || options.dynamic_list.is_global(name)
        || system.definitions.contains_key(name);
    Some(if is_exported { ProgramSymbolKind::Exported } else { ProgramSymbolKind::Private })
}

/// Whether the program gets a stub or a copy of a library's symbol.
fn needs_import(
    name: &str,
    export: &LibraryExport,
    user: &UserSymbols,
    system: &SystemSymbols<'_>,
) -> bool {
    if user.defined.contains_key(name) {
        return false;
    }
    if ENTRY_POINTS.contains(&name) || ALLOCATOR.contains(&name) {
        return true;
    }
    if !system.definitions.contains_key(name) {
        return user.is_incomplete || user.referenced.contains(name);
    }
    // The system libraries use their data and internal functions before any library is loaded.
    let is_new_or_delete = name.starts_with("_Zn") || name.starts_with("_Zd");
    let is_replaceable = is_public(name) || is_new_or_delete;
    matches!(export, LibraryExport::Function(_)) && is_replaceable && user.referenced.contains(name)
}

/// Whether a symbol of the system libraries is part of their C interface.
fn is_public(name: &str) -> bool {
    !name.starts_with('_') && !ENTRY_POINTS.contains(&name)
}

#[derive(Clone, Copy)]
struct SystemDefinition {
    /// The index of the object that the linker takes it from.
    object: usize,
    is_function: bool,
}

#[derive(Default)]
struct SystemSymbols<'a> {
    objects: Vec<&'a [u8]>,
    definitions: HashMap<String, SystemDefinition>,
}

impl<'a> SystemSymbols<'a> {
    fn read(archives: &'a [Vec<u8>]) -> Result<Self> {
        let mut system = Self::default();
        for archive in archives {
            system.objects.extend(split_objects(archive)?);
        }
        system.objects.retain(|bytes| wasmparser::Parser::is_core_wasm(bytes));
        for (object, &bytes) in system.objects.iter().enumerate() {
            for symbol in ObjectSymbols::read(bytes)?.definitions {
                let is_function = symbol.data_size.is_none();
                let definition = SystemDefinition { object, is_function };
                system.definitions.entry(symbol.name).or_insert(definition);
            }
        }
        Ok(system)
    }

    /// Keeps the libc functions that `symbols` override available to `RTLD_NEXT`. Returns copies of
    /// their objects, in which they have other names.
    fn keep_overridden(
        &self,
        symbols: &mut BTreeMap<String, ProgramSymbol>,
        directory: &Path,
    ) -> Result<Vec<PathBuf>> {
        let system_name = |name: &str, object: usize| format!("__faasm_system{object}_{name}");
        let mut overridden = BTreeSet::new();
        for (name, symbol) in symbols.iter_mut().filter(|(name, _)| is_public(name)) {
            if let Some(definition) =
                self.definitions.get(name.as_str()).filter(|it| it.is_function)
            {
                symbol.system_name = Some(system_name(name, definition.object));
                overridden.insert(definition.object);
            }
        }
        let mut paths = Vec::new();
        for object in overridden {
            // The copy is always linked, so it must not define what another object provides.
            let rename = |name: &str| {
                let is_chosen = self.definitions.get(name).is_some_and(|it| it.object == object);
                (symbols.contains_key(name) || !is_chosen).then(|| system_name(name, object))
            };
            let path = directory.join(format!("system{object}.o"));
            write_file(&path, &rename_symbols(self.objects[object], &rename)?)?;
            paths.push(path);
        }
        Ok(paths)
    }
}
