//! A compiled module with its imports resolved and its exports looked up.

use std::sync::{Arc, OnceLock};

use faasm_rewrite::exports;
use faasm_types::errno::CallError;
use faasm_util::memfd::PAGE;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};
use wasmtime::{ExternType, InstancePre, Linker, MemoryType, Module, ModuleExport};

use super::ModuleError;
use super::inspection::symbols::ModuleLines;
use super::memory::reset::InitialPages;
use super::pool::{ModuleSlots, PoolSlot};
use super::snapshots::FunctionSnapshotExports;
use super::state::InstanceState;
use super::termination::unknown_import;

/// The exports that the runtime uses, if the module has them.
pub struct ModuleExports {
    /// `_start`: a command's entry point.
    pub start: Option<ModuleExport>,
    /// `_initialize`: a reactor's constructors.
    pub initialize: Option<ModuleExport>,
    /// `__wasm_call_ctors`: a command's constructors.
    pub constructors: Option<ModuleExport>,
    /// `_faasm_zygote`: the one-time initializer, unless the constructors call it.
    pub zygote: Option<ModuleExport>,
    /// `main`, which is used if there is no `_start`.
    pub main: Option<ModuleExport>,
    pub table: Option<ModuleExport>,
    pub memory: Option<ModuleExport>,
    /// `wasi_thread_start`: the entry point of new threads.
    pub thread_start: Option<ModuleExport>,
    pub flush: Option<ModuleExport>,
    /// `_faasm_begins_in_pwd`: the libc starts in the working directory, and so passes absolute
    /// paths.
    pub uses_absolute_paths: bool,
    /// `_faasm_stack_size`: the program declares the bounds of its C stack.
    pub has_stack_bounds: bool,
    /// `_faasm_turn`: the module handles the messages of an actor.
    pub is_actor: bool,
    /// Present if the module supports snapshots.
    pub snapshot: Option<Box<FunctionSnapshotExports>>,
}

/// How a module's imports are resolved.
pub enum ModuleImports {
    /// All instances share the same imports.
    Plain(InstancePre<InstanceState>),
    /// The linker's functions, and a shared memory of this type for each call.
    Threaded(Box<Linker<InstanceState>>, MemoryType),
    /// An import cannot be provided, so every call fails with this error.
    Unknown(CallError),
}

/// A module that can be instantiated.
pub struct ReadyModule {
    pub imports: ModuleImports,
    pub module: Module,
    pub exports: ModuleExports,
    pub lines: ModuleLines,
    /// The initial size of the largest memory, in bytes.
    pub initial_bytes: u64,
    /// The number of memories after the first.
    pub extra_memories: u32,
    /// The initial memory contents, in the warm pool, where instances must clean their memory.
    pub initial_pages: Option<InitialPages>,
    /// Set if its engine has a pool.
    pub slots: Option<ModuleSlots>,
    /// The same module in the warm pool, if it is eligible.
    pub warm: Option<Arc<ReadyModule>>,
    /// The same module in the engine without a pool, once an instance has needed it.
    pub without_pool: OnceCell<Arc<ReadyModule>>,
    /// Bytes of its code and data in memory.
    pub size: usize,
    /// Set once the initial memory is in in-memory files, which stay open as long as the module.
    pub image_permit: OnceLock<OwnedSemaphorePermit>,
}

impl ReadyModule {
    /// Resolves the imports. An unknown function traps when it is called; any other unknown import
    /// makes every call fail. Both errors name the import.
    pub fn new(
        linker: &Linker<InstanceState>,
        module: &Module,
        lines: ModuleLines,
    ) -> Result<Self, ModuleError> {
        let range = module.image_range();
        let size = (range.end as usize).saturating_sub(range.start as usize)
            + lines.as_ref().map_or(0, |it| it.len());
        let exports = ModuleExports::of(module);
        let imports = match unsupported_import(module) {
            Some(error) => ModuleImports::Unknown(error),
            None => resolve(linker, module).map_err(|error| {
                ModuleError::Invalid(format!("failed to link its imports: {error:#}"))
            })?,
        };
        let (initial_pages, warm, without_pool) = Default::default();
        let module = module.clone();
        let resources = module.resources_required();
        let extra_memories = resources.num_memories.saturating_sub(1);
        let pages = match &imports {
            ModuleImports::Threaded(_, memory) => memory.minimum(),
            _ => resources.max_initial_memory_size.unwrap_or(0),
        };
        Ok(Self {
            imports,
            module,
            exports,
            lines,
            initial_bytes: pages.saturating_mul(PAGE),
            extra_memories,
            initial_pages,
            slots: None,
            warm,
            without_pool,
            size,
            image_permit: OnceLock::new(),
        })
    }

