//! Decides whether a module's state can be saved, and gives the host access to it.
//!
//! A snapshot holds one memory and the numeric globals. A module qualifies only if it has no other
//! mutable state: then nothing else has to be saved, or reset between calls.

use wasm_encoder::ExportKind;
use wasmparser::{ExternalKind, Operator, RefType, TypeRef};

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::exports;
use crate::index::ModuleIndex;

/// A mutable global is exported under this prefix and its index.
pub const GLOBAL_PREFIX: &str = "faasm.global.";
/// An additional name of the initializer or message handler, which marks a module that qualifies.
pub const MARKER: &str = "faasm.snapshot";
/// A module without one of these exports has nothing to run before a snapshot.
pub const INITIALIZERS: [&str; 4] =
    [exports::SNAPSHOT_INITIALIZE, exports::ZYGOTE, exports::WIZER_INITIALIZE, exports::INITIALIZE];

/// Exports the mutable globals of a valid program. Returns `None` if it does not qualify.
pub(crate) fn export_globals(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    let mut functions = module.exports.iter().filter(|it| it.kind == ExternalKind::Func);
    let is_entry = |name| INITIALIZERS.contains(&name) || name == exports::ACTOR_TURN;
    let Some(entry) = functions.rfind(|it| is_entry(it.name)) else {
        return Ok(None);
    };
    if !qualifies(module)? {
        return Ok(None);
    }
    let mut editor = ModuleEditor::new(module);
    add_exports(module, &mut editor, entry.index);
    editor.finish().map(Some)
}

/// Exports the mutable globals, and the function `entry` as the marker.
pub(crate) fn add_exports(module: &ModuleIndex<'_>, editor: &mut ModuleEditor<'_>, entry: u32) {
    for (index, _) in (0..).zip(&module.globals).filter(|(_, (_, global))| global.ty.mutable) {
        editor.add_export(&format!("{GLOBAL_PREFIX}{index}"), ExportKind::Global, index);
    }
    editor.add_export(MARKER, ExportKind::Func, entry);
}

/// Whether a snapshot can hold all of the module's state.
pub(crate) fn qualifies(module: &ModuleIndex<'_>) -> Result<bool> {
    let [memory] = module.memories[..] else { return Ok(false) };
    let is_shared = module.imports_shared_memory();
    let is_plain = !memory.memory64 && !memory.shared && memory.page_size_log2.is_none();
    let is_supported = |ty| match ty {
        TypeRef::Memory(_) => is_shared,
        other => matches!(other, TypeRef::Func(_)),
    };
    Ok((is_shared || (is_plain && module.export("memory", ExternalKind::Memory).is_some()))
        && module.imports.iter().all(|it| is_supported(it.ty))
        && module.tables.iter().all(|it| it.element_type == RefType::FUNCREF)
        // Even a constant reference may refer to a mutable object.
        && !module.has_reference_global()
        && !module.exports.iter().any(|it| it.name.starts_with(exports::HOST_PREFIX))
        && !module.has_instruction(|it| changes_other_state(it, is_shared))?)
}

fn changes_other_state(operator: &Operator<'_>, is_memory_shared: bool) -> bool {
    match operator {
        Operator::TableSet { .. }
        | Operator::TableGrow { .. }
        | Operator::TableFill { .. }
        | Operator::TableCopy { .. }
        | Operator::TableInit { .. }
        | Operator::ElemDrop { .. }
        | Operator::ArrayNewElem { .. }
        | Operator::ArrayInitElem { .. } => true,
        // Every instance with threads drops its data when it starts, and none is reused.
        Operator::DataDrop { .. } => !is_memory_shared,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::validate;

    const PROGRAM: &str = r#"(memory (export "memory") 1) (func (export "_faasm_zygote"))"#;

    fn added_exports(parts: &str) -> Option<Vec<String>> {
        let wasm = wat::parse_str(format!("(module {parts})")).unwrap();
        let wasm = export_globals(&ModuleIndex::parse(&wasm).unwrap()).unwrap()?;
        validate(&wasm).unwrap();
        let names = ModuleIndex::parse(&wasm).unwrap().exports.into_iter().map(|it| it.name);
        Some(names.filter(|name| name.starts_with("faasm.")).map(str::to_owned).collect())
    }

    #[test]
    fn the_mutable_globals_are_exported() {
        let globals = "(global (mut i32) (i32.const 1)) (global i32 (i32.const 2))
            (global (mut f64) (f64.const 3))";
        assert_eq!(
            added_exports(&format!("{PROGRAM} {globals}")).unwrap(),
            ["faasm.global.0", "faasm.global.2", MARKER]
        );
    }

    #[test]
    fn a_module_with_other_state_does_not_qualify() {
        assert_eq!(added_exports(r#"(memory (export "memory") 1) (func (export "_start"))"#), None);
        assert_eq!(added_exports(r#"(memory 1) (func (export "_faasm_zygote"))"#), None);
        for part in [
            "(memory 1)",
            "(table 1 externref)",
            "(global (mut funcref) (ref.null func))",
            "(table 1 funcref) (func (table.set (i32.const 0) (ref.null func)))",
            "(table 1 funcref) (func (drop (table.grow (ref.null func) (i32.const 1))))",
            r#"(data $d "x") (func (data.drop $d))"#,
            r#"(func (export "faasm.snapshot"))"#,
        ] {
            assert_eq!(added_exports(&format!("{PROGRAM} {part}")), None, "{part}");
        }
    }
}
