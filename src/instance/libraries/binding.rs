//! Instantiates a library. Its imports resolve to exports of the program, to exports of other
//! libraries, to host functions, or to entries of the global offset table (GOT), which hold the
//! addresses of data and functions.

use std::collections::HashMap;

use faasm_rewrite::exports::FUNCTION_TABLE;
use faasm_rewrite::libraries::LibraryRequirements;
use faasm_types::errno::{CallError, Errno};
use wasmtime::{
    AsContextMut, Extern, ExternType, Func, FuncType, Global, GlobalType, Instance, Module,
    Mutability, Ref, Tag, Val, ValType,
};

use super::references::{self, LibraryImport, ReferenceKind, SymbolReference};
use super::symbols::{index_table, table_slot};
use super::{LibraryError, LibraryResult, SymbolProvider, function_table, grow_table};
use crate::host::heap;
use crate::termination::abort_call;
use crate::{Guest, GuestStop};

/// The maximum number of globals, tags and stubs that the host creates for one instance's
/// libraries.
pub const MAX_HOST_OBJECTS: usize = 1 << 17;
/// An upper bound on the size of each, in bytes.
const HOST_OBJECT_SIZE: u64 = 300;
/// The maximum length of a symbol name in an error message, in bytes.
const MAX_REPORTED_NAME: usize = 150;
/// The maximum number of symbols in an error message.
const MAX_REPORTED_SYMBOLS: usize = 5;
/// libc functions that libraries get a replacement for, so that a library's exit handlers run when
/// it is closed.
const INTERPOSED: [(&str, &str); 1] = [("__cxa_atexit", "faasm_library_atexit")];

pub struct BindOptions {
    pub library: usize,
    /// The zero-filled memory that the guest allocated for the library's data.
    pub memory_base: u32,
    pub dependencies: Vec<usize>,
    /// Whether an undefined function is an error only when it is called, as with `RTLD_LAZY`.
    pub lazy: bool,
    /// Whether the guest resolves the library's [`references`] afterwards. The GOT
    /// then stays empty, and no symbol counts as undefined yet.
    pub guest_resolves: bool,
}

/// Function pointers that the guest must call before it uses a library. 0 means none.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct LibraryInitializers {
    /// Applies the relocations in the library's data.
    pub relocations: u32,
    pub constructors: u32,
}

/// The functions with which C++ throws. They may be undefined: a program built without exceptions
/// aborts when it throws, and so do its libraries.
const THROW_FUNCTIONS: [&str; 2] = ["__cxa_allocate_exception", "__cxa_throw"];

/// The linker's names for the initializers, in order of preference.
const RELOCATIONS: [&str; 1] = ["__wasm_apply_data_relocs"];
const CONSTRUCTORS: [&str; 2] = ["__wasm_call_ctors", "_initialize"];

/// Resolves a library's imports, instantiates it and fills its GOT.
pub async fn bind(
    caller: &mut Guest<'_>,
    options: BindOptions,
) -> LibraryResult<LibraryInitializers> {
    let guest_resolves = options.guest_resolves;
    let plan = match LibraryPlan::of(caller, options) {
        Ok(plan) => plan,
        Err(reason) => return Ok(Err(reason)),
    };
    if let Some(library) = caller.data_mut().libraries.loaded.get_mut(plan.library) {
        library.bind_attempted = true;
    }
    // Instantiation calls the start function, in which the linker completes the library's layout.
    heap::enter_callback(caller)?;
    let created = Instance::new_async(caller.as_context_mut(), &plan.module, &plan.imports).await;
    caller.data_mut().callback_depth -= 1;
    let instance = match created {
        Ok(instance) => instance,
        // This fails the whole call, rather than only the `dlopen`.
        Err(error) if error.is::<GuestStop>() => return Err(error),
        Err(error) => return Ok(Err(LibraryError::Engine(error))),
    };
    let own =
        SymbolProvider { instance, memory_base: plan.memory_base, library: Some(plan.library) };
    if let Some(library) = caller.data_mut().libraries.loaded.get_mut(plan.library) {
        library.bound = Some(own);
        library.table_range = plan.table_range.0..plan.table_range.1;
    }
    let (from, end) = plan.table_range;
    let linked = index_table(caller, from, end).and_then(|()| match guest_resolves {
        true => keep_references(caller, own, plan),
        false => fill_got(caller, own, &plan.scope, plan.got_entries),
    });
    Ok(linked.and_then(|()| initializers(caller, own)))
}

