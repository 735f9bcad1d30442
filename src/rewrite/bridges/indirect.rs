//! Rewrites calls through function pointers, to make them faster and to bridge mismatched types.
//!
//! If the module's table has functions of the call's type, the call goes to a
//! [selector](super::devirtualization). In C, every other `call_indirect` becomes a cast and a
//! `call_ref`, which make the same comparison of types but branch to the
//! [slow path](super::dispatcher) instead of trapping. wasmtime compiles a cast of a function inline
//! and without a GC heap. The table is unchanged, and so are all pointers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use wasm_encoder::{BlockType, ExportKind, Function, HeapType, InstructionSink, RefType, ValType};
use wasmparser::{FunctionBody, KnownCustom, Operator, Payload};

use super::devirtualization::{KnownCallees, initial_table};
use super::dispatcher::{Dispatcher, NAME_EXPORT_PREFIX, encoded};
use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::exports;
use crate::index::{ModuleIndex, payloads};
use crate::patch::ModulePatch;
use crate::resumable::FROM_C_EXPORT;
use crate::signature::{Scalar, Signature};
use crate::validation::{MAX_BODY_BYTES, MAX_LOCALS};

/// Bound the generated code. Calls and callees beyond these limits still trap on a mismatch.
const MAX_CALL_SITES: usize = 1 << 18;
const MAX_CALL_TYPES: usize = 1_024;
const MAX_CALLEE_TYPES: usize = 256;
/// wasmtime searches all exports for each access to a global that it compiles. The program's own
/// functions come first, so those without a name are usually from libraries.
const MAX_NAMED_CALLEES: usize = 512;
const MAX_NAME_LEN: usize = 300;

/// Rewrites the indirect calls of a valid module. Returns `None` if there are none to rewrite.
pub fn bridge_indirect_calls(module: &ModuleIndex<'_>, is_c: bool) -> Result<Option<Vec<u8>>> {
    // C's function pointers index table 0.
    let is_plain =
        |it: wasmparser::TableType| !it.table64 && it.element_type == wasmparser::RefType::FUNCREF;
    if module.has_gc_types || !module.tables.first().copied().is_some_and(is_plain) {
        return Ok(None);
    }
    let mut slots = initial_table(module)?;
    let (mut remaining, mut all_sites) = (MAX_CALL_SITES, Vec::new());
    for body in &module.bodies {
        let (mut sites, writes_table) = call_sites(body)?;
        sites.truncate(remaining);
        remaining -= sites.len();
        all_sites.push(sites);
        // Only libraries are left to change the table, and they add entries of their own.
        if writes_table {
            slots.clear();
        }
    }
    let mut editor = ModuleEditor::new(module);
    editor.strip_debug_information();
    let mut rewriter =
        CallRewriter { module, editor, slots, is_c, dispatcher: None, paths: BTreeMap::new() };
    for ((function, body), sites) in module.defined_functions().zip(all_sites) {
        if !sites.is_empty() {
            rewriter.rewrite(function, body, &sites)?;
        }
    }
    if rewriter.is_c {
        rewriter.export_names();
    }
    let is_changed = rewriter.paths.values().any(|it| it.bridge.is_some() || it.selector.is_some());
    is_changed.then(|| rewriter.editor.finish()).transpose()
}

/// Whether the SDK linked the module, or clang compiled it. The C library of a Rust or TinyGo
/// program does not count, because these languages call no function through another type.
pub fn is_from_c(module: &ModuleIndex<'_>) -> Result<bool> {
    if module.exports.iter().any(|it| [exports::BEGINS_IN_PWD, FROM_C_EXPORT].contains(&it.name)) {
        return Ok(true);
    }
    let (mut has_c, mut has_other) = (false, false);
    for payload in payloads(module.wasm) {
        let Payload::CustomSection(custom) = payload? else { continue };
        match custom.as_known() {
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
        }
    }
    Ok(has_c && !has_other)
}

