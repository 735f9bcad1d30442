//! Dead code elimination for programs. Pure.
//!
//! `faasm-cc` exports everything that it links, for use by libraries. Those exports, and the
//! imports that they call, would slow down every instantiation, and their code would slow down
//! compilation. Defined functions keep their indices, which appear in traps: a removed import
//! becomes a stub in front of them, and the body of an unreachable function is replaced with a
//! trap.

use std::ops::Range;

use wasm_encoder::{
    CodeSection, Encode, EntityType, ExportSection, Function, ImportSection, Module, RawSection,
};
use wasmparser::{
    ElementItems, Export, ExternalKind, FunctionBody, Import, Operator, Parser, Payload, TableInit,
    TypeRef, ValType,
};
use wasmtime::{Result, bail, ensure, format_err};

use super::exports;
use super::patch::ModulePatch;
use super::validation::validate;

/// A program with fewer removable exports is left unchanged.
const MIN_REMOVABLE_EXPORTS: usize = 8;

/// Removes unreachable code from a valid program. Returns `None` if there is little to remove, or if the program can
/// load libraries or uses an unsupported construct.
pub fn prune(wasm: &[u8]) -> Option<Vec<u8>> {
    let program = ProgramGraph::parse(wasm).ok()?;
    if program.exports.iter().filter(|export| !is_required(export)).count() < MIN_REMOVABLE_EXPORTS
    {
        return None;
    }
    let reachable = program.reachable().ok()?;
    let uses_names = |(import, reachable): (&FunctionImport<'_>, &bool)| {
        *reachable && import.module == "faasm" && import.name.starts_with("library_")
    };
    if program.imports.iter().zip(&reachable.functions).any(uses_names) {
        return None;
    }
    let pruned = PrunedProgram::new(wasm, program, reachable).write().ok()?;
    // The result is invalid if a constant refers to a removed global, or if only a removed export
    // declared a function.
    validate(&pruned).is_ok().then_some(pruned)
}

fn is_required(export: &Export<'_>) -> bool {
    let is_removable = matches!(export.kind, ExternalKind::Func | ExternalKind::Global);
    !is_removable || exports::ALL.contains(&export.name)
}

struct FunctionImport<'a> {
    module: &'a str,
    name: &'a str,
    type_index: u32,
}

/// A program's functions and the references to them.
#[derive(Default)]
struct ProgramGraph<'a> {
    imports: Vec<FunctionImport<'a>>,
    memories: Vec<Import<'a>>,
    bodies: Vec<FunctionBody<'a>>,
    exports: Vec<Export<'a>>,
    /// The offset of each global.
    globals: Vec<usize>,
    /// The start function and the functions in tables, as the offset and value of each index.
    roots: Vec<(usize, u32)>,
}

struct ReachableParts {
    functions: Vec<bool>,
    /// The length of the prefix of the globals that must be kept.
    globals: usize,
}

impl<'a> ProgramGraph<'a> {
    fn parse(wasm: &'a [u8]) -> Result<Self> {
        let mut graph = Self::default();
        for payload in Parser::new(0).parse_all(wasm) {
            graph.add(payload?)?;
        }
        ensure!(!graph.bodies.is_empty(), "the module has no code");
        Ok(graph)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    self.add_import(import?)?;
                }
            }
            Payload::TableSection(tables) => {
                for table in tables {
                    let is_null = matches!(table?.init, TableInit::RefNull);
                    ensure!(is_null, "a table has an initializer");
                }
            }
            Payload::GlobalSection(globals) => {
                for global in globals.into_iter_with_offsets() {
                    let (offset, global) = global?;
                    let is_reference = matches!(global.ty.content_type, ValType::Ref(_));
                    ensure!(!is_reference, "a global may refer to a function");
                    self.globals.push(offset);
                }
            }
            Payload::ExportSection(exports) => {
                self.exports = exports.into_iter().collect::<wasmparser::Result<_>>()?;
            }
            Payload::StartSection { func, range } => self.roots.push((range.start, func)),
            Payload::ElementSection(elements) => {
                for element in elements {
                    let ElementItems::Functions(functions) = element?.items else {
                        bail!("an element segment uses expressions");
                    };
                    for function in functions.into_iter_with_offsets() {
                        self.roots.push(function?);
                    }
                }
            }
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            _ => {}
        }
        Ok(())
    }

    fn add_import(&mut self, import: Import<'a>) -> Result<()> {
        let Import { module, name, ty } = import;
        match ty {
            TypeRef::Func(type_index) => {
                self.imports.push(FunctionImport { module, name, type_index })
            }
            TypeRef::Memory(_) => self.memories.push(import),
            _ => bail!("unsupported kind of import"),
        }
        Ok(())
    }

    /// Computes what is reachable. The program must be valid.
    fn reachable(&self) -> Result<ReachableParts> {
        let mut functions = vec![false; self.imports.len() + self.bodies.len()];
        let required = |kind| {
            let required = self.exports.iter().filter(move |it| it.kind == kind && is_required(it));
            required.map(|export| export.index)
        };
        let roots = self.roots.iter().map(|(_, function)| *function);
        let mut worklist: Vec<u32> = required(ExternalKind::Func).chain(roots).collect();
        let mut last_global = required(ExternalKind::Global).max();
        while let Some(function) = worklist.pop() {
            let function = function as usize;
            if std::mem::replace(&mut functions[function], true) {
                continue;
            }
            let Some(body_index) = function.checked_sub(self.imports.len()) else { continue };
            for operator in self.bodies[body_index].get_operators_reader()? {
                match operator? {
                    Operator::GlobalGet { global_index } | Operator::GlobalSet { global_index } => {
                        last_global = last_global.max(Some(global_index));
                    }
                    other => worklist.extend(referenced_function(&other)),
                }
            }
        }
        Ok(ReachableParts { functions, globals: last_global.map_or(0, |last| last as usize + 1) })
    }
}

