//! Symbol lookup, by name for `dlsym` and by address for `dladdr`.

use faasm_rewrite::exports::HOST_PREFIX;
use faasm_rewrite::preemption::BUDGET_EXPORT;
use wasmtime::{AsContextMut, Extern, ExternType, Func, Global, Module, Ref, WasmBacktrace};

use super::{LibraryError, LinkedObject, SymbolProvider, function_table, grow_table};
use crate::Guest;

/// Where to look up a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SymbolScope {
    /// The program and the global libraries (`RTLD_DEFAULT`).
    Global,
    /// Only the global libraries (`RTLD_NEXT`).
    Next,
    /// A library and its dependencies.
    Library(usize),
    /// One object without its dependencies.
    Object(LinkedObject),
}

/// The result of `dladdr`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SymbolInfo {
    /// The library's index, or `None` for the program.
    pub library: Option<usize>,
    /// The nearest symbol at or below the requested address. Empty if there is none.
    pub name: String,
    pub address: u32,
}

/// Returns a symbol's pointer: a memory address for data, or a table index for a function.
pub fn find(
    caller: &mut Guest<'_>,
    target: SymbolScope,
    name: &str,
) -> Result<Option<u32>, LibraryError> {
    let libraries = &caller.data().libraries;
    let scope = match target {
        SymbolScope::Global => libraries.scope(None),
        SymbolScope::Next => {
            libraries.scope(None).into_iter().filter(|it| it.library.is_some()).collect()
        }
        SymbolScope::Library(_) if libraries.linked.contains(name) => libraries.scope(None),
        SymbolScope::Library(library) => libraries.local_scope(Some(library)),
        SymbolScope::Object(object) => libraries.provider(object).into_iter().collect(),
    };
    for provider in scope {
        if let Some(pointer) = provider.pointer(caller, name)? {
            return Ok(Some(pointer));
        }
    }
    Ok(None)
}

/// Returns the library that called the function that called the host, or `None` if the program
/// did. This replaces the return address, from which `dlopen` and `dlsym` learn their caller on
/// Linux. Libraries with identical contents cannot be told apart.
pub fn calling_library(caller: &Guest<'_>) -> Option<usize> {
    let trace = WasmBacktrace::force_capture(caller);
    let module = trace.frames().get(1)?.module();
    let mut loaded = caller.data().libraries.loaded.iter();
    loaded.rposition(|it| it.bound.is_some() && Module::same(&it.module.module, module))
}

impl SymbolProvider {
    pub fn export(self, caller: &mut Guest<'_>, name: &str) -> Option<Extern> {
        // A guest that could write its budget would never be preempted.
        self.instance.get_export(caller.as_context_mut(), name).filter(|_| name != BUDGET_EXPORT)
    }

    /// Returns the pointer of an exported symbol.
    pub fn pointer(self, caller: &mut Guest<'_>, name: &str) -> Result<Option<u32>, LibraryError> {
        match self.export(caller, name) {
            Some(Extern::Func(function)) => {
                table_slot(caller, function, self.library.is_none()).map(Some)
            }
            Some(Extern::Global(value)) => Ok(self.address(caller, value)),
            _ => Ok(None),
        }
    }

    /// Returns the address of a data symbol, whose exported global holds an offset from the memory
    /// base.
    pub fn address(self, caller: &mut Guest<'_>, value: Global) -> Option<u32> {
        let offset = value.get(caller.as_context_mut()).i32()?;
        Some(self.memory_base.wrapping_add(offset.cast_unsigned()))
    }
}

/// Returns a function's table index, adding it to the table if necessary. The index is always the
/// same, so that function pointers compare equal.
pub fn table_slot(
    caller: &mut Guest<'_>,
    function: Func,
    is_from_program: bool,
) -> Result<u32, LibraryError> {
    let table = function_table(caller)?;
    if is_from_program && !caller.data().libraries.is_program_indexed {
        // This also scans the libraries' slots, which are already indexed.
        let end = table.size(&*caller);
        index_table(caller, 0, end)?;
        caller.data_mut().libraries.is_program_indexed = true;
    }
    let key = function.to_raw(caller.as_context_mut()) as usize;
    if let Some(slot) = caller.data().libraries.table_slots.get(&key) {
        return Ok(*slot);
    }
    let full = |_| LibraryError::TableFull;
    let index = grow_table(caller, table, 1, Ref::Func(Some(function))).map_err(full)?;
    let index = u32::try_from(index).unwrap_or(u32::MAX);
    caller.data_mut().libraries.table_slots.insert(key, index);
    caller.data_mut().libraries.has_added_function = true;
    Ok(index)
}

