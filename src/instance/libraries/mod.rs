//! Libraries that a program loads while it runs: each is one more instance beside the program's, over the
//! same memory and function table.
//!
//! | file | what it decides |
//! |---|---|
//! | `about` | what a library needs, as it says itself |
//! | `own_calls` | which calls stay within it |
//! | `binding` | what its imports become |
//! | `names` | what is found under a name, and the name of an address |
//!
//! An instance cannot be given back before the call ends. So a library that the program closed stays, and
//! is made as new when it is opened again.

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
pub use names::{Place, about, find};
pub use own_calls::bound;

use super::InstanceState;
use super::host::calls::waiting;
use super::host::guest;
use super::host::waits::away;
use super::loader::ModuleLoader;
use super::module::{ReadyModule, shared_memory};
use crate::budget::ByteBudget;
use crate::id::BlobHash;

/// Most libraries that one instance may load. Each costs its node a place of [`MAX_ALL`].
const MAX_LIBRARIES: usize = 256;
/// Most libraries of all instances of a node at once.
pub const MAX_ALL: u32 = 8_192;
/// Largest library, in bytes.
pub const MAX_SIZE: usize = 64 << 20;
/// A library of more bytes is hashed apart from the guests.
const LONG: usize = 256 << 10;

/// Each thread has a function table of its own, and would lack what a library adds to another's.
const WITH_THREADS: &str = "a program that was built with -pthread or -fopenmp cannot load libraries; \
                            link the library into it, or build it without threads";

/// What went wrong, for `dlerror`; or an error that ends the call.
pub type LibraryResult<T> = wasmtime::Result<Result<T, String>>;

/// The libraries of one instance.
pub struct LoadedLibraries {
    modules: Arc<ModuleLoader>,
    /// Counts those of all instances.
    places: Arc<ByteBudget>,
    /// The program itself, once it is instantiated.
    pub program: Option<Instance>,
    loaded: Vec<LoadedLibrary>,
    /// Where functions are in the table, by what identifies them to the engine.
    slots: HashMap<usize, u32>,
    /// Whether those of the program are among them.
    knows_program: bool,
    /// What the program has in place of libraries that it was linked with: its stubs and its copies of data.
    linked: HashSet<String>,
    /// Exceptions that the program itself has not.
    tags: HashMap<String, Tag>,
    /// Values that the host keeps for libraries.
    values: usize,
    /// What went wrong last.
    pub said: String,
}

/// One library.
struct LoadedLibrary {
    hash: BlobHash,
    module: Arc<ReadyModule>,
    needs: LibraryNeeds,
    /// Whether an instance was made of it, or was to be.
    tried: bool,
    bound: Option<Provider>,
    /// The libraries that it found by name.
    libraries: Vec<usize>,
    /// Whether others find what it has.
    shared: bool,
}

/// An instance in which names are looked up.
#[derive(Debug, Clone, Copy)]
struct Provider {
    instance: Instance,
    /// Where its data begins; 0 for the program, whose addresses are whole.
    memory: u32,
    /// The library; `None` for the program.
    library: Option<usize>,
}

impl LoadedLibraries {
    /// None yet.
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

    /// For another thread of the same call.
    pub fn sibling(&self) -> Self {
        Self::new(self.modules.clone(), self.places.clone())
    }

    /// What a library says that it needs.
    pub fn needs(&self, library: usize) -> Option<&LibraryNeeds> {
        self.loaded.get(library).map(|it| &it.needs)
    }

    /// From now on others find what this one has, and what it needs.
    pub fn share(&mut self, library: usize) {
        for provider in self.own_scope(Some(library)) {
            if let Some(shared) = provider.library.and_then(|at| self.loaded.get_mut(at)) {
                shared.shared = true;
            }
        }
    }

    /// From now on only those find it that need it.
    pub fn hide(&mut self, library: usize) {
        if let Some(library) = self.loaded.get_mut(library) {
            library.shared = false;
        }
    }

    /// From now on all use what the program has of this name.
    pub fn link(&mut self, name: String) {
        if self.linked.len() < binding::MAX_VALUES {
            self.linked.insert(name);
        }
    }

    /// Counts one more; `false` when there may be none.
    fn takes_place(&self) -> bool {
        self.loaded.len() < MAX_LIBRARIES && self.places.take(1)
    }

    /// Where a name is looked up: in the program and in what is shared, then in a library and in what it needs.
    fn scope(&self, library: Option<usize>) -> Vec<Provider> {
        let shared = self.loaded.iter().filter(|it| it.shared).filter_map(|it| it.bound);
        let whole = |instance| Provider { instance, memory: 0, library: None };
        let program = self.program.map(whole);
        program.into_iter().chain(shared).chain(self.own_scope(library)).collect()
    }

    /// A library, what it needs, and what those need: the nearest first.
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

/// Compiles a library, unless it is compiled here already, and returns its number. Nothing of it runs yet.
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
        return Ok(Err("it was built with -pthread or -fopenmp; build it without".into()));
    }
    let own = module.module.resources_required();
    if own.num_memories > 0 || own.num_tables > 0 {
        return Ok(Err("it has a memory or a function table of its own".into()));
    }
    let libraries = &mut caller.data_mut().libraries;
    // It may have been refused before an instance was made, and is tried again.
    if let Some(known) = libraries.loaded.iter().position(|it| it.hash == hash && !it.tried) {
        return Ok(Ok(known));
    }
    if !libraries.takes_place() {
        let why = "a function may load 256 libraries, and all functions of a node some thousands";
        return Ok(Err(why.into()));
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

/// Has the data of a library that was closed be as in the beginning; `false` if these are not its bytes.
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

/// The table of the program, in which libraries have their functions too.
fn table(caller: &mut Caller<'_, InstanceState>) -> Result<wasmtime::Table, String> {
    let program = caller.data().libraries.program;
    let table = program.and_then(|it| it.get_table(caller.as_context_mut(), TABLE));
    table.ok_or_else(|| {
        "the program does not export its function table; link it with faasm-cc".into()
    })
}

/// What the function table is called.
const TABLE: &str = "__indirect_function_table";
