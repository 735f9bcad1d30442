//! The functions that count, find and describe variables and categories. There are no events, event
//! sources, enumerations or nested categories, as the standard allows.

use super::catalog::{CATEGORIES, CONTROL_VARIABLES, Description, PERFORMANCE_VARIABLES};
use super::state;
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::memory::RankMemory;

pub const TABLE: HandlerTable = handlers! {
    MPI_T_cvar_get_num => Now(|cx, args| write_count(cx, args.num_cvar, CONTROL_VARIABLES.len())),
    MPI_T_cvar_get_info => Now(control_info),
    MPI_T_cvar_get_index => Now(control_index),
    MPI_T_pvar_get_num
        => Now(|cx, args| write_count(cx, args.num_pvar, PERFORMANCE_VARIABLES.len())),
    MPI_T_pvar_get_info => Now(performance_info),
    MPI_T_pvar_get_index => Now(performance_index),
    MPI_T_category_get_num => Now(|cx, args| write_count(cx, args.num_cat, CATEGORIES.len())),
    MPI_T_category_changed => Now(|cx, args| write_count(cx, args.update_number, 0)),
    MPI_T_category_get_info => Now(category_info),
    MPI_T_category_get_index => Now(category_index),
    MPI_T_category_get_cvars => Now(|cx, args| category_members(cx, args, control_members)),
    MPI_T_category_get_pvars => Now(|cx, args| category_members(cx, args, performance_members)),
    MPI_T_category_get_categories | MPI_T_category_get_events
        => Now(|cx, args| category_members(cx, args, |_| Vec::new())),
    MPI_T_category_get_num_events => Now(category_event_count),
    MPI_T_enum_get_info | MPI_T_enum_get_item | MPI_T_event_handle_free
    | MPI_T_event_handle_get_info | MPI_T_event_handle_set_info | MPI_T_event_register_callback
    | MPI_T_event_callback_get_info | MPI_T_event_callback_set_info
    | MPI_T_event_set_dropped_handler | MPI_T_event_read | MPI_T_event_copy
    | MPI_T_event_get_source | MPI_T_event_get_timestamp
        => Now(|cx, _| reject(cx, c::MPI_T_ERR_INVALID_HANDLE)),
    MPI_T_source_get_num => Now(|cx, args| write_count(cx, args.num_sources, 0)),
    MPI_T_source_get_info | MPI_T_source_get_timestamp | MPI_T_event_get_info
    | MPI_T_event_handle_alloc => Now(|cx, _| reject(cx, c::MPI_T_ERR_INVALID_INDEX)),
    MPI_T_event_get_num => Now(|cx, args| write_count(cx, args.num_events, 0)),
    MPI_T_event_get_index => Now(|cx, _| reject(cx, c::MPI_T_ERR_INVALID_NAME)),
};

/// No name in the catalog is longer.
const MAX_NAME_BYTES: usize = 64;

fn reject(cx: &mut CallContext<'_>, code: i32) -> Result<()> {
    state(cx)?;
    Err(MpiError::Code(code))
}

fn write_count(cx: &mut CallContext<'_>, at: u32, count: usize) -> Result<()> {
    state(cx)?;
    cx.memory().write_i32(at, int(count))
}

/// Converts a count or an index of the catalog, or the size of a group.
pub fn int(number: usize) -> i32 {
    i32::try_from(number).expect("the catalog and groups have fewer than 2^31 entries")
}

/// Checks an index into a list of the catalog.
pub fn checked_index<T>(cx: &mut CallContext<'_>, list: &[T], index: i32) -> Result<usize> {
    state(cx)?;
    let index = usize::try_from(index).ok().filter(|index| *index < list.len());
    index.ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_INDEX))
}

/// Returns a string through a buffer and a pointer to its length.
/// The length includes the NUL. Without a buffer, or with a length of 0, only the length is set.
fn write_text(memory: &RankMemory, buffer: u32, length: u32, text: &str) -> Result<()> {
    if length == 0 {
        return Ok(());
    }
    let mut written = text.len() + 1;
    let capacity = usize::try_from(memory.read_i32(length)?).unwrap_or(0);
    if buffer != 0 && capacity > 0 {
        memory.write_string(buffer, text.as_bytes(), capacity)?;
        written = written.min(capacity);
    }
    memory.write_i32(length, int(written))
}

/// Writes values to their addresses, except to those that are null.
fn write_outputs<const N: usize>(
    memory: &RankMemory,
    addresses: [u32; N],
    values: [i32; N],
) -> Result<()> {
    let outputs = addresses.into_iter().zip(values);
    outputs.filter(|(at, _)| *at != 0).try_for_each(|(at, value)| memory.write_i32(at, value))
}

/// Writes the index of the entry whose name is stored at `name`. `names` has `None` for entries
/// that are not eligible.
fn write_index(
    cx: &mut CallContext<'_>,
    name: u32,
    output: u32,
    mut names: impl Iterator<Item = Option<&'static str>>,
) -> Result<()> {
    state(cx)?;
    if name == 0 {
        return Err(MpiError::Code(c::MPI_T_ERR_INVALID));
    }
    let wanted = cx.memory().read_string(name, MAX_NAME_BYTES)?.unwrap_or_default();
    let index = names.position(|name| name.is_some_and(|name| name.as_bytes() == wanted));
    let index = index.ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_NAME))?;
    cx.memory().write_i32(output, int(index))
}

