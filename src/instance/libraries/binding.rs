//! Instantiates a library. Its imports resolve to exports of the program, to exports of other
//! libraries, to host functions, or to entries of the global offset table (GOT), which hold the
//! addresses of data and functions.

use wasmtime::{
    AsContextMut, Caller, Extern, ExternType, Func, FuncType, Global, GlobalType, Instance, Module,
    Mutability, Ref, Tag, Trap, Val, ValType,
};

use super::names::{know, slot};
use super::{LibraryNeeds, LibraryResult, Provider, TABLE, table};
use crate::errno::{CallError, Errno};
use crate::instance::host::calls::stop;
use crate::instance::host::heap;
use crate::instance::{GuestStop, InstanceState};
use crate::plural::counted;

/// The maximum number of globals, tags and stubs that the host creates for one instance's
/// libraries.
pub const MAX_VALUES: usize = 1 << 17;
/// An upper bound on the size of each, in bytes.
const VALUE: u64 = 300;
/// The maximum length of a symbol name in an error message, in bytes.
const MAX_NAMED: usize = 150;
/// The maximum number of symbols in an error message.
const MAX_LISTED: usize = 5;
/// libc functions that libraries get a replacement for, so that a library's exit handlers run when
/// it is closed.
const IN_PLACE: [(&str, &str); 1] = [("__cxa_atexit", "faasm_library_atexit")];

pub struct LibraryPlace {
    pub library: usize,
    /// The zero-filled memory that the guest allocated for the library's data.
    pub memory: u32,
    pub libraries: Vec<usize>,
    /// Whether an undefined function is an error only when it is called, as with `RTLD_LAZY`.
    pub lazy: bool,
}

/// Function pointers that the guest must call before it uses a library. 0 means none.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct LibraryEntries {
    /// Applies the relocations in the library's data.
    pub relocations: u32,
    pub constructors: u32,
}

/// The functions with which C++ throws. They may be undefined: a program built without exceptions
/// aborts when it throws, and so do its libraries.
const THROWS: [&str; 2] = ["__cxa_allocate_exception", "__cxa_throw"];

/// The linker's names for the initializers, in order of preference.
const RELOCATIONS: [&str; 1] = ["__wasm_apply_data_relocs"];
const CONSTRUCTORS: [&str; 2] = ["__wasm_call_ctors", "_initialize"];

/// Resolves a library's imports, instantiates it and fills its GOT.
pub async fn bind(
    caller: &mut Caller<'_, InstanceState>,
    place: LibraryPlace,
) -> LibraryResult<LibraryEntries> {
    let plan = match LibraryPlan::of(caller, place) {
        Ok(plan) => plan,
        Err(why) => return Ok(Err(why)),
    };
    if let Some(library) = caller.data_mut().libraries.loaded.get_mut(plan.library) {
        library.tried = true;
    }
    // Instantiation calls the start function, in which the linker completes the library's layout.
    heap::enter(caller)?;
    let made = Instance::new_async(caller.as_context_mut(), &plan.module, &plan.imports).await;
    caller.data_mut().callbacks -= 1;
    let instance = match made {
        Ok(instance) => instance,
        Err(error) if ends_call(&error) => return Err(error),
        Err(error) => return Ok(Err(format!("{error:#}"))),
    };
    let own = Provider { instance, memory: plan.memory, library: Some(plan.library) };
    if let Some(library) = caller.data_mut().libraries.loaded.get_mut(plan.library) {
        library.bound = Some(own);
    }
    let (from, end) = plan.functions;
    Ok(know(caller, from, end)
        .and_then(|()| tell(caller, own, &plan.scope, plan.told))
        .and_then(|()| entries(caller, own)))
}

/// Everything needed to instantiate a library.
struct LibraryPlan {
    library: usize,
    module: Module,
    memory: u32,
    /// The half-open range of its slots in the function table.
    functions: (u64, u64),
    imports: Vec<Extern>,
    scope: Vec<Provider>,
    told: Vec<ToldValue>,
}

