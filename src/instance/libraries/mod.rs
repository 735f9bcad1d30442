//! Dynamic loading. Each library is an additional wasm instance that shares the program's memory
//! and function table, following the WebAssembly dynamic linking convention.
//!
//! | file | responsibility |
//! |---|---|
//! | `about` | Parsing a library's `dylink` section and data segments |
//! | `own_calls` | Binding a library's calls to its own functions before compilation |
//! | `binding` | Resolving imports and instantiating a library |
//! | `names` | Symbol lookup by name and by address |
//!
//! A wasm instance cannot be freed before the call completes. A library that the program has closed
//! therefore stays loaded, and its data is reset if it is opened again.

mod about;
mod binding;
mod names;
mod own_calls;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use wasmtime::{AsContextMut, Caller, Instance, Tag};

pub use about::LibraryNeeds;
pub use binding::{LibraryPlace, bind};
pub use names::{SymbolScope, about, find};
pub use own_calls::bound;

use super::InstanceState;
use super::host::calls::waiting;
use super::host::guest;
use super::host::waits::away;
use super::loader::ModuleLoader;
use super::module::{ReadyModule, shared_memory};
use crate::budget::ByteBudget;
use crate::id::BlobHash;

/// The maximum number of libraries per instance. Each also counts towards [`MAX_NODE_LIBRARIES`].
const MAX_LIBRARIES: usize = 256;
/// The maximum number of libraries loaded by all instances on a node.
pub const MAX_ALL: u32 = 8_192;
/// In bytes.
pub const MAX_SIZE: usize = 64 << 20;
/// Libraries larger than this many bytes are hashed off the guest workers.
const LONG: usize = 256 << 10;

/// Each thread has its own function table, which would lack the entries that a library adds to
/// another thread's.
const WITH_THREADS: &str = "a program built with -pthread or -fopenmp cannot load libraries; \
                            link the library statically, or build the program without threads";

/// The inner error is the message for `dlerror`; the outer error fails the call.
pub type LibraryResult<T> = wasmtime::Result<Result<T, String>>;

/// The libraries of one instance.
pub struct LoadedLibraries {
    modules: Arc<ModuleLoader>,
    /// Counts the libraries of all instances on the node.
    places: Arc<ByteBudget>,
    /// The main program, once it is instantiated.
    pub program: Option<Instance>,
    loaded: Vec<LoadedLibrary>,
    /// The table index of each known function, keyed by its raw `funcref`.
    slots: HashMap<usize, u32>,
    /// Whether `table_slots` includes the program's functions.
    knows_program: bool,
    /// Symbols that always resolve to the program's definition: its stubs for the libraries that it
    /// was linked against, and its copies of their data.
    linked: HashSet<String>,
    /// Exception tags that the program does not define.
    tags: HashMap<String, Tag>,
    /// The number of globals, tags and stubs that the host has created for libraries.
    values: usize,
    /// The message for `dlerror`.
    pub said: String,
}

struct LoadedLibrary {
    hash: BlobHash,
    module: Arc<ReadyModule>,
    needs: LibraryNeeds,
    /// Whether instantiation was attempted, successfully or not.
    tried: bool,
    bound: Option<Provider>,
    /// Indices of its direct dependencies.
    libraries: Vec<usize>,
    /// Whether its symbols are in the global scope, as with `RTLD_GLOBAL`.
    shared: bool,
}

/// An instance that exports symbols: the program or a library.
#[derive(Debug, Clone, Copy)]
struct Provider {
    instance: Instance,
    /// The address of its data. 0 for the program, whose addresses are absolute.
    memory: u32,
    /// The library's index, or `None` for the program.
    library: Option<usize>,
}

impl LoadedLibraries {
    pub fn new(modules: Arc<ModuleLoader>, places: Arc<ByteBudget>) -> Self {
        Self {
            modules,
            places,
            program: None,
            loaded: Vec::new(),
            slots: HashMap::new(),
            knows_program: false,
            linked: HashSet::new(),
            tags: HashMap::new(),
            values: 0,
            said: String::new(),
        }
    }

    /// Returns an empty set for another thread of the same call.
    pub fn sibling(&self) -> Self {
        Self::new(self.modules.clone(), self.places.clone())
    }

    pub fn needs(&self, library: usize) -> Option<&LibraryNeeds> {
        self.loaded.get(library).map(|it| &it.needs)
    }

    /// Adds a library and its dependencies to the global scope.
    pub fn share(&mut self, library: usize) {
        for provider in self.own_scope(Some(library)) {
            if let Some(shared) = provider.library.and_then(|at| self.loaded.get_mut(at)) {
                shared.shared = true;
            }
        }
    }

    /// Removes a library from the global scope. Libraries that depend on it still find its symbols.
    pub fn hide(&mut self, library: usize) {
        if let Some(library) = self.loaded.get_mut(library) {
            library.shared = false;
        }
    }

    /// Makes all later lookups of `name` prefer the program's definition.
    pub fn link(&mut self, name: String) {
        if self.linked.len() < binding::MAX_VALUES {
            self.linked.insert(name);
        }
    }

