//! Imports of module `faasm` on which the SDK builds `dlopen` and related functions. The guest
//! itself reads the library's file, locates its dependencies and calls its constructors.

use faasm_types::errno::Errno;
use wasmtime::{Linker, Result};

use super::{guest, imports};
use crate::libraries::{
    self, BindOptions, LibraryError, LibraryResult, LinkedObject, MAX_LIBRARY_SIZE, SymbolScope,
};
use crate::{Guest, InstanceState};

/// The maximum length of a symbol name, in bytes. Mangled C++ template names can be very long.
const MAX_SYMBOL_LEN: u32 = 16 << 10;
/// The maximum length of an error message, in bytes.
const MAX_ERROR_LEN: usize = 1000;
/// The maximum number of direct dependencies of a library.
const MAX_DEPENDENCIES: u32 = 256;
/// Flag of `library_bind`: an undefined function is an error only when it is called.
const LAZY: u32 = 1;
/// Flag of `library_bind`: the guest binds the symbols afterwards, with `library_resolve`.
const GUEST_RESOLVES: u32 = 2;
/// Identifies the program where a library is expected.
const PROGRAM: i32 = -1;
/// Special scopes of `library_find`. Non-negative values identify a library.
const RTLD_DEFAULT: i32 = -1;
const RTLD_NEXT: i32 = -2;

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "faasm", |caller| {
        async "library_load"(at: u32, len: u32, into: u32) -> i32 => {
            let loaded = match read_library(&mut caller, at, len).await? {
                Ok(bytes) => {
                    let loaded = libraries::load(&mut caller, bytes).await?;
                    caller.data_mut().memory_account.discharge(len.into());
                    loaded
                }
                Err(reason) => Err(reason),
            };
            let library = return_code(&mut caller, loaded)?;
            if library >= 0 {
                write_requirements(&mut caller, library.cast_unsigned(), into)?;
            }
            Ok(library)
        };
        async "library_renew"(library: u32, at: u32, len: u32) -> i32 => {
            let same = match read_library(&mut caller, at, len).await? {
                Ok(bytes) => {
                    let same = libraries::reset_data(&mut caller, library as usize, bytes).await?;
                    caller.data_mut().memory_account.discharge(len.into());
                    same
                }
                Err(_) => false,
            };
            Ok(if same { 0 } else { Errno::Stale.code() })
        };
        async "library_bind"(
            library: u32, memory: u32, needed: u32, count: u32, flags: u32, into: u32,
        ) -> i32 => bind(&mut caller, (library, memory, needed, count, flags, into)).await;
        sync "library_share"(library: u32, is_open: u32) -> () => {
            match is_open {
                0 => caller.data_mut().libraries.make_local(library as usize),
                _ => caller.data_mut().libraries.make_global(library as usize),
            }
            Ok(())
        };
        sync "library_link"(at: u32, len: u32) -> () => link(&mut caller, at, len);
        sync "library_needed"(library: u32, into: u32, capacity: u32) -> i32 =>
            write_dependencies(&mut caller, library, into, capacity);
        sync "library_references"(library: u32, into: u32, capacity: u32) -> i32 => {
            match caller.data().libraries.encoded_references(library as usize) {
                Some(references) => write_truncated(&mut caller, &references, into, capacity),
                None => Ok(Errno::Inval.code()),
            }
        };
        sync "library_resolve"(library: u32, index: u32, object: i32, at: u32, len: u32) -> i32 =>
            resolve(&mut caller, (library as usize, index as usize), object, at, len);
        sync "library_find"(scope: i32, at: u32, len: u32) -> i64 => {
            let scope = match scope {
                RTLD_DEFAULT => SymbolScope::Global,
                RTLD_NEXT => SymbolScope::Next,
                library => SymbolScope::Library(library as usize),
            };
            find(&mut caller, scope, at, len)
        };
        sync "library_symbol"(object: i32, at: u32, len: u32) -> i64 => {
            match linked_object(object) {
                Some(object) => find(&mut caller, SymbolScope::Object(object), at, len),
                None => Ok(-1),
            }
        };
        sync "library_caller"() -> i32 => {
            let library = libraries::calling_library(&caller);
            Ok(library.and_then(|it| i32::try_from(it).ok()).unwrap_or(PROGRAM))
        };
        sync "library_about"(address: u32, info: u32, into: u32, capacity: u32) -> i32 =>
            describe_address(&mut caller, address, info, into, capacity);
        sync "library_said"(into: u32, capacity: u32) -> i32 => {
            let message = std::mem::take(&mut caller.data_mut().libraries.last_error);
            write_truncated(&mut caller, &message, into, capacity)
        };
    });
    Ok(())
}

fn link(caller: &mut Guest<'_>, ptr: u32, len: u32) -> Result<()> {
    let name = guest::read(caller, ptr, len.min(MAX_SYMBOL_LEN))?;
    if caller.data_mut().memory_account.charge(name.len() as u64 + 100) {
        let name = String::from_utf8_lossy(&name).into_owned();
        caller.data_mut().libraries.prefer_program_symbol(name);
    }
    Ok(())
}

/// Writes the NUL-terminated names of a library's dependencies.
fn write_dependencies(
    caller: &mut Guest<'_>,
    library: u32,
    into: u32,
    capacity: u32,
) -> Result<i32> {
    let needs = caller.data().libraries.requirements(library as usize);
    let names =
        needs.map(|it| it.dependencies.iter().flat_map(|name| [name, "\0"]).collect::<String>());
    write_truncated(caller, &names.unwrap_or_default(), into, capacity)
}