/// Records the table index of each function in `from..end`.
pub fn index_table(caller: &mut Guest<'_>, from: u64, end: u64) -> Result<(), LibraryError> {
    let table = function_table(caller)?;
    for index in from..end {
        let Some(Ref::Func(Some(function))) = table.get(caller.as_context_mut(), index) else {
            continue;
        };
        let key = function.to_raw(caller.as_context_mut()) as usize;
        let slots = &mut caller.data_mut().libraries.table_slots;
        slots.entry(key).or_insert(u32::try_from(index).unwrap_or(u32::MAX));
    }
    Ok(())
}

/// Returns the symbol at an address. An address below the table's size is taken as a function
/// pointer.
pub fn symbol_at(caller: &mut Guest<'_>, address: u32) -> Result<Option<SymbolInfo>, LibraryError> {
    let table = function_table(caller)?;
    let libraries = &caller.data().libraries;
    let program = libraries.scope(None).into_iter().filter(|it| it.library.is_none());
    let providers: Vec<_> =
        program.chain(libraries.loaded.iter().filter_map(|it| it.bound)).collect();
    if u64::from(address) < table.size(&*caller) {
        let library =
            libraries.loaded.iter().position(|it| it.table_range.contains(&u64::from(address)));
        let Some(Ref::Func(Some(function))) = table.get(caller.as_context_mut(), address.into())
        else {
            return Ok(None);
        };
        let unnamed = SymbolInfo { library, name: String::new(), address: 0 };
        return Ok(Some(function_symbol(caller, &providers, function, address).unwrap_or(unnamed)));
    }
    let contains = |it: &&SymbolProvider| {
        let needs = it.library.and_then(|library| libraries.requirements(library));
        needs.is_some_and(|needs| address.wrapping_sub(it.memory_base) < needs.memory_size)
    };
    let library = providers.iter().find(contains).or(providers.first()).copied();
    Ok(library.and_then(|library| data_symbol(caller, library, address)))
}

fn function_symbol(
    caller: &mut Guest<'_>,
    providers: &[SymbolProvider],
    function: Func,
    address: u32,
) -> Option<SymbolInfo> {
    let key = function.to_raw(caller.as_context_mut());
    for provider in providers {
        for name in export_names(caller, *provider, |ty| matches!(ty, ExternType::Func(_))) {
            let Some(Extern::Func(found)) = provider.export(caller, &name) else { continue };
            if found.to_raw(caller.as_context_mut()) == key {
                return Some(SymbolInfo { library: provider.library, name, address });
            }
        }
    }
    None
}

fn data_symbol(
    caller: &mut Guest<'_>,
    provider: SymbolProvider,
    address: u32,
) -> Option<SymbolInfo> {
    let mut nearest: Option<SymbolInfo> = None;
    if provider.library.is_none() {
        // The heap and the mapped regions follow the program's data, and have no symbols.
        let end = provider.pointer(caller, "__heap_base").ok()??;
        if address >= end {
            return None;
        }
    }
    for name in export_names(caller, provider, |ty| matches!(ty, ExternType::Global(_))) {
        let Some(Extern::Global(value)) = provider.export(caller, &name) else { continue };
        let Some(start) = provider.address(caller, value) else { continue };
        if start <= address && nearest.as_ref().is_none_or(|it| it.address < start) {
            nearest = Some(SymbolInfo { library: provider.library, name, address: start });
        }
    }
    nearest.or(Some(SymbolInfo { library: provider.library, name: String::new(), address: 0 }))
}

fn export_names(
    caller: &mut Guest<'_>,
    provider: SymbolProvider,
    filter: fn(&ExternType) -> bool,
) -> Vec<String> {
    let module = provider.instance.module(&*caller);
    let symbols = module.exports().filter(|it| !it.name().starts_with(HOST_PREFIX));
    symbols.filter(|it| filter(&it.ty())).map(|it| it.name().to_owned()).collect()
}