    /// Takes a permit for one more library. Returns `false` at the instance's or the node's limit.
    fn takes_place(&self) -> bool {
        self.loaded.len() < MAX_LIBRARIES && self.places.take(1)
    }

    /// Returns the lookup order: the program, the global libraries, and then the local scope of
    /// `library`.
    fn scope(&self, library: Option<usize>) -> Vec<Provider> {
        let shared = self.loaded.iter().filter(|it| it.shared).filter_map(|it| it.bound);
        let whole = |instance| Provider { instance, memory: 0, library: None };
        let program = self.program.map(whole);
        program.into_iter().chain(shared).chain(self.own_scope(library)).collect()
    }

    /// Returns a library and its transitive dependencies, in breadth-first order.
    fn own_scope(&self, library: Option<usize>) -> Vec<Provider> {
        let mut order: Vec<usize> = library.into_iter().collect();
        let mut next = 0;
        while let Some(at) = order.get(next).copied() {
            let needed = self.loaded.get(at).into_iter().flat_map(|it| &it.libraries);
            for library in needed {
                if !order.contains(library) {
                    order.push(*library);
                }
            }
            next += 1;
        }
        order.iter().filter_map(|at| self.loaded.get(*at)?.bound).collect()
    }
}

impl Drop for LoadedLibraries {
    fn drop(&mut self) {
        self.places.give(self.loaded.len() as u64);
    }
}

/// Compiles a library unless it is cached, and returns its index. None of its code runs yet.
pub async fn load(caller: &mut Caller<'_, InstanceState>, bytes: Vec<u8>) -> LibraryResult<usize> {
    if caller.data().thread.is_some() {
        return Ok(Err(WITH_THREADS.into()));
    }
    let needs = match LibraryNeeds::of(&bytes) {
        Ok(needs) => needs,
        Err(why) => return Ok(Err(why)),
    };
    let (hash, bytes) = hashed(caller, bytes).await?;
    let modules = caller.data().libraries.modules.clone();
    let module = match modules.ready(&hash) {
        Some(ready) => ready,
        None => match away(caller, modules.load(hash, Some(bytes))).await {
            Ok(ready) => ready,
            Err(error) => return Ok(Err(error.to_string())),
        },
    };
    if shared_memory(&module.module).is_some() {
        return Ok(Err(
            "the library was built with -pthread or -fopenmp; rebuild it without threads".into(),
        ));
    }
    let own = module.module.resources_required();
    if own.num_memories > 0 || own.num_tables > 0 {
        return Ok(Err("the library defines its own memory or function table".into()));
    }
    let libraries = &mut caller.data_mut().libraries;
    // Reuse the entry of an earlier load that failed before instantiation.
    if let Some(known) = libraries.loaded.iter().position(|it| it.hash == hash && !it.tried) {
        return Ok(Ok(known));
    }
    if !libraries.takes_place() {
        return Ok(Err(format!(
            "too many libraries; the limit is {MAX_LIBRARIES} per call and {MAX_ALL} per node"
        )));
    }
    let library = LoadedLibrary {
        hash,
        module,
        needs,
        tried: false,
        bound: None,
        libraries: Vec::new(),
        shared: false,
    };
    libraries.loaded.push(library);
    Ok(Ok(libraries.loaded.len() - 1))
}

/// Restores the initial data of a closed library. Returns `false` if `bytes` is a different
/// library.
pub async fn renew(
    caller: &mut Caller<'_, InstanceState>,
    library: usize,
    bytes: Vec<u8>,
) -> wasmtime::Result<bool> {
    let (hash, bytes) = hashed(caller, bytes).await?;
    let known = caller.data().libraries.loaded.get(library).filter(|it| it.hash == hash);
    let Some((place, size)) = known.and_then(|it| Some((it.bound?, it.needs.memory))) else {
        return Ok(false);
    };
    let Some(data) = about::data_of(&bytes) else { return Ok(false) };
    guest::clear(caller, place.memory, size).await?;
    for (at, part) in data {
        guest::write_long(caller, place.memory.wrapping_add(at), part).await?;
    }
    Ok(true)
}

async fn hashed(
    caller: &mut Caller<'_, InstanceState>,
    bytes: Vec<u8>,
) -> wasmtime::Result<(BlobHash, Bytes)> {
    let bytes = Bytes::from(bytes);
    if bytes.len() <= LONG {
        return Ok((BlobHash::of(&bytes), bytes));
    }
    let modules = caller.data().libraries.modules.clone();
    Ok((waiting(caller, modules.hash(bytes.clone())).await?, bytes))
}

/// Returns the program's function table, which its libraries share.
fn table(caller: &mut Caller<'_, InstanceState>) -> Result<wasmtime::Table, String> {
    let program = caller.data().libraries.program;
    let table = program.and_then(|it| it.get_table(caller.as_context_mut(), TABLE));
    table.ok_or_else(|| {
        "the program does not export its function table; link it with faasm-cc".into()
    })
}

const TABLE: &str = "__indirect_function_table";
