//! Assembles the instrumented module.

use rayon::prelude::*;
use wasm_encoder::{BranchHints, ConstExpr, EntityType, ValType};

use super::bulk::BulkOperation;
use super::call_costs::CallCosts;
use super::function::FunctionInstrumenter;
use super::layout::{
    BUDGET, BUDGET_EXPORT, CHECK_IMPORT, IMPORT_MODULE, INTEGER_SLOTS, Layout, YIELD_IMPORT,
};
use crate::editor::ModuleEditor;
use crate::error::{Result, RewriteError};
use crate::exports::GENERATED_PREFIX;
use crate::index::ModuleIndex;
use crate::resumable::{POLL_EXPORT, STATE_EXPORT};
use crate::validation::validate;

/// Returns the module with safepoints, or `None` if it has no code. Fails if it is invalid.
pub fn add_safepoints(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    // An index that is out of range in the original could refer to an added item.
    validate(module.wasm)?;
    module.reject_imports_from(IMPORT_MODULE)?;
    if module.exports.iter().any(|it| it.name == BUDGET_EXPORT) {
        return Err(RewriteError::ReservedExport(BUDGET_EXPORT));
    }
    if module.bodies.is_empty() {
        return Ok(None);
    }
    let layout = Layout::new(module);
    let calls = CallCosts::new(module.imported_functions, &module.bodies)?;
    let unwinding =
        [STATE_EXPORT, POLL_EXPORT].map(|it| module.export(it, wasmparser::ExternalKind::Global));
    let instrumenter = FunctionInstrumenter { wasm: module.wasm, layout, calls, unwinding };
    let indices = module.imported_functions..u32::try_from(module.functions.len())?;
    let functions = indices.clone().into_par_iter().zip(&module.bodies);
    let functions =
        functions.map(|(index, body)| instrumenter.instrument(module.parameters_of(index)?, body));
    let functions = functions.collect::<Result<Vec<_>>>()?;

    let mut editor = ModuleEditor::new(module);
    editor.strip_custom_sections();
    editor.renumber(layout.renumbering);
    add_functions(&mut editor, &layout, functions.iter().any(|it| it.uses_bulk_functions));
    editor.add_exported_global(BUDGET_EXPORT, BUDGET.cast_signed());
    for slot in 0..functions.iter().map(|it| it.slots).max().unwrap_or(0) {
        match slot {
            0..INTEGER_SLOTS => editor.add_global(ValType::I64, &ConstExpr::i64_const(0)),
            _ => editor.add_global(ValType::V128, &ConstExpr::v128_const(0)),
        };
    }
    let mut hints = BranchHints::new();
    for (index, function) in indices.zip(functions) {
        if !function.hints.is_empty() {
            hints.function_hints(layout.renumbering.apply(index), function.hints);
        }
        editor.replace_body(index, function.body);
    }
    editor.branch_hints = Some(hints);
    editor.finish().map(Some)
}

/// Adds the imports and the generated functions, in the order of the layout.
fn add_functions(editor: &mut ModuleEditor<'_>, layout: &Layout, uses_bulk_functions: bool) {
    let (check_type, poll_type) =
        (editor.add_type(&[], &[ValType::I32]), editor.add_type(&[], &[]));
    editor.add_import(IMPORT_MODULE, CHECK_IMPORT, EntityType::Function(check_type));
    editor.add_import(IMPORT_MODULE, YIELD_IMPORT, EntityType::Function(poll_type));
    editor.add_function(poll_type, &layout.poll_function());
    editor.rename(layout.poll, format!("{GENERATED_PREFIX}poll"));
    if uses_bulk_functions {
        let ty = editor.add_type(&[ValType::I32; 3], &[]);
        let small = BulkOperation::ALL.map(|it| (it, it.function(layout)));
        let general = BulkOperation::ALL.map(|it| (it, it.general_function(layout)));
        for (index, (operation, body)) in (layout.poll + 1..).zip(small.iter().chain(&general)) {
            editor.add_function(ty, body);
            editor.rename(index, operation.name().to_owned());
        }
    }
}