    /// Whether dropping the last reference to this module would close a descriptor.
    pub fn has_unused_image(self: &Arc<Self>) -> bool {
        let warm = self.warm.as_ref();
        let mut variants = [Some(self), warm, self.without_pool.get()].into_iter().flatten();
        Arc::strong_count(self) == 1
            && variants.any(|it| it.image_permit.get().is_some() && Arc::strong_count(it) == 1)
    }

    /// Makes instances clean their memory, as the warm pool requires.
    pub fn with_cleaning(mut self) -> Self {
        if let Some(ExternType::Memory(memory)) = self.module.get_export("memory") {
            let bytes = memory.minimum().saturating_mul(memory.page_size());
            let initial_pages = InitialPages::new(usize::try_from(bytes).unwrap_or(usize::MAX));
            self.size += initial_pages.size();
            self.initial_pages = Some(initial_pages);
        }
        self
    }

    /// Takes a slot of the warm pool, or else of the cold one, and returns the module for that pool.
    pub fn take_slot(self: &Arc<Self>) -> Option<(Arc<Self>, PoolSlot)> {
        let mut variants = self.warm.iter().chain([self]);
        variants.find_map(|module| {
            let slot = module.slots.as_ref()?.try_acquire()?;
            Some((module.clone(), slot))
        })
    }
}

/// The type of the imported shared memory, if the module uses threads.
pub fn shared_memory(module: &Module) -> Option<MemoryType> {
    module.imports().find_map(|import| import.ty().memory().filter(|it| it.is_shared()).cloned())
}

fn resolve(linker: &Linker<InstanceState>, module: &Module) -> wasmtime::Result<ModuleImports> {
    let mut linker = linker.clone();
    linker.define_unknown_imports_as_traps(module)?;
    Ok(match shared_memory(module) {
        Some(memory) => ModuleImports::Threaded(Box::new(linker), memory),
        None => ModuleImports::Plain(linker.instantiate_pre(module)?),
    })
}

/// The error for the first import that is neither a function nor a shared memory. The host provides
/// no other kinds.
fn unsupported_import(module: &Module) -> Option<CallError> {
    let is_supported = |ty: ExternType| match ty {
        ExternType::Memory(memory) => memory.is_shared(),
        other => other.func().is_some(),
    };
    let unknown = module.imports().find(|import| !is_supported(import.ty()))?;
    Some(unknown_import(unknown.module(), unknown.name()))
}

impl ModuleExports {
    fn of(module: &Module) -> Self {
        let function = |name| match module.get_export(name) {
            Some(ExternType::Func(_)) => module.get_export_index(name),
            _ => None,
        };
        let table = match module.get_export(exports::FUNCTION_TABLE) {
            Some(ExternType::Table(_)) => module.get_export_index(exports::FUNCTION_TABLE),
            _ => None,
        };
        let memory = match module.get_export("memory") {
            Some(ExternType::Memory(_)) => module.get_export_index("memory"),
            _ => None,
        };
        Self {
            start: function(exports::START),
            initialize: function(exports::INITIALIZE),
            constructors: function(exports::CONSTRUCTORS),
            zygote: function(exports::ZYGOTE)
                .filter(|_| module.get_export(exports::RUNS_ZYGOTE).is_none()),
            main: function(exports::MAIN).or_else(|| function(exports::MAIN_VOID)),
            table,
            memory,
            thread_start: function(exports::THREAD_START),
            flush: function(exports::FLUSH),
            uses_absolute_paths: module.get_export(exports::BEGINS_IN_PWD).is_some(),
            has_stack_bounds: module.get_export(exports::STACK_SIZE).is_some(),
            is_actor: function(exports::ACTOR_TURN).is_some(),
            snapshot: FunctionSnapshotExports::of(module),
        }
    }
}
