//! Rewrites a module with a shared memory so that no thread can block a worker or exceed a limit.
//! Pure.
//!
//! The wait, notify and grow instructions become host calls. Each imported function gets a wrapper
//! that acquires the call's resources before the call and releases them afterwards. The new
//! function order is: the module's imports, the host's [`HOOKS`], the wrappers, and the module's
//! own functions. Every function index therefore increases by the same amount, an import's index
//! becomes that of its wrapper, and the module's code cannot refer to a hook.

use wasm_encoder::{
    CodeSection, Encode, EntityType, Function, InstructionSink, Module, NameMap, NameSection,
    RawSection, ValType,
};
use wasmparser::{
    CompositeInnerType, FunctionBody, KnownCustom, NameSectionReader, Operator, OperatorsReader,
    Parser, Payload, TypeRef,
};
use wasmtime::{Result, bail, ensure, format_err};

use crate::patch::ModulePatch;
use crate::renumbering::Renumbering;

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
/// The tag of a function type in the binary format.
const FUNCTION_TYPE: u8 = 0x60;

/// Imports that do not use the call's resources, so that threads can call them concurrently.
const WITHOUT_RESOURCES: [(&str, &str); 8] = [
    ("wasi", "thread-spawn"),
    ("faasm", "thread_exit"),
    ("faasm", "thread_count"),
    ("faasm", "futex_wait"),
    ("wasi_snapshot_preview1", "sched_yield"),
    ("wasi_snapshot_preview1", "clock_time_get"),
    ("env", "MPI_Wtime"),
    ("env", "PMPI_Wtime"),
];

/// Returns the rewritten module, or `None` if it does not import a shared memory.
pub fn for_threads(wasm: &[u8]) -> Result<Option<Vec<u8>>> {
    if !imports_shared_memory(wasm)? {
        // The engine would grow such a memory without a limit, and block the worker in a wait.
        ensure!(!defines_shared_memory(wasm)?, ONE_MEMORY);
        return Ok(None);
    }
    let mut rewriter = ModuleRewriter { wasm, types: Vec::new(), imports: Vec::new() };
    let mut module = Module::new();
    for payload in Parser::new(0).parse_all(wasm) {
        rewriter.section(payload?, &mut module)?;
    }
    Ok(Some(module.finish()))
}

fn imports_shared_memory(wasm: &[u8]) -> Result<bool> {
    for payload in Parser::new(0).parse_all(wasm) {
        let Payload::ImportSection(imports) = payload? else { continue };
        for import in imports.into_imports() {
            if matches!(import?.ty, TypeRef::Memory(memory) if memory.shared) {
                return Ok(true);
            }
        }
        break;
    }
    Ok(false)
}

fn defines_shared_memory(wasm: &[u8]) -> Result<bool> {
    for payload in Parser::new(0).parse_all(wasm) {
        let Payload::MemorySection(memories) = payload? else { continue };
        for memory in memories {
            if memory?.shared {
                return Ok(true);
            }
        }
        break;
    }
    Ok(false)
}

struct WrappedImport<'a> {
    name: &'a str,
    type_index: u32,
    needs_resources: bool,
}

struct ModuleRewriter<'a> {
    wasm: &'a [u8],
    /// The parameter count of each type.
    types: Vec<u32>,
    imports: Vec<WrappedImport<'a>>,
}

impl<'a> ModuleRewriter<'a> {
    fn hook(&self, which: u32) -> u32 {
        count(&self.imports) + which
    }

    /// The amount by which every function index increases.
    fn shift(&self) -> u32 {
        self.hook(HOOK_COUNT)
    }

    fn renumbering(&self) -> Renumbering {
        Renumbering { index: 0, count: self.shift() }
    }

    fn section(&mut self, payload: Payload<'a>, module: &mut Module) -> Result<()> {
        let Some((id, range)) = payload.as_section() else { return Ok(()) };
        let mut patch = ModulePatch::new(self.wasm, range.clone());
        match payload {
            Payload::TypeSection(types) => self.add_types(types, &mut patch)?,
            Payload::ImportSection(imports) => self.add_imports(imports, &mut patch)?,
            Payload::FunctionSection(_) => {
                let before = patch.increase(range.start, count(&self.imports))?;
                self.imports.iter().for_each(|import| import.type_index.encode(before));
            }
            Payload::MemorySection(memories) if memories.count() > 0 => bail!(ONE_MEMORY),
            Payload::CodeSectionStart { .. } => {
                let bodies = self.wasm.get(..range.end).and_then(|all| all.get(range.start..));
                let bodies = bodies.ok_or_else(|| format_err!("the code section is truncated"))?;
                module.section(&self.code(wasmparser::BinaryReader::new(bodies, range.start))?);
                return Ok(());
            }
            // Other custom sections may contain code offsets, which have changed.
            Payload::CustomSection(custom) => {
                if let KnownCustom::Name(names) = custom.as_known()
                    && let Ok(names) = self.names(names)
                {
                    module.section(&names);
                }
                return Ok(());
            }
            other => self.renumbering().section(other, &mut patch)?,
        }
        module.section(&RawSection { id, data: &patch.finish()? });
        Ok(())
    }