impl LibraryPlan {
    fn of(caller: &mut Caller<'_, InstanceState>, place: LibraryPlace) -> Result<Self, String> {
        let LibraryPlace { library, memory, lazy, libraries: found } = place;
        let libraries = &mut caller.data_mut().libraries;
        let new = libraries.loaded.get_mut(library).filter(|it| !it.tried);
        let new = new.ok_or("the library is not loaded, or is already bound")?;
        new.libraries = found;
        let (module, needs) = (new.module.module.clone(), new.needs.clone());
        let scope = libraries.scope(Some(library));
        let functions = room(caller, needs.functions, needs.functions_align)?;
        let mut binder = LibraryBinder {
            scope,
            memory,
            functions,
            lazy,
            needs: &needs,
            module: &module,
            told: Vec::new(),
            missing: Vec::new(),
            unused: Vec::new(),
        };
        let mut imports = Vec::new();
        for import in module.imports() {
            imports.extend(binder.import(caller, import.module(), import.name(), import.ty())?);
        }
        let LibraryBinder { scope, told, missing, .. } = binder;
        if !missing.is_empty() {
            let listed = missing.iter().take(MAX_LISTED).cloned().collect::<Vec<_>>().join(", ");
            let more = if missing.len() > MAX_LISTED { ", …" } else { "" };
            return Err(format!("undefined symbol: {listed}{more}"));
        }
        let functions = (functions, functions + u64::from(needs.functions));
        Ok(Self { library, module: module.clone(), memory, functions, imports, scope, told })
    }
}

/// Whether an instantiation error fails the whole call, rather than only the `dlopen`.
fn ends_call(error: &wasmtime::Error) -> bool {
    error.is::<GuestStop>() || matches!(error.downcast_ref::<Trap>(), Some(Trap::Interrupt))
}

/// Grows the function table by `count` aligned slots, and returns the index of the first.
fn room(caller: &mut Caller<'_, InstanceState>, count: u32, align: u32) -> Result<u64, String> {
    let table = table(caller)?;
    let from = table.size(&*caller);
    let first = from.next_multiple_of(align.max(1).into());
    let more = first - from + u64::from(count);
    let full = |_| format!("failed to grow the function table by {}", counted(count, "slot"));
    table.grow(caller.as_context_mut(), more, Ref::Func(None)).map_err(full)?;
    Ok(first)
}

/// A GOT entry, whose value is set after the library has been instantiated.
struct ToldValue {
    name: String,
    is_function: bool,
    value: Global,
}

/// Resolves the imports of one library.
struct LibraryBinder<'a> {
    scope: Vec<Provider>,
    memory: u32,
    functions: u64,
    lazy: bool,
    needs: &'a LibraryNeeds,
    module: &'a Module,
    told: Vec<ToldValue>,
    missing: Vec<String>,
    /// One stub for each function type.
    unused: Vec<(FuncType, Extern)>,
}

