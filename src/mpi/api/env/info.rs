//! Info objects, which are ordered maps of hints.

use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::api::rank::MpiRank;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::handles::HandleTable;
pub use crate::hints::InfoHints;

pub const TABLE: HandlerTable = handlers! {
    MPI_Info_create => Now(create),
    MPI_Info_create_env => Now(create_env),
    MPI_Info_dup => Now(dup),
    MPI_Info_free => Now(free),
    MPI_Info_set => Now(set),
    MPI_Info_delete => Now(delete),
    MPI_Info_get => Now(get),
    MPI_Info_get_string => Now(get_string),
    MPI_Info_get_valuelen => Now(get_valuelen),
    MPI_Info_get_nkeys => Now(get_nkeys),
    MPI_Info_get_nthkey => Now(get_nthkey),
};

/// The maximum number of keys in one info object.
const MAX_KEYS: usize = 1024;

pub type InfoObjects = HandleTable<InfoHints, 8>;

/// Returns a copy of an info object's hints. `MPI_INFO_NULL` has none.
pub fn hints(cx: &mut CallContext<'_>, handle: i32) -> Result<InfoHints> {
    match handle {
        c::MPI_INFO_NULL => Ok(InfoHints::new()),
        c::MPI_INFO_ENV => Ok(environment_hints(cx)),
        _ => find(cx.rank(), handle).cloned(),
    }
}

/// Creates an info object and writes its handle to `output`.
pub fn write_info(cx: &mut CallContext<'_>, output: u32, hints: InfoHints) -> Result<()> {
    match cx.rank().env.infos.insert(hints) {
        Some(handle) => cx.memory().write_i32(output, handle),
        None => error(c::MPI_ERR_NO_MEM, "too many info objects"),
    }
}

/// Returns the hints of `MPI_INFO_ENV`, which describe how the job was started.
fn environment_hints(cx: &mut CallContext<'_>) -> InfoHints {
    let size = cx.rank().world.group.size().to_string();
    let spawned = cx.rank().dynamic.spawned.as_ref().map(|it| it.process.info.clone());
    let threads = match cx.rank().env.thread_level {
        c::MPI_THREAD_FUNNELED => "MPI_THREAD_FUNNELED",
        c::MPI_THREAD_SERIALIZED => "MPI_THREAD_SERIALIZED",
        c::MPI_THREAD_MULTIPLE => "MPI_THREAD_MULTIPLE",
        _ => "MPI_THREAD_SINGLE",
    };
    let state = cx.state();
    let command = state.call.key.name.to_string();
    let argv = state.args().collect::<Vec<_>>().join(" ");
    let all = [
        ("command", command.as_str()),
        ("argv", &argv),
        ("maxprocs", &size),
        ("arch", "wasm32"),
        ("thread_level", threads),
    ];
    let mut hints: InfoHints = all.map(|(key, value)| (key.into(), value.into())).into();
    let inherited = spawned.into_iter().flatten();
    hints.extend(inherited.map(|(key, value)| (key.into_bytes(), value.into_bytes())));
    hints
}

/// Sets a hint in an info object that the program passed. Does nothing for a predefined handle.
pub fn set_hint(rank: &mut MpiRank, handle: i32, key: &[u8], value: &[u8]) {
    if let Some(hints) = rank.env.infos.get_mut(handle) {
        hints.insert(key.to_vec(), value.to_vec());
    }
}

fn find(rank: &mut MpiRank, handle: i32) -> Result<&mut InfoHints> {
    match rank.env.infos.get_mut(handle) {
        Some(hints) => Ok(hints),
        None => error(c::MPI_ERR_INFO, format!("info object {handle:#x} is invalid or predefined")),
    }
}

fn read_key(cx: &CallContext<'_>, address: u32) -> Result<Vec<u8>> {
    let max = c::MPI_MAX_INFO_KEY.cast_unsigned() as usize - 1;
    match cx.memory().read_string(address, max)? {
        Some(key) if !key.is_empty() => Ok(key),
        _ => error(c::MPI_ERR_INFO_KEY, format!("an info key must be 1 to {max} bytes long")),
    }
}

fn create(cx: &mut CallContext<'_>, args: MPI_Info_create) -> Result<()> {
    write_info(cx, args.info, InfoHints::new())
}

fn create_env(cx: &mut CallContext<'_>, args: MPI_Info_create_env) -> Result<()> {
    let hints = environment_hints(cx);
    write_info(cx, args.info, hints)
}

fn dup(cx: &mut CallContext<'_>, args: MPI_Info_dup) -> Result<()> {
    let copy = match args.info {
        c::MPI_INFO_NULL => return error(c::MPI_ERR_INFO, "MPI_INFO_NULL cannot be duplicated"),
        handle => hints(cx, handle)?,
    };
    write_info(cx, args.newinfo, copy)
}