fn control_info(cx: &mut CallContext<'_>, args: MPI_T_cvar_get_info) -> Result<()> {
    let variable = &CONTROL_VARIABLES[checked_index(cx, CONTROL_VARIABLES, args.cvar_index)?];
    let memory = cx.memory();
    write_text(memory, args.name, args.name_len, variable.description.name)?;
    let properties = [c::MPI_T_VERBOSITY_USER_BASIC, c::MPI_INT, c::MPI_T_ENUM_NULL];
    let outputs = [args.verbosity, args.datatype, args.enumtype];
    write_outputs(memory, outputs, properties)?;
    write_text(memory, args.desc, args.desc_len, variable.description.text)?;
    let outputs = [args.bind, args.scope];
    write_outputs(memory, outputs, [c::MPI_T_BIND_NO_OBJECT, c::MPI_T_SCOPE_CONSTANT])
}

fn control_index(cx: &mut CallContext<'_>, args: MPI_T_cvar_get_index) -> Result<()> {
    let names = CONTROL_VARIABLES.iter().map(|it| Some(it.description.name));
    write_index(cx, args.name, args.cvar_index, names)
}

fn performance_info(cx: &mut CallContext<'_>, args: MPI_T_pvar_get_info) -> Result<()> {
    let variable =
        &PERFORMANCE_VARIABLES[checked_index(cx, PERFORMANCE_VARIABLES, args.pvar_index)?];
    let memory = cx.memory();
    let is_level = variable.is_level();
    let datatype = if is_level { c::MPI_UNSIGNED } else { c::MPI_UNSIGNED_LONG_LONG };
    let bind =
        if variable.by_destination { c::MPI_T_BIND_MPI_COMM } else { c::MPI_T_BIND_NO_OBJECT };
    write_text(memory, args.name, args.name_len, variable.description.name)?;
    let properties =
        [c::MPI_T_VERBOSITY_USER_BASIC, variable.class(), datatype, c::MPI_T_ENUM_NULL];
    let outputs = [args.verbosity, args.var_class, args.datatype, args.enumtype];
    write_outputs(memory, outputs, properties)?;
    write_text(memory, args.desc, args.desc_len, variable.description.text)?;
    let (read_only, continuous, atomic) = (is_level, is_level, !is_level);
    let outputs = [args.bind, args.readonly, args.continuous, args.atomic];
    write_outputs(memory, outputs, [bind, read_only.into(), continuous.into(), atomic.into()])
}

fn performance_index(cx: &mut CallContext<'_>, args: MPI_T_pvar_get_index) -> Result<()> {
    let all = PERFORMANCE_VARIABLES.iter();
    let names = all.map(|it| (it.class() == args.var_class).then_some(it.description.name));
    write_index(cx, args.name, args.pvar_index, names)
}

fn members<'a>(all: impl Iterator<Item = &'a Description>, category: usize) -> Vec<i64> {
    (0..).zip(all).filter(|(_, it)| it.category == category).map(|(index, _)| index).collect()
}

fn control_members(category: usize) -> Vec<i64> {
    members(CONTROL_VARIABLES.iter().map(|it| &it.description), category)
}

fn performance_members(category: usize) -> Vec<i64> {
    members(PERFORMANCE_VARIABLES.iter().map(|it| &it.description), category)
}

fn category_info(cx: &mut CallContext<'_>, args: MPI_T_category_get_info) -> Result<()> {
    let category = checked_index(cx, &CATEGORIES, args.cat_index)?;
    let (name, text) = CATEGORIES[category];
    write_text(cx.memory(), args.name, args.name_len, name)?;
    write_text(cx.memory(), args.desc, args.desc_len, text)?;
    let counts = [control_members(category).len(), performance_members(category).len(), 0];
    let outputs = [args.num_cvars, args.num_pvars, args.num_categories];
    write_outputs(cx.memory(), outputs, counts.map(int))
}

fn category_index(cx: &mut CallContext<'_>, args: MPI_T_category_get_index) -> Result<()> {
    write_index(cx, args.name, args.cat_index, CATEGORIES.iter().map(|(name, _)| Some(*name)))
}

fn category_members(
    cx: &mut CallContext<'_>,
    args: MPI_T_category_get_cvars,
    members_of: fn(usize) -> Vec<i64>,
) -> Result<()> {
    let mut members = members_of(checked_index(cx, &CATEGORIES, args.cat_index)?);
    let capacity = usize::try_from(args.len).or(Err(MpiError::Code(c::MPI_T_ERR_INVALID)))?;
    members.truncate(capacity);
    if !members.is_empty() && args.indices == 0 {
        return Err(MpiError::Code(c::MPI_T_ERR_INVALID));
    }
    cx.memory().write_array(args.indices, &members, false)
}

fn category_event_count(
    cx: &mut CallContext<'_>,
    args: MPI_T_category_get_num_events,
) -> Result<()> {
    checked_index(cx, &CATEGORIES, args.cat_index)?;
    write_count(cx, args.num_events, 0)
}