    fn add_types(
        &mut self,
        types: wasmparser::TypeSectionReader<'a>,
        patch: &mut ModulePatch<'a>,
    ) -> Result<()> {
        let range = types.range();
        for group in types {
            self.types.extend(group?.types().map(|of| match &of.composite_type.inner {
                CompositeInnerType::Func(function) => count(function.params()),
                _ => 0,
            }));
        }
        patch.increase(range.start, HOOK_COUNT)?;
        let tail = patch.replace(range.end..range.end)?;
        for (_, parameters, results) in HOOKS {
            tail.push(FUNCTION_TYPE);
            parameters.encode(tail);
            results.encode(tail);
        }
        Ok(())
    }

    fn add_imports(
        &mut self,
        imports: wasmparser::ImportSectionReader<'a>,
        patch: &mut ModulePatch<'a>,
    ) -> Result<()> {
        let (range, mut memories) = (imports.range(), 0);
        for import in imports.into_imports() {
            let import = import?;
            ensure!(
                import.module != HOOK_MODULE,
                "the import module `{HOOK_MODULE}` is reserved for the host"
            );
            match import.ty {
                TypeRef::Func(type_index) | TypeRef::FuncExact(type_index) => {
                    let is_free = WITHOUT_RESOURCES.contains(&(import.module, import.name));
                    let name = import.name;
                    self.imports.push(WrappedImport {
                        name,
                        type_index,
                        needs_resources: !is_free,
                    });
                }
                TypeRef::Memory(memory) => {
                    memories += 1;
                    ensure!(memories == 1 && !memory.memory64, ONE_MEMORY);
                }
                _ => {}
            }
        }
        patch.increase(range.start, HOOK_COUNT)?;
        let tail = patch.replace(range.end..range.end)?;
        for (type_index, (name, ..)) in (count(&self.types)..).zip(HOOKS) {
            HOOK_MODULE.encode(tail);
            name.encode(tail);
            EntityType::Function(type_index).encode(tail);
        }
        Ok(())
    }

    fn code(&self, section: wasmparser::BinaryReader<'a>) -> Result<CodeSection> {
        let mut code = CodeSection::new();
        for (index, import) in (0..).zip(&self.imports) {
            code.function(&self.wrapper(index, import));
        }
        for body in wasmparser::CodeSectionReader::new(section)? {
            let body: FunctionBody<'a> = body?;
            let mut patch = ModulePatch::new(self.wasm, body.range());
            self.instructions(body.get_operators_reader()?, &mut patch)?;
            code.raw(&patch.finish()?);
        }
        Ok(code)
    }

    fn wrapper(&self, index: u32, import: &WrappedImport<'_>) -> Function {
        let mut wrapper = Function::new([]);
        let mut body = wrapper.instructions();
        if import.needs_resources {
            body.call(self.hook(ENTER));
        }
        for parameter in 0..self.types.get(import.type_index as usize).copied().unwrap_or(0) {
            body.local_get(parameter);
        }
        body.call(index);
        if import.needs_resources {
            body.call(self.hook(LEAVE));
        }
        body.end();
        wrapper
    }

    fn instructions(
        &self,
        mut reader: OperatorsReader<'a>,
        patch: &mut ModulePatch<'a>,
    ) -> Result<()> {
        while !reader.eof() {
            let (instruction, at) = reader.read_with_offset()?;
            let (hook, offset) = match instruction {
                Operator::Call { .. } | Operator::ReturnCall { .. } | Operator::RefFunc { .. } => {
                    patch.increase(at + 1, self.shift())?;
                    continue;
                }
                Operator::MemoryAtomicWait32 { memarg } => (WAIT32, Some(memarg.offset)),
                Operator::MemoryAtomicWait64 { memarg } => (WAIT64, Some(memarg.offset)),
                Operator::MemoryAtomicNotify { memarg } => (NOTIFY, Some(memarg.offset)),
                Operator::MemoryGrow { .. } => (GROW, None),
                _ => continue,
            };
            let mut replacement =
                InstructionSink::new(patch.replace(at..reader.original_position())?);
            if let Some(offset) = offset {
                replacement.i32_const(u32::try_from(offset)?.cast_signed());
            }
            replacement.call(self.hook(hook));
        }
        Ok(())
    }

    /// Rebuilds the function names, which appear in traps. A wrapper takes the name of its import.
    fn names(&self, original: NameSectionReader<'a>) -> Result<NameSection> {
        let mut names = NameMap::new();
        for (index, import) in (self.shift()..).zip(&self.imports) {
            names.append(index, import.name);
        }
        self.renumbering().names(original, count(&self.imports), &mut names)?;
        let mut section = NameSection::new();
        section.functions(&names);
        Ok(section)
    }
}

const ONE_MEMORY: &str =
    "a module with threads must import exactly one 32-bit memory and define none";

/// The module size limit keeps every count within a `u32`.
fn count<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).expect("a module is smaller than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: &str = r#"(import "env" "memory" (memory 1 1 shared))"#;

    fn rewritten(parts: &str) -> Result<Option<Vec<u8>>> {
        for_threads(&wat::parse_str(format!("(module {parts})")).unwrap())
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
    fn unthreaded_modules_are_unchanged_and_those_that_bypass_the_host_are_rejected() {
        assert_eq!(rewritten("(memory 1) (func)").unwrap(), None);
        assert_eq!(rewritten(r#"(import "env" "memory" (memory 1)) (func)"#).unwrap(), None);
        for more in [r#"(import "faasm:threads" "leave" (func))"#, "(memory 1)", MEMORY] {
            assert!(rewritten(&format!("{MEMORY} {more} (func)")).is_err(), "{more}");
        }
    }
}
