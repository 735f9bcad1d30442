//! The steps that make a valid program resumable.

use std::collections::BTreeMap;

use wasm_encoder::{EntityType, ExportKind, Function, ValType};
use wasmparser::{ElementItems, ExternalKind, ValidPayload, Validator, WasmModuleResources};

use super::frames::FrameLayout;
use super::reader::plan_function;
use super::sites::{PollScope, StopAnalysis, is_stop_point};
use super::writer::write_function;
use super::{FROM_C_EXPORT, IMPORT_MODULE, POP_IMPORT, PUSH_IMPORT};
use crate::editor::{ModuleEditor, Renumbering};
use crate::error::{Result, RewriteError};
use crate::index::{ModuleIndex, payloads};
use crate::patch::Immediate;
use crate::validation::FEATURES;
use crate::{exports, snapshots};

/// The most bytes of instrumented code, which is as much as a node accepts for a whole module.
const MAX_CODE_BYTES: usize = 128 << 20;

/// Checks that an image can hold the program's state, and exports its globals. A stop point in the
/// table gets a function that calls it, because only a direct call saves its arguments.
pub fn prepare(module: &ModuleIndex<'_>, is_from_c: bool, polls: PollScope) -> Result<Vec<u8>> {
    let start = module.export(exports::START, ExternalKind::Func);
    let start = start.ok_or(RewriteError::NotResumable("does not export `_start`"))?;
    let has_plain_tables = !module.has_table_initializer
        && module.elements.iter().all(|it| matches!(it.items, ElementItems::Functions(_)));
    if module.has_gc_types || !has_plain_tables || !snapshots::qualifies(module)? {
        let reason = "has state other than one memory and numeric globals, or changes its tables";
        return Err(RewriteError::NotResumable(reason));
    }
    let mut editor = ModuleEditor::new(module);
    editor.strip_custom_sections();
    snapshots::add_exports(module, &mut editor, start);
    if is_from_c {
        editor.add_export(FROM_C_EXPORT, ExportKind::Func, start);
    }
    let mut entries: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for entry in &module.table_functions {
        entries.entry(entry.function).or_default().push(entry.offset);
    }
    let (has_threads, is_anywhere) = (module.imports_shared_memory(), polls == PollScope::Anywhere);
    for (index, import) in
        module.function_imports().filter(|it| is_stop_point(it.1, has_threads, is_anywhere))
    {
        let Some(offsets) = entries.get(&index) else { continue };
        let mut body = Function::new([]);
        for parameter in 0..u32::try_from(module.parameters_of(index)?.len())? {
            body.instructions().local_get(parameter);
        }
        body.instructions().call(index).end();
        let ty = module.functions[index as usize];
        let wrapper = editor.add_named_function(import.name.to_owned(), ty, &body);
        offsets.iter().for_each(|offset| editor.set(*offset, Immediate::Index(wrapper)));
    }
    editor.finish()
}

pub fn add_imports(module: &ModuleIndex<'_>) -> Result<Vec<u8>> {
    module.reject_imports_from(IMPORT_MODULE)?;
    let renumbering = Renumbering { index: module.imported_functions, count: 2 };
    let mut editor = ModuleEditor::new(module);
    editor.renumber(renumbering);
    let (push, pop) =
        (editor.add_type(&[ValType::I64], &[ValType::I32]), editor.add_type(&[], &[ValType::I64]));
    editor.add_import(IMPORT_MODULE, PUSH_IMPORT, EntityType::Function(push));
    editor.add_import(IMPORT_MODULE, POP_IMPORT, EntityType::Function(pop));
    editor.patch_code(|instruction, at, patch| {
        patch.renumber(instruction, at.start, |it| renumbering.apply(it))
    })?;
    editor.finish()
}

/// Rewrites the functions that may stop.
pub fn instrument(module: &ModuleIndex<'_>) -> Result<Vec<u8>> {
    let (stops, layout) = (StopAnalysis::new(module)?, FrameLayout::new(module)?);
    let mut editor = ModuleEditor::new(module);
    let (mut validator, mut slots, mut size) = (Validator::new_with_features(FEATURES), 0, 0);
    for payload in payloads(module.wasm) {
        let ValidPayload::Func(function, body) = validator.payload(&payload?)? else { continue };
        let index = function.index;
        if !stops.may_stop(index) {
            continue;
        }
        let ty =
            function.resources.sub_type_at(function.ty).ok_or(RewriteError::IndexOutOfRange)?;
        let ty = ty.unwrap_func().clone();
        let plan = plan_function(&body, function.into_validator(Default::default()), &stops)?;
        let (body, used) = write_function(index, &plan, &ty, &layout)?;
        (slots, size) = (used.max(slots), size + body.bytes.len());
        if size > MAX_CODE_BYTES {
            return Err(RewriteError::TooComplex);
        }
        editor.replace_body(index, body);
    }
    layout.add_items(&mut editor, slots);
    editor.finish()
}