/// Returns `None` for the other negative numbers, which stand for no object.
fn linked_object(object: i32) -> Option<LinkedObject> {
    match object {
        PROGRAM => Some(LinkedObject::Program),
        library => usize::try_from(library).ok().map(LinkedObject::Library),
    }
}

fn resolve(
    caller: &mut Guest<'_>,
    reference: (usize, usize),
    object: i32,
    ptr: u32,
    len: u32,
) -> Result<i32> {
    let name = guest::read(caller, ptr, len.min(MAX_SYMBOL_LEN))?;
    let name = String::from_utf8_lossy(&name);
    let resolved = libraries::resolve(caller, reference, linked_object(object), &name);
    return_code(caller, resolved.map(|resolution| resolution as i32))
}

/// Returns the address of a symbol, or -1 if it is not defined.
fn find(caller: &mut Guest<'_>, scope: SymbolScope, ptr: u32, len: u32) -> Result<i64> {
    let name = guest::read(caller, ptr, len.min(MAX_SYMBOL_LEN))?;
    let found = match std::str::from_utf8(&name) {
        Ok(name) => libraries::find(caller, scope, name),
        Err(_) => Ok(None),
    };
    match found {
        Ok(pointer) => Ok(pointer.map_or(-1, i64::from)),
        Err(reason) => return_code::<usize>(caller, Err(reason)).map(i64::from),
    }
}

/// Writes the library, address and name of the symbol at an address, for `dladdr`.
fn describe_address(
    caller: &mut Guest<'_>,
    address: u32,
    info: u32,
    into: u32,
    capacity: u32,
) -> Result<i32> {
    let Ok(Some(found)) = libraries::symbol_at(caller, address) else { return Ok(-1) };
    let library = found.library.and_then(|it| u32::try_from(it).ok()).unwrap_or(u32::MAX);
    guest::write_u32(caller, info, library)?;
    guest::write_u32(caller, info.wrapping_add(4), found.address)?;
    write_truncated(caller, &found.name, into, capacity)
}

/// Copies a library out of the guest. On success, `len` bytes are charged to the memory budget, and
/// the caller must discharge them.
async fn read_library(caller: &mut Guest<'_>, ptr: u32, len: u32) -> LibraryResult<Vec<u8>> {
    if len as usize > MAX_LIBRARY_SIZE {
        return Ok(Err(LibraryError::TooLarge(MAX_LIBRARY_SIZE)));
    }
    if !caller.data_mut().charge_memory(len.into()).await {
        return Ok(Err(LibraryError::OutOfMemory));
    }
    guest::read_large(caller, ptr, len).await.map(Ok)
}

async fn bind(
    caller: &mut Guest<'_>,
    (library, memory, needed, count, flags, into): (u32, u32, u32, u32, u32, u32),
) -> Result<i32> {
    let mut dependencies = Vec::new();
    for index in 0..count.min(MAX_DEPENDENCIES) {
        dependencies.push(guest::read_u32(caller, needed.wrapping_add(4 * index))? as usize);
    }
    let options = BindOptions {
        library: library as usize,
        memory_base: memory,
        dependencies,
        lazy: flags & LAZY != 0,
        guest_resolves: flags & GUEST_RESOLVES != 0,
    };
    match libraries::bind(caller, options).await? {
        Ok(entries) => {
            guest::write_u32(caller, into, entries.relocations)?;
            guest::write_u32(caller, into.wrapping_add(4), entries.constructors)?;
            Ok(0)
        }
        Err(reason) => return_code::<usize>(caller, Err(reason)),
    }
}

/// Writes the size and alignment of a library's data, and the total length of the names of its
/// dependencies.
fn write_requirements(caller: &mut Guest<'_>, library: u32, into: u32) -> Result<()> {
    let Some(needs) = caller.data().libraries.requirements(library as usize) else { return Ok(()) };
    let names: usize = needs.dependencies.iter().map(|name| name.len() + 1).sum();
    let fields = [needs.memory_size, needs.memory_align, u32::try_from(names).unwrap_or(u32::MAX)];
    let bytes: Vec<u8> = fields.iter().flat_map(|it| it.to_le_bytes()).collect();
    guest::write(caller, into, &bytes)
}

/// Returns the number, or an error code. The error message is kept for `library_said`.
fn return_code<T: TryInto<i32>>(
    caller: &mut Guest<'_>,
    result: Result<T, LibraryError>,
) -> Result<i32> {
    match result {
        Ok(number) => Ok(number.try_into().unwrap_or(i32::MAX)),
        Err(error) => {
            let mut reason = error.to_string();
            reason.truncate(reason.floor_char_boundary(MAX_ERROR_LEN));
            caller.data_mut().libraries.last_error = reason;
            Ok(Errno::Inval.code())
        }
    }
}

/// Writes as much of `text` as fits, and returns its full length.
fn write_truncated(caller: &mut Guest<'_>, text: &str, into: u32, capacity: u32) -> Result<i32> {
    let part = text.as_bytes().get(..capacity as usize).unwrap_or(text.as_bytes());
    guest::write(caller, into, part)?;
    Ok(i32::try_from(text.len()).unwrap_or(i32::MAX))
}
