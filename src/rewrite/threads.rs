//! Rewrites a module with a shared memory so that no thread can block a worker or exceed a limit.
//!
//! The wait, notify and grow instructions become host calls. Each imported function gets a wrapper
//! that acquires the call's resources before the call and releases them afterwards. The new
//! function order is: the module's imports, the host's hooks, the wrappers, and the module's
//! own functions. Every function index therefore increases by the same amount, an import's index
//! becomes that of its wrapper, and the module's code cannot refer to a hook.

use wasm_encoder::{EntityType, Function, InstructionSink, ValType};
use wasmparser::Operator;

use crate::editor::{ModuleEditor, Renumbering};
use crate::error::{Result, RewriteError};
use crate::index::ModuleIndex;
use crate::resumable;

pub const HOOK_MODULE: &str = "faasm:threads";

/// The name, parameters and results of each hook. An instruction's static offset is passed as the
/// last parameter.
const HOOKS: [(&str, &[ValType], &[ValType]); 6] = {
    use ValType::{I32, I64};
    [
        ("enter", &[], &[]),
        ("leave", &[], &[]),
        ("wait32", &[I32, I32, I64, I32], &[I32]),
        ("wait64", &[I32, I64, I64, I32], &[I32]),
        ("notify", &[I32, I32, I32], &[I32]),
        ("grow", &[I32], &[I32]),
    ]
};
const HOOK_COUNT: u32 = HOOKS.len() as u32;
/// Indices into [`HOOKS`].
const ENTER: u32 = 0;
const LEAVE: u32 = 1;
const WAIT32: u32 = 2;
const WAIT64: u32 = 3;
const NOTIFY: u32 = 4;
const GROW: u32 = 5;

/// Imports that do not use the call's resources, so that threads can call them concurrently.
const WITHOUT_RESOURCES: [(&str, &str); 11] = [
    ("wasi", "thread-spawn"),
    ("faasm", "thread_exit"),
    ("faasm", "thread_count"),
    ("faasm", "futex_wait"),
    ("faasm", "gemm"),
    ("wasi_snapshot_preview1", "sched_yield"),
    ("wasi_snapshot_preview1", "clock_time_get"),
    ("env", "MPI_Wtime"),
    ("env", "PMPI_Wtime"),
    (resumable::IMPORT_MODULE, resumable::PUSH_IMPORT),
    (resumable::IMPORT_MODULE, resumable::POP_IMPORT),
];

/// Returns the rewritten module, or `None` if it does not import a shared memory.
pub(crate) fn add_hooks(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    if !module.memories.iter().any(|memory| memory.shared) {
        return Ok(None);
    }
    // The engine would grow a shared memory that the module defines without a limit, and block the
    // worker in a wait.
    if !module.imports_shared_memory() || !matches!(module.memories[..], [it] if !it.memory64) {
        return Err(RewriteError::ThreadMemory);
    }
    module.reject_imports_from(HOOK_MODULE)?;
    let first_hook = module.imported_functions;
    let renumbering = Renumbering { index: 0, count: first_hook + HOOK_COUNT };
    let mut editor = ModuleEditor::new(module);
    editor.strip_custom_sections();
    editor.renumber(renumbering);
    for (name, parameters, results) in HOOKS {
        let ty = editor.add_type(parameters, results);
        editor.add_import(HOOK_MODULE, name, EntityType::Function(ty));
    }
    for ((function, import), ty) in module.function_imports().zip(&module.functions) {
        let needs_resources = !WITHOUT_RESOURCES.contains(&(import.module, import.name));
        editor.prepend_function(*ty, &wrapper(module, function, needs_resources)?);
        if module.has_names {
            editor.rename(renumbering.apply(function), import.name.to_owned());
        }
    }
    editor.patch_code(|instruction, at, patch| {
        let (hook, offset) = match instruction {
            Operator::MemoryAtomicWait32 { memarg } => (WAIT32, Some(memarg.offset)),
            Operator::MemoryAtomicWait64 { memarg } => (WAIT64, Some(memarg.offset)),
            Operator::MemoryAtomicNotify { memarg } => (NOTIFY, Some(memarg.offset)),
            Operator::MemoryGrow { .. } => (GROW, None),
            _ => return patch.renumber(instruction, at.start, |it| renumbering.apply(it)),
        };
        let mut replacement = InstructionSink::new(patch.replace(at)?);
        if let Some(offset) = offset {
            replacement.i32_const(u32::try_from(offset)?.cast_signed());
        }
        replacement.call(first_hook + hook);
        Ok(())
    })?;
    editor.finish().map(Some)
}

