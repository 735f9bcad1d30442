//! Bridges calls through a function pointer of another type.
//!
//! Each `call_indirect` becomes a cast and a `call_ref`, which make the same comparison of types
//! but branch to the [slow path](super::dispatcher) instead of trapping. wasmtime compiles a cast
//! of a function inline and without a GC heap. The table is unchanged, and so are all pointers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use wasm_encoder::{BlockType, Encode, HeapType, InstructionSink, RefType, ValType};
use wasmparser::{FunctionBody, KnownCustom, Operator, Parser, Payload};
use wasmtime::Result;

use super::dispatcher::{Dispatcher, encoded};
use super::editor::ModuleEditor;
use super::outline::ModuleOutline;
use super::signature::{Scalar, Signature};
use crate::instance::exports;
use crate::instance::patch::ModulePatch;
use crate::instance::validation::validate;

/// Bound the generated code. Calls and callees beyond these limits still trap on a mismatch.
const MAX_CALL_SITES: usize = 1 << 18;
const MAX_CALL_TYPES: usize = 1_024;
const MAX_CALLEE_TYPES: usize = 256;
/// The limits of a valid function, which a rewritten one must not exceed.
const MAX_BODY_BYTES: usize = 7_654_321;
const MAX_DECLARED_LOCALS: u64 = 49_000;

/// Rewrites the indirect calls of `wasm`, which earlier transformations derived from `original`.
/// Returns `None` if there are none, if the module was not written in C or C++, or if it is
/// invalid, which the compiler then reports.
///
/// This must follow pruning, so that only reachable code is rewritten, and pool selection, which
/// takes any cast as a sign of a GC heap.
pub fn bridge_indirect_calls(original: &[u8], wasm: &[u8]) -> Result<Option<Vec<u8>>> {
    if !is_from_c(original).unwrap_or(false) || validate(wasm).is_err() {
        return Ok(None);
    }
    // A valid module fails to parse only if it defines GC types, which C does not.
    let Ok(outline) = ModuleOutline::parse(wasm) else { return Ok(None) };
    let is_plain =
        |it: wasmparser::TableType| !it.table64 && it.element_type == wasmparser::RefType::FUNCREF;
    if !outline.table.is_some_and(is_plain) {
        return Ok(None);
    }
    let mut rewriter = CallRewriter {
        outline: &outline,
        editor: ModuleEditor::new(&outline),
        dispatcher: None,
        slow_paths: BTreeMap::new(),
    };
    let mut remaining = MAX_CALL_SITES;
    for (function, body) in (outline.imported_functions..).zip(&outline.bodies) {
        let sites = call_sites(body, remaining)?;
        remaining -= sites.len();
        if !sites.is_empty() {
            rewriter.rewrite(function, body, &sites)?;
        }
    }
    rewriter.dispatcher.is_some().then(|| rewriter.editor.finish()).transpose()
}

/// Whether the SDK linked the module, or clang compiled it. The C library of a Rust or TinyGo
/// program does not count, because these languages call no function through another type.
fn is_from_c(wasm: &[u8]) -> wasmparser::Result<bool> {
    let (mut has_c, mut has_other) = (false, false);
    for payload in Parser::new(0).parse_all(wasm) {
        match payload? {
            Payload::ExportSection(section) => {
                for export in section {
                    if export?.name == exports::BEGINS_IN_PWD {
                        return Ok(true);
                    }
                }
            }
            Payload::CustomSection(custom) => match custom.as_known() {
                KnownCustom::Dylink0(_) => has_c = true,
                KnownCustom::Producers(fields) => {
                    for field in fields {
                        for producer in field?.values {
                            let name = producer?.name;
                            has_c |= name.contains("clang");
                            has_other |= ["Rust", "rustc", "Go", "TinyGo"].contains(&name);
                        }
                    }
                }
                _ => {}
            },
            _ => {}
        }
    }
    Ok(has_c && !has_other)
}

/// The types that a pointer may refer to, with the most frequent in the table first.
fn callee_types(outline: &ModuleOutline<'_>) -> Vec<Signature> {
    let mut counts: BTreeMap<&Signature, usize> = BTreeMap::new();
    for signature in outline.elements.iter().filter_map(|it| outline.signature_of(*it)) {
        *counts.entry(signature).or_default() += 1;
    }
    let mut types: Vec<_> = counts.keys().copied().collect();
    types.sort_by_key(|signature| Reverse(counts[signature]));
    // The functions of other modules are unknown, so assume common types and this module's.
    let common = common_types();
    if outline.shares_table {
        types.extend(common.iter().chain(outline.types.iter().flatten()));
    }
    let mut seen = BTreeSet::new();
    types.into_iter().filter(|it| seen.insert(*it)).take(MAX_CALLEE_TYPES).cloned().collect()
}