fn free(cx: &mut CallContext<'_>, args: MPI_Info_free) -> Result<()> {
    let handle = cx.memory().read_i32(args.info)?;
    find(cx.rank(), handle)?;
    cx.rank().env.infos.remove(handle);
    cx.memory().write_i32(args.info, c::MPI_INFO_NULL)
}

fn set(cx: &mut CallContext<'_>, args: MPI_Info_set) -> Result<()> {
    find(cx.rank(), args.info)?;
    let key = read_key(cx, args.key)?;
    let max = c::MPI_MAX_INFO_VAL.cast_unsigned() as usize - 1;
    let value = match args.value {
        0 => return error(c::MPI_ERR_INFO_VALUE, "`value` is a null pointer"),
        address => cx.memory().read_string(address, max)?,
    };
    let Some(value) = value else {
        return error(c::MPI_ERR_INFO_VALUE, format!("the info value is longer than {max} bytes"));
    };
    let hints = find(cx.rank(), args.info)?;
    if hints.len() >= MAX_KEYS && !hints.contains_key(&key) {
        return error(c::MPI_ERR_NO_MEM, format!("too many keys (the maximum is {MAX_KEYS})"));
    }
    hints.insert(key, value);
    Ok(())
}

fn delete(cx: &mut CallContext<'_>, args: MPI_Info_delete) -> Result<()> {
    find(cx.rank(), args.info)?;
    let key = read_key(cx, args.key)?;
    match find(cx.rank(), args.info)?.shift_remove(&key) {
        Some(_) => Ok(()),
        None => error(c::MPI_ERR_INFO_NOKEY, "the info object has no such key"),
    }
}

fn lookup_value(cx: &mut CallContext<'_>, info: i32, key: u32) -> Result<Option<Vec<u8>>> {
    let hints = info_arg(cx, info)?;
    let key = read_key(cx, key)?;
    Ok(hints.get(&key).cloned())
}

fn info_arg(cx: &mut CallContext<'_>, info: i32) -> Result<InfoHints> {
    match info {
        c::MPI_INFO_NULL => error(c::MPI_ERR_INFO, "MPI_INFO_NULL has no keys"),
        handle => hints(cx, handle),
    }
}

/// `valuelen` excludes the terminating NUL, which is also written.
fn get(cx: &mut CallContext<'_>, args: MPI_Info_get) -> Result<()> {
    let value = lookup_value(cx, args.info, args.key)?;
    let Ok(capacity) = usize::try_from(args.valuelen) else {
        return error(c::MPI_ERR_ARG, "`valuelen` is negative");
    };
    if let Some(value) = &value {
        cx.memory().write_string(args.value, value, capacity + 1)?;
    }
    cx.memory().write_i32(args.flag, i32::from(value.is_some()))
}

/// `*buflen` includes the terminating NUL. If it is 0, only the required length is returned.
fn get_string(cx: &mut CallContext<'_>, args: MPI_Info_get_string) -> Result<()> {
    let value = lookup_value(cx, args.info, args.key)?;
    let Ok(capacity) = usize::try_from(cx.memory().read_i32(args.buflen)?) else {
        return error(c::MPI_ERR_ARG, "`buflen` is negative");
    };
    if let Some(value) = &value {
        if capacity > 0 {
            cx.memory().write_string(args.value, value, capacity)?;
        }
        let needed = i32::try_from(value.len() + 1).unwrap_or(i32::MAX);
        cx.memory().write_i32(args.buflen, needed)?;
    }
    cx.memory().write_i32(args.flag, i32::from(value.is_some()))
}

fn get_valuelen(cx: &mut CallContext<'_>, args: MPI_Info_get_valuelen) -> Result<()> {
    let value = lookup_value(cx, args.info, args.key)?;
    if let Some(value) = &value {
        let len = i32::try_from(value.len()).unwrap_or(i32::MAX);
        cx.memory().write_i32(args.valuelen, len)?;
    }
    cx.memory().write_i32(args.flag, i32::from(value.is_some()))
}

fn get_nkeys(cx: &mut CallContext<'_>, args: MPI_Info_get_nkeys) -> Result<()> {
    let keys = info_arg(cx, args.info)?.len();
    cx.memory().write_i32(args.nkeys, i32::try_from(keys).unwrap_or(i32::MAX))
}

fn get_nthkey(cx: &mut CallContext<'_>, args: MPI_Info_get_nthkey) -> Result<()> {
    let hints = info_arg(cx, args.info)?;
    let found = usize::try_from(args.n).ok().and_then(|n| hints.keys().nth(n));
    match found {
        Some(key) => {
            let capacity = c::MPI_MAX_INFO_KEY.cast_unsigned() as usize;
            cx.memory().write_string(args.key, key, capacity)
        }
        None => error(c::MPI_ERR_ARG, format!("invalid key index {}", args.n)),
    }
}
