//! Dynamic loading. Each library is an additional wasm instance that shares the program's memory
//! and function table, following the WebAssembly dynamic linking convention.
//!
//! | file | responsibility |
//! |---|---|
//! | `binding` | Resolving imports and instantiating a library |
//! | `references` | Binding single references at the guest's request |
//! | `symbols` | Symbol lookup by name and by address |
//!
//! As on Linux, the search for files and symbols is done in the guest, by the SDK's equivalent of
//! `ld.so`. Programs from earlier SDKs leave the symbol search to the host, in which a library's own
//! definitions take precedence.
//!
//! A wasm instance cannot be freed before the call completes. A library that the program has closed
//! therefore stays loaded, and its data is reset if it is opened again.

mod binding;
mod error;
mod references;
mod symbols;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_rewrite::exports::FUNCTION_TABLE;
use faasm_rewrite::libraries::{LibraryRequirements, data_segments};
use faasm_types::id::BlobHash;
use faasm_util::quota::{MappingPermit, MappingQuota};
use futures_util::FutureExt;
use wasmtime::{AsContextMut, Instance, Ref, Result, Table, Tag};

use self::references::{ResolveOutcome, SymbolReference};
use super::activity::WaitKind;
use super::host::guest;
use super::host::waits::{block_for, suspend};
use super::inspection::symbols::ModuleLines;
use super::loader::ModuleLoader;
use super::module::{ReadyModule, shared_memory};
use super::{Guest, InstanceState};
use crate::platform_waits::PlatformWaitGuard;
pub use binding::{BindOptions, bind};
pub use error::LibraryError;
pub use symbols::{SymbolScope, calling_library, find, symbol_at};

/// The maximum number of libraries per instance. Each also counts towards [`MAX_NODE_LIBRARIES`].
const MAX_LIBRARIES: usize = 256;
/// The maximum number of libraries loaded by all instances on a node. One user can load half.
pub const MAX_NODE_LIBRARIES: usize = 16_384;
/// In bytes.
pub const MAX_LIBRARY_SIZE: usize = 64 << 20;
/// Libraries larger than this many bytes are hashed off the guest workers.
const MAX_INLINE_HASH: usize = 256 << 10;

/// The inner error is the message for `dlerror`; the outer error fails the call.
pub type LibraryResult<T> = Result<Result<T, LibraryError>>;

/// The libraries of one instance.
pub struct LoadedLibraries {
    modules: Arc<ModuleLoader>,
    /// Counts the libraries of all instances on the node.
    permits: Arc<MappingQuota>,
    /// The main program, once it is instantiated.
    pub program: Option<Instance>,
    pub program_lines: ModuleLines,
    loaded: Vec<LoadedLibrary>,
    /// The table index of each known function, keyed by its raw `funcref`.
    table_slots: HashMap<usize, u32>,
    /// Whether `table_slots` includes the program's functions.
    is_program_indexed: bool,
    /// Whether the lookup of a symbol has added its function to the table.
    has_added_function: bool,
    /// Symbols that always resolve to the program's definition: its stubs for the libraries that it
    /// was linked against, and its copies of their data.
    linked: HashSet<String>,
    /// Exception tags that the program does not define.
    tags: HashMap<String, Tag>,
    /// The number of globals, tags and stubs that the host has created for libraries.
    host_objects: usize,
    /// The message for `dlerror`.
    pub last_error: String,
}

struct LoadedLibrary {
    hash: BlobHash,
    module: Arc<ReadyModule>,
    requirements: LibraryRequirements,
    /// Whether instantiation was attempted, successfully or not.
    bind_attempted: bool,
    bound: Option<SymbolProvider>,
    /// Its own entries in the function table.
    table_range: Range<u64>,
    /// Indices of its direct dependencies.
    dependencies: Vec<usize>,
    /// Whether its symbols are in the global scope, as with `RTLD_GLOBAL`.
    is_global: bool,
    /// Empty unless the guest resolves its symbols.
    references: Vec<SymbolReference>,
    _permit: MappingPermit,
}

/// The program or one of its libraries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkedObject {
    Program,
    Library(usize),
}

/// An instance that exports symbols: the program or a library.
#[derive(Debug, Clone, Copy)]
struct SymbolProvider {
    instance: Instance,
    /// The address of its data. 0 for the program, whose addresses are absolute.
    memory_base: u32,
    /// The library's index, or `None` for the program.
    library: Option<usize>,
}

impl LoadedLibraries {
    pub(super) fn loader(&self) -> Arc<ModuleLoader> {
        self.modules.clone()
    }

    pub fn new(modules: Arc<ModuleLoader>, permits: Arc<MappingQuota>) -> Self {
        Self {
            modules,
            permits,
            program: None,
            program_lines: None,
            loaded: Vec::new(),
            table_slots: HashMap::new(),
            is_program_indexed: false,
            has_added_function: false,
            linked: HashSet::new(),
            tags: HashMap::new(),
            host_objects: 0,
            last_error: String::new(),
        }
    }