impl LibraryBinder<'_> {
    /// Returns `None` for an undefined import, and records it in `missing`.
    fn import(
        &mut self,
        caller: &mut Caller<'_, InstanceState>,
        module: &str,
        name: &str,
        ty: ExternType,
    ) -> Result<Option<Extern>, String> {
        let found = match (module, ty) {
            ("GOT.mem" | "GOT.func", ExternType::Global(ty)) => {
                return self.got_entry(caller, name, module == "GOT.func", ty).map(Some);
            }
            ("env", ExternType::Memory(_)) => caller.data().memory.map(Extern::Memory),
            ("env", ExternType::Table(_)) if name == TABLE => table(caller).ok().map(Extern::Table),
            ("env", ExternType::Global(_)) => match name {
                "__memory_base" => Some(constant(caller, self.memory.into())?),
                "__table_base" => Some(constant(caller, self.functions)?),
                _ => self.exported(caller, name, |it| matches!(it, Extern::Global(_))),
            },
            ("env", ExternType::Tag(ty)) => {
                let exported = self.exported(caller, name, |it| matches!(it, Extern::Tag(_)));
                Some(match exported {
                    Some(exported) => exported,
                    None => own_tag(caller, name, &ty)?,
                })
            }
            (_, ExternType::Func(ty)) => Some(self.function(caller, module, name, ty)?),
            _ => None,
        };
        if found.is_none() {
            self.missing.push(name.to_owned());
        }
        Ok(found)
    }

    /// Returns the first export in scope that has this name and passes `filter`.
    fn exported(
        &self,
        caller: &mut Caller<'_, InstanceState>,
        name: &str,
        wanted: fn(&Extern) -> bool,
    ) -> Option<Extern> {
        self.scope.iter().find_map(|it| it.export(caller, name).filter(wanted))
    }

    fn function(
        &mut self,
        caller: &mut Caller<'_, InstanceState>,
        module: &str,
        name: &str,
        ty: FuncType,
    ) -> Result<Extern, String> {
        let is_function = |it: &Extern| matches!(it, Extern::Func(_));
        let own = self.module.get_export(name).filter(|_| module == "env");
        if matches!(own, Some(ExternType::Func(_))) {
            return self.placeholder(caller, name, ty);
        }
        let found = if module == "env" {
            let in_place = IN_PLACE.iter().find(|(of, _)| *of == name);
            let in_place = in_place.and_then(|(_, it)| self.exported(caller, it, is_function));
            in_place.or_else(|| self.exported(caller, name, is_function))
        } else {
            None
        };
        let modules = caller.data().libraries.modules.clone();
        let found = found.or_else(|| modules.offered(caller.as_context_mut(), module, name));
        if let Some(found) = found {
            return Ok(found);
        }
        let may_lack = self.lazy || self.needs.weak.contains(name) || THROWS.contains(&name);
        if !may_lack {
            self.missing.push(name.to_owned());
        }
        undefined_stub(caller, name, ty)
    }

    /// Returns a stub for an import that is never called, because the library defines it too.
    fn placeholder(
        &mut self,
        caller: &mut Caller<'_, InstanceState>,
        name: &str,
        ty: FuncType,
    ) -> Result<Extern, String> {
        if let Some((_, found)) = self.unused.iter().find(|(of, _)| FuncType::eq(of, &ty)) {
            return Ok(found.clone());
        }
        let made = undefined_stub(caller, name, ty.clone())?;
        self.unused.push((ty, made.clone()));
        Ok(made)
    }

    /// Creates a GOT entry. That of an undefined weak symbol stays 0.
    fn got_entry(
        &mut self,
        caller: &mut Caller<'_, InstanceState>,
        name: &str,
        is_function: bool,
        ty: GlobalType,
    ) -> Result<Extern, String> {
        keeps_more(caller)?;
        let value = Global::new(caller.as_context_mut(), ty, Val::I32(0));
        let value = value.map_err(|error| format!("{name}: {error}"))?;
        let wanted: fn(&Extern) -> bool = match is_function {
            true => |it| matches!(it, Extern::Func(_)),
            false => |it| matches!(it, Extern::Global(_)),
        };
        if self.module.get_export(name).is_some() || self.exported(caller, name, wanted).is_some() {
            self.told.push(ToldValue { name: name.to_owned(), is_function, value });
        } else if !self.needs.weak.contains(name) {
            self.missing.push(name.to_owned());
        }
        Ok(Extern::Global(value))
    }
}

/// Accounts for one more global, tag or stub.
fn keeps_more(caller: &mut Caller<'_, InstanceState>) -> Result<(), String> {
    let state = caller.data_mut();
    state.libraries.values += 1;
    if state.libraries.values > MAX_VALUES {
        return Err(format!("the function's libraries use more than {MAX_VALUES} symbols"));
    }
    if !state.growth.charge(VALUE) {
        return Err("the node's guest memory budget is exhausted".into());
    }
    Ok(())
}