fn keep_references(
    caller: &mut Guest<'_>,
    own: SymbolProvider,
    plan: LibraryPlan,
) -> Result<(), LibraryError> {
    let recorded = references::record(caller, own, plan.got_entries, &plan.function_imports)?;
    caller.data_mut().libraries.loaded[plan.library].references = recorded;
    Ok(())
}

/// Everything needed to instantiate a library.
struct LibraryPlan {
    library: usize,
    module: Module,
    memory_base: u32,
    /// The half-open range of its slots in the function table.
    table_range: (u64, u64),
    imports: Vec<Extern>,
    scope: Vec<SymbolProvider>,
    got_entries: Vec<SymbolReference>,
    function_imports: HashMap<String, LibraryImport>,
}

impl LibraryPlan {
    fn of(caller: &mut Guest<'_>, options: BindOptions) -> Result<Self, LibraryError> {
        let BindOptions { library, memory_base, lazy, dependencies, guest_resolves } = options;
        let libraries = &mut caller.data_mut().libraries;
        let new = libraries.loaded.get_mut(library).filter(|it| !it.bind_attempted);
        let new = new.ok_or(LibraryError::NotBindable)?;
        new.dependencies = dependencies;
        let (module, requirements) = (new.module.module.clone(), new.requirements.clone());
        let scope = libraries.scope(Some(library));
        let table_base =
            reserve_table_slots(caller, requirements.table_size, requirements.table_align)?;
        let mut binder = LibraryBinder {
            scope,
            memory_base,
            table_base,
            lazy,
            guest_resolves,
            function_imports: HashMap::new(),
            requirements: &requirements,
            module: &module,
            got_entries: Vec::new(),
            missing: Vec::new(),
            placeholders: Vec::new(),
        };
        let mut imports = Vec::new();
        for import in module.imports() {
            let found = binder.resolve_import(caller, import.module(), import.name(), import.ty());
            imports.extend(found?);
        }
        let LibraryBinder { scope, got_entries, function_imports, missing, .. } = binder;
        if !missing.is_empty() {
            let listed = missing[..missing.len().min(MAX_REPORTED_SYMBOLS)].join(", ");
            let more = if missing.len() > MAX_REPORTED_SYMBOLS { ", …" } else { "" };
            return Err(LibraryError::Undefined(listed + more));
        }
        let table_range = (table_base, table_base + u64::from(requirements.table_size));
        Ok(Self {
            library,
            module,
            memory_base,
            table_range,
            imports,
            scope,
            got_entries,
            function_imports,
        })
    }
}

/// Grows the function table by `count` aligned slots, and returns the index of the first.
fn reserve_table_slots(
    caller: &mut Guest<'_>,
    count: u32,
    align: u32,
) -> Result<u64, LibraryError> {
    let table = function_table(caller)?;
    let from = table.size(&*caller);
    let first = from.next_multiple_of(align.max(1).into());
    let more = first - from + u64::from(count);
    let full = |_| LibraryError::TableGrowth(count);
    grow_table(caller, table, more, Ref::Func(None)).map_err(full)?;
    Ok(first)
}

/// Resolves the imports of one library.
struct LibraryBinder<'a> {
    scope: Vec<SymbolProvider>,
    memory_base: u32,
    table_base: u64,
    lazy: bool,
    guest_resolves: bool,
    requirements: &'a LibraryRequirements,
    module: &'a Module,
    /// Their values are set after the library has been instantiated.
    got_entries: Vec<SymbolReference>,
    /// Empty unless the guest resolves the symbols.
    function_imports: HashMap<String, LibraryImport>,
    missing: Vec<String>,
    /// One stub for each function type.
    placeholders: Vec<(FuncType, Extern)>,
}