    /// Returns an empty set for another thread of the same call.
    pub fn sibling(&self) -> Self {
        let program_lines = self.program_lines.clone();
        Self { program_lines, ..Self::new(self.modules.clone(), self.permits.clone()) }
    }

    /// Whether the call has left the instance and its function table as they were created.
    pub fn is_unused(&self) -> bool {
        self.loaded.is_empty() && !self.is_program_indexed && self.host_objects == 0
    }

    /// Names what an image of the program's memory and globals would lack.
    pub fn outside_image(&self) -> Option<&'static str> {
        let Self {
            loaded,
            has_added_function,
            // The node and the instantiation provide these.
            modules: _,
            permits: _,
            program: _,
            program_lines: _,
            // An index of the table, which is built on demand.
            table_slots: _,
            is_program_indexed: _,
            // These exist only together with a library.
            linked: _,
            tags: _,
            host_objects: _,
            // The SDK takes it right after the failure.
            last_error: _,
        } = self;
        let library = (!loaded.is_empty()).then_some("a loaded shared library");
        library.or(has_added_function.then_some("a function pointer from dlsym"))
    }

    pub fn requirements(&self, library: usize) -> Option<&LibraryRequirements> {
        self.loaded.get(library).map(|it| &it.requirements)
    }

    /// The instances of the program and of its libraries.
    pub fn instances(&self) -> Vec<Instance> {
        let libraries = self.loaded.iter().filter_map(|it| Some(it.bound?.instance));
        self.program.into_iter().chain(libraries).collect()
    }

    /// The modules of the libraries.
    pub fn modules(&self) -> impl Iterator<Item = &ReadyModule> {
        self.loaded.iter().map(|it| &*it.module)
    }

    /// Returns a library's symbol references, encoded for the guest.
    pub fn encoded_references(&self, library: usize) -> Option<String> {
        self.loaded.get(library).map(|it| references::encode(&it.references))
    }

    /// Returns `None` for a library that has not been instantiated.
    fn provider(&self, object: LinkedObject) -> Option<SymbolProvider> {
        match object {
            LinkedObject::Program => {
                Some(SymbolProvider { instance: self.program?, memory_base: 0, library: None })
            }
            LinkedObject::Library(library) => self.loaded.get(library)?.bound,
        }
    }

    /// Adds a library and its dependencies to the global scope.
    pub fn make_global(&mut self, library: usize) {
        for provider in self.local_scope(Some(library)) {
            if let Some(shared) = provider.library.and_then(|index| self.loaded.get_mut(index)) {
                shared.is_global = true;
            }
        }
    }

    /// Removes a library from the global scope. Libraries that depend on it still find its symbols.
    pub fn make_local(&mut self, library: usize) {
        if let Some(library) = self.loaded.get_mut(library) {
            library.is_global = false;
        }
    }

    /// Makes all later lookups of `name` prefer the program's definition.
    pub fn prefer_program_symbol(&mut self, name: String) {
        if self.linked.len() < binding::MAX_HOST_OBJECTS {
            self.linked.insert(name);
        }
    }

    /// Takes a permit for one more library. Returns `None` at the instance's or the user's limit.
    fn try_reserve(&self, user: &str) -> Option<MappingPermit> {
        (self.loaded.len() < MAX_LIBRARIES).then(|| self.permits.try_acquire(user)).flatten()
    }

    /// Returns the lookup order: the program, the global libraries, and then the local scope of
    /// `library`.
    fn scope(&self, library: Option<usize>) -> Vec<SymbolProvider> {
        let shared = self.loaded.iter().filter(|it| it.is_global).filter_map(|it| it.bound);
        let program = self.provider(LinkedObject::Program);
        program.into_iter().chain(shared).chain(self.local_scope(library)).collect()
    }

    /// Returns a library and its transitive dependencies, in breadth-first order.
    fn local_scope(&self, library: Option<usize>) -> Vec<SymbolProvider> {
        let mut order: Vec<usize> = library.into_iter().collect();
        let mut next = 0;
        while let Some(index) = order.get(next).copied() {
            let needed = self.loaded.get(index).into_iter().flat_map(|it| &it.dependencies);
            for library in needed {
                if !order.contains(library) {
                    order.push(*library);
                }
            }
            next += 1;
        }
        order.iter().filter_map(|index| self.loaded.get(*index)?.bound).collect()
    }
}

