//! The host's access to a module that [qualifies](faasm_rewrite::snapshots) for snapshots.

use faasm_rewrite::exports;
use faasm_rewrite::snapshots::{GLOBAL_PREFIX, INITIALIZERS, MARKER};
use wasmtime::{ExternType, ModuleExport};

/// The exports of a module that qualifies.
pub struct FunctionSnapshotExports {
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

impl FunctionSnapshotExports {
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
