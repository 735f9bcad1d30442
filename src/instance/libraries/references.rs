//! The symbol references of a library whose guest resolves them itself. The search order is the
//! guest's policy; this module only points a reference at the definition that the guest chose.

use std::collections::HashMap;

use faasm_rewrite::libraries::SLOT_PREFIX;
use wasmtime::{AsContextMut, Extern, Func, FuncType, Global, Val};

use super::symbols::table_slot;
use super::{LibraryError, SymbolProvider};
use crate::Guest;

/// An upper bound on the size of a [`SymbolReference`] without its name, in bytes.
const REFERENCE_SIZE: u64 = 200;

/// How a library uses a symbol.
#[derive(Debug, Clone, Copy)]
pub enum ReferenceKind {
    /// A GOT entry with the address of data.
    Data,
    /// A GOT entry with a function pointer.
    Pointer,
    /// A PLT slot, and the function that is called while it is 0.
    Call(Func),
}

#[derive(Debug)]
pub struct SymbolReference {
    pub name: String,
    pub kind: ReferenceKind,
    pub global: Global,
    /// Whether it may stay undefined, because it is weak or the host provides it.
    pub is_optional: bool,
}

/// A function that a library imports from `env`.
pub struct LibraryImport {
    pub function: Func,
    pub is_optional: bool,
}

/// The outcome of [`resolve`]. The values are part of the guest ABI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResolveOutcome {
    Undefined = 0,
    Bound = 1,
    /// A call was bound to a function of another type, and traps when it is made.
    TypeMismatch = 2,
}

/// Records the references of a library that was just instantiated: its GOT entries and its calls.
pub fn record(
    caller: &mut Guest<'_>,
    own: SymbolProvider,
    mut references: Vec<SymbolReference>,
    imports: &HashMap<String, LibraryImport>,
) -> Result<Vec<SymbolReference>, LibraryError> {
    let module = own.instance.module(&*caller).clone();
    for export in module.exports() {
        let Some(name) = export.name().strip_prefix(SLOT_PREFIX) else { continue };
        let Some(Extern::Global(global)) = own.export(caller, export.name()) else { continue };
        let (function, is_optional) = match (own.export(caller, name), imports.get(name)) {
            (Some(Extern::Func(function)), _) => (function, false),
            (_, Some(import)) => (import.function, import.is_optional),
            _ => continue,
        };
        let kind = ReferenceKind::Call(function);
        references.push(SymbolReference { name: name.to_owned(), kind, global, is_optional });
    }
    let size = references.iter().map(|it| REFERENCE_SIZE + it.name.len() as u64).sum();
    if !caller.data_mut().memory_account.charge(size) {
        return Err(LibraryError::OutOfMemory);
    }
    Ok(references)
}

/// Encodes references for the guest. Each is a letter for its kind (`d`, `p` or `c`, in upper case
/// if it is optional), its name and a NUL.
pub fn encode(references: &[SymbolReference]) -> String {
    let mut text = String::new();
    for reference in references {
        let letter = match reference.kind {
            ReferenceKind::Data => 'd',
            ReferenceKind::Pointer => 'p',
            ReferenceKind::Call(_) => 'c',
        };
        text.push(if reference.is_optional { letter.to_ascii_uppercase() } else { letter });
        text.push_str(&reference.name);
        text.push('\0');
    }
    text
}

/// Points a reference at the symbol `name` of `provider`, and leaves it unchanged if there is no
/// such symbol of its kind. Without a provider, it becomes null again.
pub fn resolve(
    caller: &mut Guest<'_>,
    (library, index): (usize, usize),
    provider: Option<SymbolProvider>,
    name: &str,
) -> Result<ResolveOutcome, LibraryError> {
    let loaded = caller.data().libraries.loaded.get(library);
    let reference = loaded.and_then(|it| it.references.get(index));
    let reference = reference.ok_or(LibraryError::UnknownReference)?;
    let (kind, global) = (reference.kind, reference.global);
    let (value, resolution) = match provider {
        None => (0, ResolveOutcome::Undefined),
        Some(provider) => match definition(caller, kind, provider, name)? {
            Some(found) => found,
            None => return Ok(ResolveOutcome::Undefined),
        },
    };
    let set = global.set(caller.as_context_mut(), Val::I32(value.cast_signed()));
    set.map_err(|error| LibraryError::Symbol(name.to_owned(), error))?;
    Ok(resolution)
}

/// Returns the value with which a reference of this kind refers to a symbol.
fn definition(
    caller: &mut Guest<'_>,
    kind: ReferenceKind,
    provider: SymbolProvider,
    name: &str,
) -> Result<Option<(u32, ResolveOutcome)>, LibraryError> {
    let is_program = provider.library.is_none();
    Ok(match (kind, provider.export(caller, name)) {
        (ReferenceKind::Data, Some(Extern::Global(global))) => {
            provider.address(caller, global).map(|address| (address, ResolveOutcome::Bound))
        }
        (ReferenceKind::Pointer, Some(Extern::Func(function))) => {
            Some((table_slot(caller, function, is_program)?, ResolveOutcome::Bound))
        }
        (ReferenceKind::Call(direct), Some(Extern::Func(function))) => {
            if direct.to_raw(caller.as_context_mut()) == function.to_raw(caller.as_context_mut()) {
                return Ok(Some((0, ResolveOutcome::Bound)));
            }
            let resolution = match FuncType::eq(&direct.ty(&*caller), &function.ty(&*caller)) {
                true => ResolveOutcome::Bound,
                false => ResolveOutcome::TypeMismatch,
            };
            Some((table_slot(caller, function, is_program)?, resolution))
        }
        _ => None,
    })
}