/// The types that a pointer may refer to, with the most frequent in the table first.
fn callee_types(module: &ModuleIndex<'_>) -> Vec<Signature> {
    let mut counts: BTreeMap<&Signature, usize> = BTreeMap::new();
    for signature in module.table_functions.iter().filter_map(|it| module.signature_of(it.function))
    {
        *counts.entry(signature).or_default() += 1;
    }
    let mut types: Vec<_> = counts.keys().copied().collect();
    types.sort_by_key(|signature| Reverse(counts[signature]));
    // The functions of other modules are unknown, so assume common types and this module's.
    let common = common_types(module.custom_section(exports::LP64_SECTION).is_some());
    if module.imports_table || module.can_load_libraries() {
        types.extend(common.iter().chain(module.types.iter().flatten()));
    }
    let mut seen = BTreeSet::new();
    types.into_iter().filter(|it| seen.insert(*it)).take(MAX_CALLEE_TYPES).cloned().collect()
}

/// Functions of up to eight integers or pointers, and of one or two wider numbers.
fn common_types(is_lp64: bool) -> Vec<Signature> {
    use Scalar::{F64, I32, I64};
    let mut types = Vec::new();
    for count in 0..=8 {
        let with = |result| Signature { params: vec![I32; count], result };
        types.extend([None, Some(I32)].map(with));
    }
    for count in (3..=8).filter(|_| is_lp64) {
        let with = |result| Signature { params: vec![I64; count], result };
        types.extend([None, Some(I32), Some(I64)].map(with));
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

/// Finds the indirect calls of a function, and whether it writes to a table.
fn call_sites(body: &FunctionBody<'_>) -> Result<(Vec<CallSite>, bool)> {
    const DROP: u8 = 0x1a;
    let (mut reader, mut sites) = (body.get_operators_reader()?, Vec::new());
    let mut writes_table = false;
    while !reader.eof() {
        let (operator, start) = reader.read_with_offset()?;
        let (index, is_tail_call) = match operator {
            Operator::CallIndirect { type_index, table_index: 0 } => (type_index, false),
            Operator::ReturnCallIndirect { type_index, table_index: 0 } => (type_index, true),
            Operator::TableSet { .. }
            | Operator::TableFill { .. }
            | Operator::TableCopy { .. }
            | Operator::TableInit { .. } => {
                writes_table = true;
                continue;
            }
            _ => continue,
        };
        let uses_result = is_tail_call || reader.get_binary_reader().read_u8()? != DROP;
        let instruction = start..reader.original_position();
        sites.push(CallSite { instruction, ty: CallType { index, uses_result }, is_tail_call });
    }
    Ok((sites, writes_table))
}

/// The generated functions for the calls of one type.
#[derive(Clone, Copy, Default)]
struct CallPaths {
    selector: Option<u32>,
    bridge: Option<Bridge>,
}

#[derive(Clone, Copy)]
struct Bridge {
    function: u32,
    /// The type of the call.
    ty: u32,
    /// The type of the block that a failed cast leaves, with the arguments and the function.
    block_type: u32,
}

struct CallRewriter<'a> {
    module: &'a ModuleIndex<'a>,
    editor: ModuleEditor<'a>,
    /// The entries of the table that never change.
    slots: BTreeMap<u32, u32>,
    /// Only C and C++ need bridges.
    is_c: bool,
    /// Added when the first call needs it.
    dispatcher: Option<Dispatcher>,
    paths: BTreeMap<CallType, CallPaths>,
}

impl CallRewriter<'_> {
    fn rewrite(
        &mut self,
        function: u32,
        body: &FunctionBody<'_>,
        sites: &[CallSite],
    ) -> Result<()> {
        let locals = self.module.local_count(function, body)?;
        if locals >= MAX_LOCALS {
            return Ok(());
        }
        // Declare one more local, for the pointer.
        let pointer = u32::try_from(locals)?;
        let mut patch = ModulePatch::new(self.module.wasm, body.range());
        patch.add_locals(body, &[wasm_encoder::ValType::I32])?;
        for site in sites {
            let paths = self.paths(site.ty)?;
            // A selector's fallback keeps its frame, which a tail call must not.
            let selector = paths.selector.filter(|_| !site.is_tail_call);
            if let Some(selector) = selector {
                InstructionSink::new(patch.replace(site.instruction.clone())?).call(selector);
            } else if let Some(bridge) = paths.bridge {
                let mut code = InstructionSink::new(patch.replace(site.instruction.clone())?);
                bridge.write_call(code.local_set(pointer), pointer, site.is_tail_call);
            }
        }
        let rewritten = patch.finish_body()?;
        if rewritten.bytes.len() <= MAX_BODY_BYTES {
            self.editor.replace_body(function, rewritten);
        }
        Ok(())
    }

    fn paths(&mut self, ty: CallType) -> Result<CallPaths> {
        if let Some(paths) = self.paths.get(&ty) {
            return Ok(*paths);
        }
        let has_capacity = self.paths.len() < MAX_CALL_TYPES;
        let caller = self.module.signature(ty.index).filter(|_| has_capacity);
        let Some(caller) = caller else { return Ok(CallPaths::default()) };
        let bridge = self.is_c.then(|| self.add_bridge(ty, caller)).transpose()?;
        let selector = self.add_selector(ty.index, caller, bridge)?;
        self.paths.insert(ty, CallPaths { selector, bridge });
        Ok(CallPaths { selector, bridge })
    }

    fn add_bridge(&mut self, ty: CallType, caller: &Signature) -> Result<Bridge> {
        let dispatcher = match &mut self.dispatcher {
            Some(dispatcher) => dispatcher,
            none => none.insert(Dispatcher::add(&mut self.editor, callee_types(self.module))?),
        };
        let function = dispatcher.add_bridge(&mut self.editor, ty.index, caller, ty.uses_result)?;
        let arguments = encoded(&caller.params);
        let with_function = [arguments.as_slice(), &[ValType::FUNCREF]].concat();
        let block_type = self.editor.add_type(&arguments, &with_function);
        Ok(Bridge { function, ty: ty.index, block_type })
    }

    fn add_selector(
        &mut self,
        ty: u32,
        caller: &Signature,
        bridge: Option<Bridge>,
    ) -> Result<Option<u32>> {
        let Some(callees) = KnownCallees::find(self.module, &self.slots, caller) else {
            return Ok(None);
        };
        let params = [encoded(&caller.params), vec![ValType::I32]].concat();
        let selector_type = self.editor.add_type(&params, &encoded(caller.result.as_slice()));
        let pointer = u32::try_from(caller.params.len())?;
        let mut fallback = Function::new([]);
        let code = &mut fallback.instructions();
        callees.push_arguments(code);
        match bridge {
            Some(bridge) => bridge.write_call(code, pointer, false),
            None => {
                code.local_get(pointer).call_indirect(0, ty);
            }
        }
        code.end();
        let name = format!("{}indirect call", exports::GENERATED_PREFIX);
        let fallback = self.editor.add_named_function(name.clone(), selector_type, &fallback);
        Ok(Some(self.editor.add_named_function(name, selector_type, &callees.selector(fallback))))
    }

    /// Exports the functions in the table, so that the host can name the callee of a failed call.
    fn export_names(&mut self) {
        let functions: BTreeSet<_> =
            self.module.table_functions.iter().map(|it| &it.function).collect();
        let named = functions.into_iter().filter_map(|it| self.module.names.get_key_value(it));
        for (function, name) in named.take(MAX_NAMED_CALLEES) {
            let name = &name[..name.floor_char_boundary(MAX_NAME_LEN)];
            let export = format!("{NAME_EXPORT_PREFIX}{function}:{name}");
            self.editor.add_export(&export, ExportKind::Func, *function);
        }
    }
}

impl Bridge {
    /// Writes a call whose arguments are on the operand stack, and whose pointer is in a local.
    fn write_call(self, code: &mut InstructionSink<'_>, pointer: u32, is_tail_call: bool) {
        let expected = RefType { nullable: false, heap_type: HeapType::Concrete(self.ty) };
        code.block(BlockType::FunctionType(self.ty));
        code.block(BlockType::FunctionType(self.block_type));
        code.local_get(pointer).table_get(0).br_on_cast_fail(0, RefType::FUNCREF, expected);
        match is_tail_call {
            true => code.return_call_ref(self.ty),
            false => code.call_ref(self.ty).br(1),
        };
        code.end().drop().local_get(pointer);
        match is_tail_call {
            true => code.return_call(self.function),
            false => code.call(self.function),
        };
        code.end();
    }
}
