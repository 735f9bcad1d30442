//! Dead code elimination for programs.
//!
//! `faasm-cc` exports everything that it links, for use by libraries. Those exports, and the
//! imports that they call, would slow down every instantiation, and their code would slow down
//! compilation. Defined functions keep their indices, which appear in traps: a removed import
//! becomes a stub in front of them, and the body of an unreachable function is replaced with a
//! trap.

use wasm_encoder::{EntityType, Function, SectionId};
use wasmparser::{ElementItems, Export, ExternalKind, Operator, TypeRef};

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::exports;
use crate::index::{ModuleIndex, referenced_function};
use crate::patch::{Immediate, patch_body};
use crate::validation::validate;

/// A program with fewer removable exports is left unchanged.
const MIN_REMOVABLE_EXPORTS: usize = 8;

/// Removes unreachable code from a valid program. Returns `None` if there is little to remove, or
/// if the program can load libraries or uses an unsupported construct.
pub fn prune(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    let removable = module.exports.iter().filter(|export| !is_required(export)).count();
    if removable < MIN_REMOVABLE_EXPORTS || !is_supported(module) {
        return Ok(None);
    }
    let reachable = ReachableParts::find(module)?;
    let mut imports = module.function_imports().filter(|(index, _)| reachable.contains(*index));
    if imports.any(|(_, it)| it.module == "faasm" && it.name.starts_with("library_")) {
        return Ok(None);
    }
    let pruned = reachable.write(module)?;
    // The result is invalid if a constant refers to a removed global, or if only a removed export
    // declared a function.
    Ok(validate(&pruned).is_ok().then_some(pruned))
}

fn is_required(export: &Export<'_>) -> bool {
    let is_removable = matches!(export.kind, ExternalKind::Func | ExternalKind::Global);
    !is_removable || exports::ALL.contains(&export.name)
}

/// Whether the module has code, imports only functions and memories, and has no constant
/// expression that may refer to a function.
fn is_supported(module: &ModuleIndex<'_>) -> bool {
    !module.bodies.is_empty()
        && module.imports.iter().all(|it| matches!(it.ty, TypeRef::Func(_) | TypeRef::Memory(_)))
        && !module.has_table_initializer
        && !module.has_reference_global()
        && module.elements.iter().all(|it| matches!(it.items, ElementItems::Functions(_)))
}

struct ReachableParts {
    functions: Vec<bool>,
    /// The length of the prefix of the globals that must be kept.
    globals: u32,
}

impl ReachableParts {
    fn find(module: &ModuleIndex<'_>) -> Result<Self> {
        let mut functions = vec![false; module.functions.len()];
        let required = |kind| {
            let required =
                module.exports.iter().filter(move |it| it.kind == kind && is_required(it));
            required.map(|export| export.index)
        };
        let roots = module.start.iter().chain(&module.table_functions).map(|it| it.function);
        let mut worklist: Vec<u32> = required(ExternalKind::Func).chain(roots).collect();
        let mut last_global = required(ExternalKind::Global).max();
        while let Some(function) = worklist.pop() {
            if std::mem::replace(&mut functions[function as usize], true) {
                continue;
            }
            let Some(body) = function.checked_sub(module.imported_functions) else { continue };
            for operator in module.bodies[body as usize].get_operators_reader()? {
                match operator? {
                    Operator::GlobalGet { global_index } | Operator::GlobalSet { global_index } => {
                        last_global = last_global.max(Some(global_index));
                    }
                    other => worklist.extend(referenced_function(&other)),
                }
            }
        }
        Ok(Self { functions, globals: last_global.map_or(0, |last| last + 1) })
    }

    fn contains(&self, function: u32) -> bool {
        self.functions[function as usize]
    }

    fn write(&self, module: &ModuleIndex<'_>) -> Result<Vec<u8>> {
        let mut trap = Function::new([]);
        trap.instructions().unreachable().end();
        let mut editor = ModuleEditor::new(module);
        editor.strip_custom_sections();
        editor.truncate_globals(self.globals);

        editor.clear(SectionId::Import);
        for import in &module.imports {
            if let TypeRef::Memory(memory) = import.ty {
                editor.add_import(import.module, import.name, EntityType::Memory(memory.into()));
            }
        }
        let (mut import_indices, mut retained) = (Vec::new(), 0);
        for ((function, import), ty) in module.function_imports().zip(&module.functions) {
            import_indices.push(retained);
            if self.contains(function) {
                editor.add_import(import.module, import.name, EntityType::Function(*ty));
                retained += 1;
            } else {
                editor.prepend_function(*ty, &trap);
            }
        }
        let new_index = |old: u32| import_indices.get(old as usize).copied().unwrap_or(old);

        editor.clear(SectionId::Export);
        for &Export { name, kind, index } in module.exports.iter().filter(|it| is_required(it)) {
            let is_function = matches!(kind, ExternalKind::Func | ExternalKind::FuncExact);
            editor.add_export(
                name,
                kind.into(),
                if is_function { new_index(index) } else { index },
            );
        }
        for root in module.start.iter().chain(&module.table_functions) {
            editor.set(root.offset, Immediate::Index(new_index(root.function)));
        }
        for (function, body) in module.defined_functions() {
            let body = match self.contains(function) {
                true => patch_body(module.wasm, body, |instruction, at, patch| {
                    patch.renumber(instruction, at.start, new_index)
                })?,
                false => trap.clone().into(),
            };
            editor.replace_body(function, body);
        }
        editor.finish()
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Linker, Store, WasmBacktrace};

    use super::*;

    fn prune(wasm: &[u8]) -> Option<Vec<u8>> {
        super::prune(&ModuleIndex::parse(wasm).unwrap()).unwrap()
    }

    /// A program with the given imports and parts, and enough unused exports to be pruned.
    fn program(imports: &str, parts: &str) -> Vec<u8> {
        let unwanted: String = (0..MIN_REMOVABLE_EXPORTS)
            .map(|n| format!(r#"(func (export "f{n}") (result i32) (call $unused))"#))
            .collect();
        let unused = r#"(import "host" "unused" (func $unused (result i32)))"#;
        wat::parse_str(format!("(module {unused} {imports} {unwanted} {parts})")).unwrap()
    }

    fn run(wasm: &[u8]) -> wasmtime::Result<i32> {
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
        let module = ModuleIndex::parse(&left).unwrap();
        let imports: Vec<_> = module.imports.iter().map(|import| import.name).collect();
        assert_eq!(imports, ["one", "ten", "hundred"]);
        assert_eq!((module.exports.len(), module.globals.len()), (1, 1));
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