impl LibraryBinder<'_> {
    /// Returns `None` for an undefined import, and records it in `missing`.
    fn resolve_import(
        &mut self,
        caller: &mut Guest<'_>,
        module: &str,
        name: &str,
        ty: ExternType,
    ) -> Result<Option<Extern>, LibraryError> {
        let found = match (module, ty) {
            ("GOT.mem" | "GOT.func", ExternType::Global(ty)) => {
                return self.got_entry(caller, name, module == "GOT.func", ty).map(Some);
            }
            ("env", ExternType::Memory(_)) => caller.data().memory.map(Extern::Memory),
            ("env", ExternType::Table(_)) if name == FUNCTION_TABLE => {
                function_table(caller).ok().map(Extern::Table)
            }
            ("env", ExternType::Global(_)) => match name {
                "__memory_base" => Some(const_global(caller, self.memory_base.into())?),
                "__table_base" => Some(const_global(caller, self.table_base)?),
                _ => self.find_export(caller, name, |it| matches!(it, Extern::Global(_))),
            },
            ("env", ExternType::Tag(ty)) => {
                let exported = self.find_export(caller, name, |it| matches!(it, Extern::Tag(_)));
                Some(match exported {
                    Some(exported) => exported,
                    None => shared_tag(caller, name, &ty)?,
                })
            }
            (_, ExternType::Func(ty)) => Some(self.resolve_function(caller, module, name, ty)?),
            _ => None,
        };
        if found.is_none() {
            self.missing.push(name.to_owned());
        }
        Ok(found)
    }

    /// Returns the first export in scope that has this name and passes `filter`.
    fn find_export(
        &self,
        caller: &mut Guest<'_>,
        name: &str,
        filter: fn(&Extern) -> bool,
    ) -> Option<Extern> {
        self.scope.iter().find_map(|it| it.export(caller, name).filter(filter))
    }

    fn resolve_function(
        &mut self,
        caller: &mut Guest<'_>,
        module: &str,
        name: &str,
        ty: FuncType,
    ) -> Result<Extern, LibraryError> {
        let is_function = |it: &Extern| matches!(it, Extern::Func(_));
        let own = self.module.get_export(name).filter(|_| module == "env");
        if matches!(own, Some(ExternType::Func(_))) {
            return self.placeholder(caller, name, ty);
        }
        let found = if module == "env" {
            let interposed = INTERPOSED.iter().find(|(symbol, _)| *symbol == name);
            let interposed =
                interposed.and_then(|(_, it)| self.find_export(caller, it, is_function));
            interposed.or_else(|| self.find_export(caller, name, is_function))
        } else {
            None
        };
        let modules = caller.data().libraries.modules.clone();
        let from_host = match found {
            Some(_) => None,
            None => modules.host_import(caller.as_context_mut(), module, name),
        };
        let is_optional = from_host.is_some()
            || self.requirements.weak_imports.contains(name)
            || THROW_FUNCTIONS.contains(&name);
        let found = found.or(from_host);
        if self.guest_resolves && module == "env" {
            // The guest may choose another definition, so one of the wrong type is not an error.
            let function = found.and_then(Extern::into_func);
            let function = match function.filter(|it| FuncType::eq(&it.ty(&*caller), &ty)) {
                Some(function) => function,
                None => undefined_stub(caller, name, ty)?,
            };
            self.function_imports.insert(name.to_owned(), LibraryImport { function, is_optional });
            return Ok(function.into());
        }
        if let Some(found) = found {
            return Ok(found);
        }
        if !is_optional && !self.lazy {
            self.missing.push(name.to_owned());
        }
        undefined_stub(caller, name, ty).map(Extern::Func)
    }

    /// Returns a stub for an import that is never called, because the library defines it too.
    fn placeholder(
        &mut self,
        caller: &mut Guest<'_>,
        name: &str,
        ty: FuncType,
    ) -> Result<Extern, LibraryError> {
        if let Some((_, found)) = self.placeholders.iter().find(|it| FuncType::eq(&it.0, &ty)) {
            return Ok(found.clone());
        }
        let created = Extern::Func(undefined_stub(caller, name, ty.clone())?);
        self.placeholders.push((ty, created.clone()));
        Ok(created)
    }

    /// Creates a GOT entry. That of an undefined weak symbol stays 0.
    fn got_entry(
        &mut self,
        caller: &mut Guest<'_>,
        name: &str,
        is_function: bool,
        ty: GlobalType,
    ) -> Result<Extern, LibraryError> {
        charge_host_object(caller)?;
        let global = Global::new(caller.as_context_mut(), ty, Val::I32(0));
        let global = global.map_err(|error| LibraryError::Symbol(name.to_owned(), error))?;
        let filter: fn(&Extern) -> bool = match is_function {
            true => |it| matches!(it, Extern::Func(_)),
            false => |it| matches!(it, Extern::Global(_)),
        };
        let is_optional = self.requirements.weak_imports.contains(name);
        if self.guest_resolves
            || self.module.get_export(name).is_some()
            || self.find_export(caller, name, filter).is_some()
        {
            let kind = if is_function { ReferenceKind::Pointer } else { ReferenceKind::Data };
            let name = name.to_owned();
            self.got_entries.push(SymbolReference { name, kind, global, is_optional });
        } else if !is_optional {
            self.missing.push(name.to_owned());
        }
        Ok(Extern::Global(global))
    }
}