/// Functions of up to eight integers or pointers, and of one or two wider numbers.
fn common_types() -> Vec<Signature> {
    use Scalar::{F64, I32, I64};
    let mut types = Vec::new();
    for count in 0..=8 {
        let with = |result| Signature { params: vec![I32; count], result };
        types.extend([None, Some(I32)].map(with));
    }
    for wide in [I64, F64] {
        for params in [&[][..], &[I32], &[wide], &[I32, wide], &[wide, I32], &[wide, wide]] {
            let with = |result| Signature { params: params.to_vec(), result };
            types.extend([None, Some(I32), Some(wide)].map(with));
        }
    }
    types
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CallType {
    index: u32,
    /// Whether the caller may read the result. If not, the callee may return any type.
    uses_result: bool,
}

struct CallSite {
    instruction: Range<usize>,
    ty: CallType,
    is_tail_call: bool,
}

/// Finds the first `limit` indirect calls of a function.
fn call_sites(body: &FunctionBody<'_>, limit: usize) -> Result<Vec<CallSite>> {
    const DROP: u8 = 0x1a;
    let (mut reader, mut sites) = (body.get_operators_reader()?, Vec::new());
    while !reader.eof() && sites.len() < limit {
        let (operator, start) = reader.read_with_offset()?;
        let (index, is_tail_call) = match operator {
            Operator::CallIndirect { type_index, table_index: 0 } => (type_index, false),
            Operator::ReturnCallIndirect { type_index, table_index: 0 } => (type_index, true),
            _ => continue,
        };
        let uses_result = is_tail_call || reader.get_binary_reader().read_u8()? != DROP;
        let instruction = start..reader.original_position();
        sites.push(CallSite { instruction, ty: CallType { index, uses_result }, is_tail_call });
    }
    Ok(sites)
}

#[derive(Clone, Copy)]
struct SlowPath {
    bridge: u32,
    /// The type of the block that a failed cast leaves, with the arguments and the function.
    block_type: u32,
}

struct CallRewriter<'a> {
    outline: &'a ModuleOutline<'a>,
    editor: ModuleEditor<'a>,
    /// Added when the first call needs it.
    dispatcher: Option<Dispatcher>,
    slow_paths: BTreeMap<CallType, SlowPath>,
}

impl CallRewriter<'_> {
    fn rewrite(
        &mut self,
        function: u32,
        body: &FunctionBody<'_>,
        sites: &[CallSite],
    ) -> Result<()> {
        // The module is valid, so its indices are in range.
        let ty = self.outline.functions[function as usize];
        let parameters = self.outline.parameter_counts[ty as usize];
        let (mut locals, mut declared) = (body.get_locals_reader()?, 0);
        for _ in 0..locals.get_count() {
            declared += u64::from(locals.read()?.0);
        }
        if declared > MAX_DECLARED_LOCALS {
            return Ok(());
        }
        // Declare one more local, for the pointer.
        let pointer = u32::try_from(parameters as u64 + declared)?;
        let mut patch = ModulePatch::new(self.outline.wasm, body.range());
        patch.increase(body.range().start, 1)?;
        let declaration = patch.replace(locals.original_position()..locals.original_position())?;
        1u32.encode(declaration);
        ValType::I32.encode(declaration);
        for site in sites {
            if let Some(slow_path) = self.slow_path(site.ty)? {
                write_call(patch.replace(site.instruction.clone())?, site, slow_path, pointer);
            }
        }
        let rewritten = patch.finish()?;
        if rewritten.len() <= MAX_BODY_BYTES {
            self.editor.replace_body(function, rewritten);
        }
        Ok(())
    }

    /// Returns `None` for a type that is not bridged.
    fn slow_path(&mut self, ty: CallType) -> Result<Option<SlowPath>> {
        if let Some(slow_path) = self.slow_paths.get(&ty) {
            return Ok(Some(*slow_path));
        }
        let has_capacity = self.slow_paths.len() < MAX_CALL_TYPES;
        let caller = self.outline.signature(ty.index).filter(|_| has_capacity);
        let Some(caller) = caller else { return Ok(None) };
        let dispatcher = match &mut self.dispatcher {
            Some(dispatcher) => dispatcher,
            none => none.insert(Dispatcher::add(&mut self.editor, callee_types(self.outline))?),
        };
        let bridge = dispatcher.add_bridge(&mut self.editor, ty.index, caller, ty.uses_result)?;
        let arguments = encoded(&caller.params);
        let with_function = [arguments.as_slice(), &[ValType::FUNCREF]].concat();
        let block_type = self.editor.add_type(&arguments, &with_function)?;
        let slow_path = SlowPath { bridge, block_type };
        self.slow_paths.insert(ty, slow_path);
        Ok(Some(slow_path))
    }
}

/// Writes the replacement of a call. `pointer` is a free local.
fn write_call(bytes: &mut Vec<u8>, site: &CallSite, slow_path: SlowPath, pointer: u32) {
    let (mut code, ty) = (InstructionSink::new(bytes), site.ty.index);
    let expected = RefType { nullable: false, heap_type: HeapType::Concrete(ty) };
    code.local_set(pointer).block(BlockType::FunctionType(ty));
    code.block(BlockType::FunctionType(slow_path.block_type));
    code.local_get(pointer).table_get(0).br_on_cast_fail(0, RefType::FUNCREF, expected);
    match site.is_tail_call {
        true => code.return_call_ref(ty),
        false => code.call_ref(ty).br(1),
    };
    code.end().drop().local_get(pointer);
    match site.is_tail_call {
        true => code.return_call(slow_path.bridge),
        false => code.call(slow_path.bridge),
    };
    code.end();
}