fn referenced_function(operator: &Operator<'_>) -> Option<u32> {
    match *operator {
        Operator::Call { function_index }
        | Operator::ReturnCall { function_index }
        | Operator::RefFunc { function_index } => Some(function_index),
        _ => None,
    }
}

/// Writes the reachable parts of a program.
struct PrunedProgram<'a> {
    wasm: &'a [u8],
    program: ProgramGraph<'a>,
    reachable: ReachableParts,
    /// The new index of each retained import.
    import_indices: Vec<u32>,
}

impl<'a> PrunedProgram<'a> {
    fn new(wasm: &'a [u8], program: ProgramGraph<'a>, reachable: ReachableParts) -> Self {
        let imports = reachable.functions.iter().take(program.imports.len());
        let count_before = |count: &mut u32, stays: &bool| {
            Some(std::mem::replace(count, *count + u32::from(*stays)))
        };
        let import_indices = imports.scan(0, count_before).collect();
        Self { wasm, program, reachable, import_indices }
    }

    fn new_index(&self, function: u32) -> u32 {
        self.import_indices.get(function as usize).copied().unwrap_or(function)
    }

    /// The retained imports, or the removed ones.
    fn imports(&self, retained: bool) -> impl Iterator<Item = &FunctionImport<'a>> {
        let all = self.program.imports.iter().zip(&self.reachable.functions);
        all.filter(move |(_, reachable)| **reachable == retained).map(|(import, _)| import)
    }

    fn write(&self) -> Result<Vec<u8>> {
        let mut module = Module::new();
        for payload in Parser::new(0).parse_all(self.wasm) {
            let payload = payload?;
            let Some((id, range)) = payload.as_section() else { continue };
            match payload {
                Payload::ImportSection(_) => module.section(&self.import_section()),
                Payload::ExportSection(_) => module.section(&self.export_section()),
                Payload::CodeSectionStart { .. } => module.section(&self.code_section()?),
                // Other custom sections may contain code offsets, which have changed.
                Payload::CustomSection(custom) if custom.name() != "name" => continue,
                other => module.section(&RawSection { id, data: &self.patched(&other, range)? }),
            };
        }
        Ok(module.finish())
    }

    fn patched(&self, section: &Payload<'a>, range: Range<usize>) -> Result<Vec<u8>> {
        let mut patch = ModulePatch::new(self.wasm, range.clone());
        match section {
            Payload::FunctionSection(_) => {
                let removed = u32::try_from(self.imports(false).count())?;
                let before = patch.increase(range.start, removed)?;
                self.imports(false).for_each(|import| import.type_index.encode(before));
            }
            Payload::GlobalSection(_) => {
                if let Some(first_removed) = self.program.globals.get(self.reachable.globals) {
                    patch.set(range.start, u32::try_from(self.reachable.globals)?)?;
                    patch.replace(*first_removed..range.end)?;
                }
            }
            _ => {
                let within = self.program.roots.iter().filter(|(offset, _)| range.contains(offset));
                for (offset, function) in within {
                    patch.set(*offset, self.new_index(*function))?;
                }
            }
        }
        patch.finish()
    }

    fn import_section(&self) -> ImportSection {
        let mut section = ImportSection::new();
        for import in &self.program.memories {
            let TypeRef::Memory(memory) = import.ty else { continue };
            let memory = wasm_encoder::MemoryType {
                minimum: memory.initial,
                maximum: memory.maximum,
                memory64: memory.memory64,
                shared: memory.shared,
                page_size_log2: memory.page_size_log2,
            };
            section.import(import.module, import.name, memory);
        }
        for import in self.imports(true) {
            section.import(import.module, import.name, EntityType::Function(import.type_index));
        }
        section
    }

    fn export_section(&self) -> ExportSection {
        use wasm_encoder::ExportKind as Kind;
        let mut section = ExportSection::new();
        for Export { name, kind, index } in self.program.exports.iter().filter(|it| is_required(it))
        {
            match kind {
                ExternalKind::Func | ExternalKind::FuncExact => {
                    section.export(name, Kind::Func, self.new_index(*index))
                }
                ExternalKind::Table => section.export(name, Kind::Table, *index),
                ExternalKind::Memory => section.export(name, Kind::Memory, *index),
                ExternalKind::Global => section.export(name, Kind::Global, *index),
                ExternalKind::Tag => section.export(name, Kind::Tag, *index),
            };
        }
        section
    }

    fn code_section(&self) -> Result<CodeSection> {
        let mut traps = Function::new([]);
        traps.instructions().unreachable().end();
        let mut section = CodeSection::new();
        for _ in self.imports(false) {
            section.function(&traps);
        }
        let reachable = self.reachable.functions.get(self.program.imports.len()..);
        let reachable =
            reachable.ok_or_else(|| format_err!("the reachability table is too short"))?;
        for (body, reachable) in self.program.bodies.iter().zip(reachable) {
            match reachable {
                true => section.raw(&self.body(body)?),
                false => section.function(&traps),
            };
        }
        Ok(section)
    }

    fn body(&self, body: &FunctionBody<'a>) -> Result<Vec<u8>> {
        let mut patch = ModulePatch::new(self.wasm, body.range());
        for operator in body.get_operators_reader()?.into_iter_with_offsets() {
            let (operator, offset) = operator?;
            if let Some(function) = referenced_function(&operator) {
                // The index follows the one-byte opcode.
                patch.set(offset + 1, self.new_index(function))?;
            }
        }
        patch.finish()
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Linker, Store, WasmBacktrace};

    use super::*;

    /// A program with the given imports and parts, and enough unused exports to be pruned.
    fn program(imports: &str, parts: &str) -> Vec<u8> {
        let unwanted: String = (0..MIN_REMOVABLE_EXPORTS)
            .map(|n| format!(r#"(func (export "f{n}") (result i32) (call $unused))"#))
            .collect();
        let unused = r#"(import "host" "unused" (func $unused (result i32)))"#;
        wat::parse_str(format!("(module {unused} {imports} {unwanted} {parts})")).unwrap()
    }

    fn run(wasm: &[u8]) -> Result<i32> {
        let engine = Engine::default();
        let mut linker = Linker::new(&engine);
        for (name, gives) in [("unused", 1000), ("one", 1), ("ten", 10), ("hundred", 100)] {
            linker.func_wrap("host", name, move || gives)?;
        }
        let mut store = Store::new(&engine, ());
        let instance = linker.instantiate(&mut store, &wasmtime::Module::new(&engine, wasm)?)?;
        instance.get_typed_func::<(), i32>(&mut store, "main")?.call(&mut store, ())
    }

    #[test]
    fn only_code_reachable_from_calls_tables_and_start_is_kept() {
        let wasm = program(
            r#"(import "host" "one" (func $one (result i32)))
               (import "host" "unused" (func (result i32)))
               (import "host" "ten" (func $ten (result i32)))
               (import "host" "hundred" (func $hundred (result i32)))"#,
            r#"(global $sum (mut i32) (i32.const 0)) (global (export "data") i32 (i32.const 7))
               (table 1 funcref) (elem (i32.const 0) $ten)
               (func $begin (global.set $sum (call $hundred))) (start $begin)
               (func $inner (result i32) (return_call $one))
               (func (export "main") (result i32)
                   (i32.add (global.get $sum)
                       (i32.add (call $inner) (call_indirect (result i32) (i32.const 0)))))"#,
        );
        let left = prune(&wasm).unwrap();
        assert_eq!((run(&wasm).unwrap(), run(&left).unwrap()), (111, 111));
        let graph = ProgramGraph::parse(&left).unwrap();
        let imports: Vec<_> = graph.imports.iter().map(|import| import.name).collect();
        assert_eq!(imports, ["one", "ten", "hundred"]);
        assert_eq!((graph.exports.len(), graph.globals.len()), (1, 1));
    }

    #[test]
    fn a_trap_names_the_same_functions() {
        let wasm = program(
            "",
            r#"(func $deep (result i32) unreachable) (func (export "main") (result i32) (call $deep))"#,
        );
        let frames = |wasm: &[u8]| {
            let error = run(wasm).unwrap_err();
            let frames = error.downcast_ref::<WasmBacktrace>().unwrap().frames().iter();
            frames.map(|it| (it.func_index(), it.func_name().map(String::from))).collect::<Vec<_>>()
        };
        assert_eq!(frames(&prune(&wasm).unwrap()), frames(&wasm));
        assert_eq!(frames(&wasm)[0].1.as_deref(), Some("deep"));
    }

    #[test]
    fn a_program_keeps_its_exports_only_if_it_can_look_names_up() {
        let find = r#"(import "faasm" "library_find" (func $find))"#;
        assert_eq!(prune(&program(find, r#"(func (export "_start") (call $find))"#)), None);
        assert!(prune(&program(find, r#"(func (export "_start"))"#)).is_some());
    }

    #[test]
    fn pruning_does_not_make_a_program_invalid() {
        let declared_by_export =
            r#"(func $f (export "f")) (func (export "_start") (drop (ref.func $f)))"#;
        assert_eq!(prune(&program("", declared_by_export)), None);
    }
}