fn wrapper(module: &ModuleIndex<'_>, import: u32, needs_resources: bool) -> Result<Function> {
    let mut wrapper = Function::new([]);
    let mut body = wrapper.instructions();
    if needs_resources {
        body.call(module.imported_functions + ENTER);
    }
    for parameter in 0..u32::try_from(module.parameters_of(import)?.len())? {
        body.local_get(parameter);
    }
    body.call(import);
    if needs_resources {
        body.call(module.imported_functions + LEAVE);
    }
    body.end();
    Ok(wrapper)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: &str = r#"(import "env" "memory" (memory 1 1 shared))"#;

    fn rewritten(parts: &str) -> Result<Option<Vec<u8>>> {
        add_hooks(&ModuleIndex::parse(&wat::parse_str(format!("(module {parts})")).unwrap())?)
    }

    #[test]
    fn indices_are_shifted_and_blocking_instructions_are_replaced() {
        let before = format!(
            r#"(type (func (param i32) (result i32))) (type (func))
            (import "faasm" "cancel" (func (type 0))) {MEMORY} (import "faasm" "thread_exit" (func (type 1)))
            (table 3 funcref) (global funcref (ref.func 2)) (export "f" (func 2)) (start 2)
            (elem (i32.const 0) 0 2) (elem (i32.const 2) funcref (ref.func 1))
            (func (type 1)
                (drop (call 0 (memory.grow (i32.const 1))))
                (drop (memory.atomic.wait32 offset=8 (i32.const 0) (i32.const 0) (i64.const 1)))
                (drop (memory.atomic.wait64 (i32.const 0) (i64.const 0) (i64.const 1)))
                (drop (memory.atomic.notify offset=4 (i32.const 0) (i32.const 1)))
                (return_call 1))"#
        );
        let after = format!(
            r#"(module (type (func (param i32) (result i32))) (type (func)) (type (func)) (type (func))
            (type (func (param i32 i32 i64 i32) (result i32))) (type (func (param i32 i64 i64 i32) (result i32)))
            (type (func (param i32 i32 i32) (result i32))) (type (func (param i32) (result i32)))
            (import "faasm" "cancel" (func (type 0))) {MEMORY} (import "faasm" "thread_exit" (func (type 1)))
            (import "faasm:threads" "enter" (func (type 2))) (import "faasm:threads" "leave" (func (type 3)))
            (import "faasm:threads" "wait32" (func (type 4))) (import "faasm:threads" "wait64" (func (type 5)))
            (import "faasm:threads" "notify" (func (type 6))) (import "faasm:threads" "grow" (func (type 7)))
            (table 3 funcref) (global funcref (ref.func 10)) (export "f" (func 10)) (start 10)
            (elem (i32.const 0) 8 10) (elem (i32.const 2) funcref (ref.func 9))
            (func (type 0) (call 2) (call 0 (local.get 0)) (call 3))
            (func (type 1) (call 1))
            (func (type 1)
                (drop (call 8 (call 7 (i32.const 1))))
                (drop (call 4 (i32.const 0) (i32.const 0) (i64.const 1) (i32.const 8)))
                (drop (call 5 (i32.const 0) (i64.const 0) (i64.const 1) (i32.const 0)))
                (drop (call 6 (i32.const 0) (i32.const 1) (i32.const 4)))
                (return_call 9)))"#
        );
        assert_eq!(rewritten(&before).unwrap(), Some(wat::parse_str(after).unwrap()));
    }

    #[test]
    fn threads_do_not_take_turns_in_matrix_products() {
        let calls_in_wrapper = |name: &str| {
            let module = rewritten(&format!(r#"(import "faasm" "{name}" (func)) {MEMORY} (func)"#));
            let module = module.unwrap().unwrap();
            let wrapper = wasmparser::Parser::new(0).parse_all(&module).find_map(|it| match it {
                Ok(wasmparser::Payload::CodeSectionEntry(body)) => body.get_operators_reader().ok(),
                _ => None,
            });
            wrapper
                .unwrap()
                .into_iter()
                .filter(|it| matches!(it, Ok(Operator::Call { .. })))
                .count()
        };
        assert_eq!(calls_in_wrapper("cancel"), 3);
        assert_eq!(calls_in_wrapper("gemm"), 1);
    }

    #[test]
    fn unthreaded_modules_are_unchanged_and_those_that_bypass_the_host_are_rejected() {
        assert_eq!(rewritten("(memory 1) (func)").unwrap(), None);
        assert_eq!(rewritten(r#"(import "env" "memory" (memory 1)) (func)"#).unwrap(), None);
        for more in [r#"(import "faasm:threads" "leave" (func))"#, "(memory 1)", MEMORY] {
            assert!(rewritten(&format!("{MEMORY} {more} (func)")).is_err(), "{more}");
        }
    }
}