/// Points a reference, given as a library and an index, at the symbol `name` of `object`. Without
/// an object, the reference becomes null.
pub fn resolve(
    caller: &mut Guest<'_>,
    reference: (usize, usize),
    object: Option<LinkedObject>,
    name: &str,
) -> Result<ResolveOutcome, LibraryError> {
    let provider =
        |object| caller.data().libraries.provider(object).ok_or(LibraryError::UnknownLibrary);
    let provider = object.map(provider).transpose()?;
    references::resolve(caller, reference, provider, name)
}

/// Compiles a library unless it is cached, and returns its index. None of its code runs yet.
pub async fn load(caller: &mut Guest<'_>, bytes: Vec<u8>) -> LibraryResult<usize> {
    if caller.data().thread.is_some() {
        return Ok(Err(LibraryError::ThreadedProgram));
    }
    let requirements = match LibraryRequirements::parse(&bytes) {
        Ok(requirements) => requirements,
        Err(reason) => return Ok(Err(reason.into())),
    };
    let (hash, bytes) = hash_library(caller, bytes).await?;
    let modules = caller.data().libraries.modules.clone();
    let module = match modules.cached(&hash) {
        Some(ready) => ready,
        None => {
            let user = caller.data().call.key.user.clone();
            let load = Box::pin(modules.load_library(&user, hash, bytes));
            let _exempt = PlatformWaitGuard::storage(caller.data());
            match block_for(caller, WaitKind::Data, load).await {
                Ok(ready) => ready,
                Err(error) => return Ok(Err(error.into())),
            }
        }
    };
    if shared_memory(&module.module).is_some() {
        return Ok(Err(LibraryError::ThreadedLibrary));
    }
    let module = match modules.has_pool(caller.engine()) {
        true => module,
        false => match suspend(caller, Box::pin(modules.without_pool(&module))).await {
            Ok(ready) => ready,
            Err(error) => return Ok(Err(error.into())),
        },
    };
    let resources = module.module.resources_required();
    if resources.num_memories > 0 || resources.num_tables > 0 {
        return Ok(Err(LibraryError::OwnMemoryOrTable));
    }
    let InstanceState { libraries, call, .. } = caller.data_mut();
    // Reuse the entry of an earlier load that failed before instantiation.
    let is_unbound = |it: &LoadedLibrary| it.hash == hash && !it.bind_attempted;
    if let Some(existing) = libraries.loaded.iter().position(is_unbound) {
        return Ok(Ok(existing));
    }
    let Some(permit) = libraries.try_reserve(call.key.user.as_str()) else {
        return Ok(Err(LibraryError::TooManyLibraries {
            call: MAX_LIBRARIES,
            user: MAX_NODE_LIBRARIES / 2,
        }));
    };
    libraries.loaded.push(LoadedLibrary {
        hash,
        module,
        requirements,
        bind_attempted: false,
        bound: None,
        table_range: 0..0,
        dependencies: Vec::new(),
        is_global: false,
        references: Vec::new(),
        _permit: permit,
    });
    Ok(Ok(libraries.loaded.len() - 1))
}

/// Restores the initial data of a closed library. Returns `false` if `bytes` is a different
/// library.
pub async fn reset_data(caller: &mut Guest<'_>, library: usize, bytes: Vec<u8>) -> Result<bool> {
    let (hash, bytes) = hash_library(caller, bytes).await?;
    let existing = caller.data().libraries.loaded.get(library).filter(|it| it.hash == hash);
    let layout = existing.and_then(|it| Some((it.bound?, it.requirements.memory_size)));
    let Some((provider, size)) = layout else { return Ok(false) };
    let Some(data) = data_segments(&bytes) else { return Ok(false) };
    guest::fill_zeros(caller, provider.memory_base, size).await?;
    for (offset, segment) in data {
        guest::write_large(caller, provider.memory_base.wrapping_add(offset), segment).await?;
    }
    Ok(true)
}

async fn hash_library(caller: &mut Guest<'_>, bytes: Vec<u8>) -> Result<(BlobHash, Bytes)> {
    let bytes = Bytes::from(bytes);
    if bytes.len() <= MAX_INLINE_HASH {
        return Ok((BlobHash::of(&bytes), bytes));
    }
    let modules = caller.data().libraries.modules.clone();
    Ok((suspend(caller, modules.hash(bytes.clone())).await?, bytes))
}

/// Returns the program's function table, which its libraries share.
fn function_table(caller: &mut Guest<'_>) -> Result<Table, LibraryError> {
    let program = caller.data().libraries.program;
    let table = program.and_then(|it| it.get_table(caller.as_context_mut(), FUNCTION_TABLE));
    table.ok_or(LibraryError::NoFunctionTable)
}

/// Adds `count` slots to a table, and returns the index of the first.
fn grow_table(caller: &mut Guest<'_>, table: Table, count: u64, value: Ref) -> Result<u64> {
    let grown = table.grow_async(caller.as_context_mut(), count, value).now_or_never();
    grown.expect("the limiter never makes a table wait")
}
