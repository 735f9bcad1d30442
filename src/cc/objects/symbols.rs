//! Reads what an object file defines and needs. The format is that of `Linking.md` in the
//! WebAssembly tool conventions.

use std::collections::HashSet;

use wasmparser::{
    BinaryReader, ComdatSymbolKind, KnownCustom, Linking, LinkingSectionReader, Parser, Payload,
    Segment, SymbolFlags, SymbolInfo, TypeRef,
};

use super::bitcode;

/// A custom section with the names of an object's common symbols, one per line.
pub const COMMON_SECTION: &str = "faasm.common";
/// A custom section that the driver appends to objects that were compiled with `-pthread`.
pub const PTHREAD_SECTION: &str = "faasm.pthread";
/// The prefix of the lock of an `omp critical` section. On other targets it is a common symbol.
/// Here each file defines its own, so they are made weak, and the linker keeps one of each name.
pub const CRITICAL_LOCK_PREFIX: &str = ".gomp_critical_user_";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectSymbols {
    pub definitions: Vec<SymbolDefinition>,
    /// Undefined symbols, except for weak ones.
    pub references: Vec<String>,
    /// The variables whose initializers are searched for in archives.
    pub common_symbols: Vec<String>,
    /// The imports whose names the source code gives explicitly.
    pub explicit_imports: Vec<String>,
    /// Whether the code throws or catches C++ exceptions.
    pub has_exceptions: bool,
    pub has_thread_locals: bool,
    /// Whether it defines the lock of an `omp critical` section.
    pub has_critical_sections: bool,
    /// Whether the compiler replaced a call through a cast with a stub that traps.
    pub has_invalid_calls: bool,
    pub was_compiled_with_pthread: bool,
    /// Whether the compiler replaced thread-local variables, atomics or the guards of static
    /// variables with plain ones.
    pub is_single_threaded: bool,
    /// Whether the `producers` section names a compiler.
    pub names_compiler: bool,
    /// The total size of the variables that are not weak.
    pub variable_bytes: u64,
    /// Whether this is LLVM bitcode, of which only the symbols are known.
    pub is_bitcode: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SymbolDefinition {
    pub name: String,
    pub binding: SymbolBinding,
    pub is_variable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SymbolBinding {
    Strong,
    Weak,
    /// A weak variable without an initializer, which is how `-fcommon` is compiled.
    Common {
        size: u32,
        alignment: u32,
    },
}

/// Whether these bytes are a WebAssembly module or LLVM bitcode.
pub fn is_object(bytes: &[u8]) -> bool {
    Parser::is_core_wasm(bytes) || bytes.starts_with(bitcode::MAGIC)
}

/// The names of an object's imports, by kind and index.
#[derive(Default)]
struct ImportNames<'a> {
    functions: Vec<&'a str>,
    tags: Vec<&'a str>,
}

impl ObjectSymbols {
    pub fn read(bytes: &[u8]) -> wasmparser::Result<Self> {
        if bytes.starts_with(bitcode::MAGIC) {
            return Ok(Self::read_bitcode(bytes));
        }
        let mut object = Self::default();
        let (mut imports, mut has_atomics) = (ImportNames::default(), false);
        for payload in sections(bytes) {
            match payload? {
                Payload::ImportSection(section) => {
                    for import in section.into_imports() {
                        let import = import?;
                        match import.ty {
                            TypeRef::Func(_) => imports.functions.push(import.name),
                            TypeRef::Tag(_) => imports.tags.push(import.name),
                            _ => {}
                        }
                    }
                }
                Payload::CustomSection(section) => match (section.as_known(), section.name()) {
                    (KnownCustom::Linking(linking), _) => object.read_linking(linking, &imports)?,
                    (_, PTHREAD_SECTION) => object.was_compiled_with_pthread = true,
                    (_, COMMON_SECTION) => {
                        let names = String::from_utf8_lossy(section.data());
                        object.common_symbols.extend(names.lines().map(str::to_owned));
                    }
                    (KnownCustom::Producers(fields), _) => {
                        for field in fields {
                            object.names_compiler |= field?.name == "processed-by";
                        }
                    }
                    (_, "target_features") => {
                        let mut reader = BinaryReader::new(section.data(), 0);
                        for _ in 0..reader.read_var_u32()? {
                            let feature = (reader.read_u8()?, reader.read_string()?);
                            has_atomics |= feature == (b'+', "atomics");
                            object.is_single_threaded |= feature == (b'-', "shared-mem");
                        }
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        object.is_single_threaded &= !has_atomics;
        Ok(object)
    }

    /// The linker rebuilds a missing symbol table, and reports a damaged file.
    fn read_bitcode(bytes: &[u8]) -> Self {
        let has_exceptions = memchr::memmem::find(bytes, b"__gxx_wasm_personality_v0").is_some();
        let mut object = Self { is_bitcode: true, has_exceptions, ..Self::default() };
        for symbol in bitcode::global_symbols(bytes).into_iter().flatten() {
            let mut flags = SymbolFlags::empty();
            flags.set(SymbolFlags::UNDEFINED, !symbol.is_defined);
            flags.set(SymbolFlags::BINDING_WEAK, symbol.is_weak);
            object.add(&symbol.name, flags, binding(flags, false), !symbol.is_function);
        }
        object
    }

    fn read_linking(
        &mut self,
        linking: LinkingSectionReader<'_>,
        imports: &ImportNames<'_>,
    ) -> wasmparser::Result<()> {
        let (mut symbols, mut segments) = (Vec::new(), Vec::<Segment<'_>>::new());
        let (mut comdat_functions, mut comdat_segments) = (HashSet::new(), HashSet::new());
        for subsection in linking {
            match subsection? {
                Linking::SymbolTable(table) => {
                    symbols = table.into_iter().collect::<Result<_, _>>()?
                }
                Linking::SegmentInfo(table) => {
                    segments = table.into_iter().collect::<Result<_, _>>()?
                }
                Linking::ComdatInfo(table) => {
                    for comdat in table {
                        for symbol in comdat?.symbols {
                            let symbol = symbol?;
                            match symbol.kind {
                                ComdatSymbolKind::Func => comdat_functions.insert(symbol.index),
                                ComdatSymbolKind::Data => comdat_segments.insert(symbol.index),
                                _ => false,
                            };
                        }
                    }
                }
                _ => {}
            }
        }
        for symbol in symbols {
            match symbol {
                SymbolInfo::Func { flags, index, name } => {
                    let import = imports.functions.get(index as usize).copied();
                    if flags.contains(SymbolFlags::EXPLICIT_NAME) {
                        self.explicit_imports.extend(import.map(str::to_owned));
                    }
                    self.has_invalid_calls |=
                        name.is_some_and(|it| it.contains("_bitcast_invalid"));
                    let binding = binding(flags, comdat_functions.contains(&index));
                    self.add(name.or(import).unwrap_or(""), flags, binding, false);
                }
                SymbolInfo::Data { flags, name, symbol } => {
                    let is_comdat = symbol.is_some_and(|it| comdat_segments.contains(&it.index));
                    let segment =
                        symbol.and_then(|it| Some((it, segments.get(it.index as usize)?)));
                    let binding = match (binding(flags, is_comdat), segment) {
                        (SymbolBinding::Weak, Some((symbol, segment)))
                            if !is_comdat && segment.name.starts_with(".bss") =>
                        {
                            let alignment = 1_u32.checked_shl(segment.alignment).unwrap_or(1);
                            SymbolBinding::Common { size: symbol.size, alignment }
                        }
                        (binding, _) => binding,
                    };
                    if binding == SymbolBinding::Strong {
                        self.variable_bytes += symbol.map_or(0, |it| u64::from(it.size));
                    }
                    self.has_thread_locals |= flags.contains(SymbolFlags::TLS);
                    self.has_critical_sections |= name.starts_with(CRITICAL_LOCK_PREFIX);
                    // This is the guard of a static variable, which is atomic only with atomics.
                    self.is_single_threaded |= name.starts_with("_ZGV");
                    self.add(name, flags, binding, true);
                }
                SymbolInfo::Event { index, name, .. } => {
                    let name = name.or(imports.tags.get(index as usize).copied());
                    self.has_exceptions |= name == Some("__cpp_exception");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str, flags: SymbolFlags, binding: SymbolBinding, is_variable: bool) {
        if flags.contains(SymbolFlags::UNDEFINED) {
            self.references.extend((binding == SymbolBinding::Strong).then(|| name.to_owned()));
        } else if !flags.contains(SymbolFlags::BINDING_LOCAL) {
            self.definitions.push(SymbolDefinition { name: name.to_owned(), binding, is_variable });
        }
    }
}

fn binding(flags: SymbolFlags, is_comdat: bool) -> SymbolBinding {
    match is_comdat || flags.contains(SymbolFlags::BINDING_WEAK) {
        true => SymbolBinding::Weak,
        false => SymbolBinding::Strong,
    }
}

/// The sections of a module, without the bodies of its functions.
pub fn sections(bytes: &[u8]) -> impl Iterator<Item = wasmparser::Result<Payload<'_>>> {
    let is_body = |it: &Result<Payload<'_>, _>| matches!(it, Ok(Payload::CodeSectionEntry(_)));
    Parser::new(0).parse_all(bytes).filter(move |payload| !is_body(payload))
}

/// The functions that a linked module imports from `env`, where undefined functions end up.
pub fn env_imports(module: &[u8]) -> wasmparser::Result<Vec<&str>> {
    let mut names = Vec::new();
    for payload in sections(module) {
        if let Payload::ImportSection(section) = payload? {
            for import in section.into_imports() {
                let import = import?;
                let is_function = matches!(import.ty, TypeRef::Func(_));
                names.extend((is_function && import.module == "env").then_some(import.name));
            }
            break;
        }
    }
    Ok(names)
}