/// Accounts for one more global, tag or stub.
fn charge_host_object(caller: &mut Guest<'_>) -> Result<(), LibraryError> {
    let state = caller.data_mut();
    state.libraries.host_objects += 1;
    if state.libraries.host_objects > MAX_HOST_OBJECTS {
        return Err(LibraryError::TooManySymbols(MAX_HOST_OBJECTS));
    }
    if !state.memory_account.charge(HOST_OBJECT_SIZE) {
        return Err(LibraryError::OutOfMemory);
    }
    Ok(())
}

fn const_global(caller: &mut Guest<'_>, value: u64) -> Result<Extern, LibraryError> {
    let ty = GlobalType::new(ValType::I32, Mutability::Const);
    let value = u32::try_from(value).unwrap_or(u32::MAX).cast_signed();
    let created = Global::new(caller.as_context_mut(), ty, Val::I32(value));
    created.map(Extern::Global).map_err(LibraryError::Engine)
}

/// Returns an exception tag that the program does not define. All libraries share it.
fn shared_tag(
    caller: &mut Guest<'_>,
    name: &str,
    ty: &wasmtime::TagType,
) -> Result<Extern, LibraryError> {
    if let Some(tag) = caller.data().libraries.tags.get(name) {
        return Ok(Extern::Tag(*tag));
    }
    charge_host_object(caller)?;
    let tag = Tag::new(caller.as_context_mut(), ty).map_err(LibraryError::Engine)?;
    caller.data_mut().libraries.tags.insert(name.to_owned(), tag);
    Ok(Extern::Tag(tag))
}

/// Creates a function that fails the call if it is called.
fn undefined_stub(caller: &mut Guest<'_>, name: &str, ty: FuncType) -> Result<Func, LibraryError> {
    charge_host_object(caller)?;
    let name = &name[..name.floor_char_boundary(MAX_REPORTED_NAME)];
    let detail =
        format!("a library called {name}, which is not defined by the program or any library");
    let abort = move |_: Guest<'_>, _: &[Val], _: &mut [Val]| {
        Err(abort_call(CallError::new(Errno::NoSys, detail.clone())))
    };
    Ok(Func::new(caller.as_context_mut(), ty, abort))
}

/// Whether all definitions of a C++ symbol must resolve to one address: type information, vtables,
/// and the static variables of inline functions with their guards. For other symbols, a library
/// prefers its own definition.
fn has_vague_linkage(name: &str) -> bool {
    ["_ZTI", "_ZTS", "_ZTV", "_ZZ", "_ZGV"].iter().any(|kind| name.starts_with(kind))
}

/// Sets each GOT entry to the address or table index of its symbol.
fn fill_got(
    caller: &mut Guest<'_>,
    library: SymbolProvider,
    scope: &[SymbolProvider],
    got_entries: Vec<SymbolReference>,
) -> Result<(), LibraryError> {
    for SymbolReference { name, kind, global, .. } in got_entries {
        let is_function = matches!(kind, ReferenceKind::Pointer);
        let mut order = scope.to_vec();
        let prefer_scope =
            has_vague_linkage(&name) || caller.data().libraries.linked.contains(&name);
        order.insert(if prefer_scope { scope.len() } else { 0 }, library);
        let mut pointer = None;
        for provider in order {
            pointer = match provider.export(caller, &name) {
                Some(Extern::Func(function)) if is_function => {
                    Some(table_slot(caller, function, provider.library.is_none())?)
                }
                Some(Extern::Global(global)) if !is_function => provider.address(caller, global),
                _ => continue,
            };
            break;
        }
        let pointer = pointer.ok_or_else(|| LibraryError::Undefined(name.clone()))?;
        let set = global.set(caller.as_context_mut(), Val::I32(pointer.cast_signed()));
        set.map_err(|error| LibraryError::Symbol(name.to_owned(), error))?;
    }
    Ok(())
}

fn initializers(
    caller: &mut Guest<'_>,
    own: SymbolProvider,
) -> Result<LibraryInitializers, LibraryError> {
    let mut first = |names: &[&str]| {
        for name in names {
            let Some(Extern::Func(function)) = own.export(caller, name) else { continue };
            if function.typed::<(), ()>(&*caller).is_ok() {
                return table_slot(caller, function, false);
            }
        }
        Ok(0)
    };
    let (relocations, constructors) = (first(&RELOCATIONS)?, first(&CONSTRUCTORS)?);
    Ok(LibraryInitializers { relocations, constructors })
}