fn constant(caller: &mut Caller<'_, InstanceState>, value: u64) -> Result<Extern, String> {
    let ty = GlobalType::new(ValType::I32, Mutability::Const);
    let value = u32::try_from(value).unwrap_or(u32::MAX).cast_signed();
    let made = Global::new(caller.as_context_mut(), ty, Val::I32(value));
    made.map(Extern::Global).map_err(|error| error.to_string())
}

/// Returns an exception tag that the program does not define. All libraries share it.
fn own_tag(
    caller: &mut Caller<'_, InstanceState>,
    name: &str,
    ty: &wasmtime::TagType,
) -> Result<Extern, String> {
    if let Some(tag) = caller.data().libraries.tags.get(name) {
        return Ok(Extern::Tag(*tag));
    }
    keeps_more(caller)?;
    let tag = Tag::new(caller.as_context_mut(), ty).map_err(|error| error.to_string())?;
    caller.data_mut().libraries.tags.insert(name.to_owned(), tag);
    Ok(Extern::Tag(tag))
}

/// Creates a function that fails the call if it is called.
fn undefined_stub(
    caller: &mut Caller<'_, InstanceState>,
    name: &str,
    ty: FuncType,
) -> Result<Extern, String> {
    keeps_more(caller)?;
    let name = &name[..name.floor_char_boundary(MAX_NAMED)];
    let detail =
        format!("a library called {name}, which is not defined by the program or any library");
    let ends = move |_: Caller<'_, InstanceState>, _: &[Val], _: &mut [Val]| {
        Err(stop(CallError::new(Errno::NoSys, detail.clone())))
    };
    Ok(Func::new(caller.as_context_mut(), ty, ends).into())
}

/// Whether all definitions of a C++ symbol must resolve to one address: type information, vtables,
/// and the static variables of inline functions with their guards. For other symbols, a library
/// prefers its own definition.
fn is_one(name: &str) -> bool {
    ["_ZTI", "_ZTS", "_ZTV", "_ZZ", "_ZGV"].iter().any(|kind| name.starts_with(kind))
}

/// Sets each GOT entry to the address or table index of its symbol.
fn tell(
    caller: &mut Caller<'_, InstanceState>,
    own: Provider,
    scope: &[Provider],
    told: Vec<ToldValue>,
) -> Result<(), String> {
    for ToldValue { name, is_function, value } in told {
        let mut order: Vec<Provider> = Vec::with_capacity(scope.len() + 1);
        order.extend(scope);
        let first = is_one(&name) || caller.data().libraries.linked.contains(&name);
        order.insert(if first { scope.len() } else { 0 }, own);
        let mut pointer = None;
        for provider in order {
            pointer = match provider.export(caller, &name) {
                Some(Extern::Func(function)) if is_function => {
                    Some(slot(caller, function, provider.library.is_none())?)
                }
                Some(Extern::Global(value)) if !is_function => provider.address(caller, value),
                _ => continue,
            };
            break;
        }
        let pointer = pointer.ok_or_else(|| format!("undefined symbol: {name}"))?;
        let set = value.set(caller.as_context_mut(), Val::I32(pointer.cast_signed()));
        set.map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

fn entries(
    caller: &mut Caller<'_, InstanceState>,
    own: Provider,
) -> Result<LibraryEntries, String> {
    let mut first = |names: &[&str]| {
        for name in names {
            let Some(Extern::Func(function)) = own.export(caller, name) else { continue };
            if function.typed::<(), ()>(&*caller).is_ok() {
                return slot(caller, function, false);
            }
        }
        Ok(0)
    };
    Ok(LibraryEntries { relocations: first(&RELOCATIONS)?, constructors: first(&CONSTRUCTORS)? })
}
