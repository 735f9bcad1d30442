//! Decides whether a module's state can be saved, and gives the host access to it. Pure.
//!
//! A snapshot holds one memory and the numeric globals. A module qualifies only if it has no other
//! mutable state: then nothing else has to be saved, or reset between calls.

use wasm_encoder::{Encode, ExportKind, Module, RawSection};
use wasmparser::{ExternalKind, Operator, Parser, Payload, RefType, TypeRef, ValType};
use wasmtime::{ExternType, ModuleExport, Result};

use crate::exports;
use crate::patch::ModulePatch;

/// A mutable global is exported under this prefix and its index.
const GLOBAL_PREFIX: &str = "faasm.global.";
/// An additional name of the initializer, which marks a module that qualifies.
const MARKER: &str = "faasm.snapshot";
/// A module without one of these exports has nothing to run before a snapshot.
const INITIALIZERS: [&str; 4] =
    [exports::SNAPSHOT_INITIALIZE, exports::ZYGOTE, exports::WIZER_INITIALIZE, exports::INITIALIZE];

/// Exports the mutable globals of a valid program. Returns `None` if it does not qualify.
pub fn export_globals(wasm: &[u8]) -> Result<Option<Vec<u8>>> {
    let Some(ModuleState { globals, initializer: Some(initializer), .. }) =
        ModuleState::parse(wasm)?
    else {
        return Ok(None);
    };
    let globals =
        globals.iter().map(|at| (format!("{GLOBAL_PREFIX}{at}"), ExportKind::Global, *at));
    let added: Vec<_> = globals.chain([(MARKER.into(), ExportKind::Func, initializer)]).collect();
    let mut module = Module::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let payload = payload?;
        let Some((id, range)) = payload.as_section() else { continue };
        let mut patch = ModulePatch::new(wasm, range.clone());
        if let Payload::ExportSection(_) = payload {
            patch.increase(range.start, u32::try_from(added.len())?)?;
            let bytes = patch.replace(range.end..range.end)?;
            for (name, kind, index) in &added {
                name.as_str().encode(bytes);
                kind.encode(bytes);
                index.encode(bytes);
            }
        }
        module.section(&RawSection { id, data: &patch.finish()? });
    }
    Ok(Some(module.finish()))
}

#[derive(Default)]
struct ModuleState {
    /// The indices of the mutable globals.
    globals: Vec<u32>,
    initializer: Option<u32>,
    memories: u32,
    is_memory_shared: bool,
    is_memory_exported: bool,
}

impl ModuleState {
    /// Returns `None` if the module has state that a snapshot cannot hold.
    fn parse(wasm: &[u8]) -> Result<Option<Self>> {
        let mut state = Self::default();
        for payload in Parser::new(0).parse_all(wasm) {
            if !state.add(payload?)? {
                return Ok(None);
            }
        }
        let is_reachable = state.is_memory_shared || state.is_memory_exported;
        Ok((state.memories == 1 && is_reachable).then_some(state))
    }

    fn add(&mut self, payload: Payload<'_>) -> Result<bool> {
        match payload {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    match import?.ty {
                        TypeRef::Func(_) => {}
                        TypeRef::Memory(memory) if memory.shared => {
                            self.memories += 1;
                            self.is_memory_shared = true;
                        }
                        _ => return Ok(false),
                    }
                }
            }
            Payload::TableSection(tables) => {
                for table in tables {
                    if table?.ty.element_type != RefType::FUNCREF {
                        return Ok(false);
                    }
                }
            }
            Payload::MemorySection(memories) => {
                for memory in memories {
                    let memory = memory?;
                    self.memories += 1;
                    if memory.memory64 || memory.shared || memory.page_size_log2.is_some() {
                        return Ok(false);
                    }
                }
            }
            Payload::GlobalSection(globals) => {
                for (index, global) in (0..).zip(globals) {
                    let ty = global?.ty;
                    // Even a constant reference may refer to a mutable object.
                    if matches!(ty.content_type, ValType::Ref(_)) {
                        return Ok(false);
                    }
                    self.globals.extend(ty.mutable.then_some(index));
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    let export = export?;
                    if export.name.starts_with(exports::HOST_PREFIX) {
                        return Ok(false);
                    }
                    self.is_memory_exported |=
                        export.name == "memory" && export.kind == ExternalKind::Memory;
                    if export.kind == ExternalKind::Func && INITIALIZERS.contains(&export.name) {
                        self.initializer = Some(export.index);
                    }
                }
                // Most of the work is in the code, which need not be read then.
                return Ok(self.initializer.is_some());
            }
            Payload::CodeSectionEntry(body) => {
                for operator in body.get_operators_reader()? {
                    if self.changes_other_state(&operator?) {
                        return Ok(false);
                    }
                }
            }
            _ => {}
        }
        Ok(true)
    }

    fn changes_other_state(&self, operator: &Operator<'_>) -> bool {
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
            Operator::DataDrop { .. } => !self.is_memory_shared,
            _ => false,
        }
    }
}

/// The exports of a module that qualifies.
pub struct SnapshotExports {
    /// `_faasm_initialize` and `_faasm_main`: the parts of `_start` before and from `main`.
    pub initialize: Option<ModuleExport>,
    pub main: Option<ModuleExport>,
    /// `_faasm_restore`: renews what belongs to a call.
    pub restore: Option<ModuleExport>,
    /// `wizer.initialize`, which is treated like a zygote function.
    pub wizer: Option<ModuleExport>,
    /// The mutable globals, by index.
    pub globals: Vec<(u32, ModuleExport)>,
}

impl SnapshotExports {
    /// Returns `None` if the module does not qualify.
    pub fn of(module: &wasmtime::Module) -> Option<Box<Self>> {
        module.get_export_index(MARKER)?;
        let function = |name| match module.get_export(name) {
            Some(ExternType::Func(_)) => module.get_export_index(name),
            _ => None,
        };
        let globals = module.exports().filter_map(|export| {
            let index = export.name().strip_prefix(GLOBAL_PREFIX)?.parse().ok()?;
            Some((index, module.get_export_index(export.name())?))
        });
        Some(Box::new(Self {
            initialize: function(exports::SNAPSHOT_INITIALIZE),
            main: function(exports::SNAPSHOT_MAIN),
            restore: function(exports::SNAPSHOT_RESTORE),
            wizer: function(exports::WIZER_INITIALIZE),
            globals: globals.collect(),
        }))
    }
}

/// Whether the module exports something that could run before a snapshot.
pub fn has_initializer(module: &wasmtime::Module) -> bool {
    INITIALIZERS.iter().any(|name| module.get_export(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::validate;

    const PROGRAM: &str = r#"(memory (export "memory") 1) (func (export "_faasm_zygote"))"#;

    fn added_exports(parts: &str) -> Option<Vec<String>> {
        let wasm =
            export_globals(&wat::parse_str(format!("(module {parts})")).unwrap()).unwrap()?;
        validate(&wasm).unwrap();
        let names = Parser::new(0).parse_all(&wasm).find_map(|payload| match payload.unwrap() {
            Payload::ExportSection(all) => Some(all.into_iter().map(|it| it.unwrap().name)),
            _ => None,
        });
        Some(names?.filter(|name| name.starts_with("faasm.")).map(str::to_owned).collect())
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
