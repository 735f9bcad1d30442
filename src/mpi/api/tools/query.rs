//! The functions that count, find and describe variables and categories. There are no events, event
//! sources, enumerations or nested categories, as the standard allows.

use super::catalog::{CATEGORIES, CONTROL_VARIABLES, Description, PERFORMANCE_VARIABLES};
use super::state;
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::dispatch::HandlerTable;
use crate::dispatch::MpiHandler::{self, Now};
use crate::error::{MpiError, Result};
use crate::memory::RankMemory;

pub const TABLE: HandlerTable = &[
    ("MPI_T_cvar_get_num", Now(|cx, args| write_count(cx, args.ptr(0), CONTROL_VARIABLES.len()))),
    ("MPI_T_cvar_get_info", Now(control_info)),
    ("MPI_T_cvar_get_index", Now(control_index)),
    (
        "MPI_T_pvar_get_num",
        Now(|cx, args| write_count(cx, args.ptr(0), PERFORMANCE_VARIABLES.len())),
    ),
    ("MPI_T_pvar_get_info", Now(performance_info)),
    ("MPI_T_pvar_get_index", Now(performance_index)),
    ("MPI_T_category_get_num", Now(|cx, args| write_count(cx, args.ptr(0), CATEGORIES.len()))),
    ("MPI_T_category_changed", ZERO),
    ("MPI_T_category_get_info", Now(category_info)),
    ("MPI_T_category_get_index", Now(category_index)),
    ("MPI_T_category_get_cvars", Now(|cx, args| category_members(cx, args, control_members))),
    ("MPI_T_category_get_pvars", Now(|cx, args| category_members(cx, args, performance_members))),
    ("MPI_T_category_get_categories", Now(|cx, args| category_members(cx, args, |_| Vec::new()))),
    ("MPI_T_category_get_events", Now(|cx, args| category_members(cx, args, |_| Vec::new()))),
    ("MPI_T_category_get_num_events", Now(category_event_count)),
    ("MPI_T_enum_get_info", INVALID_HANDLE),
    ("MPI_T_enum_get_item", INVALID_HANDLE),
    ("MPI_T_source_get_num", ZERO),
    ("MPI_T_source_get_info", INVALID_INDEX),
    ("MPI_T_source_get_timestamp", INVALID_INDEX),
    ("MPI_T_event_get_num", ZERO),
    ("MPI_T_event_get_info", INVALID_INDEX),
    ("MPI_T_event_get_index", Now(|cx, _| reject(cx, c::MPI_T_ERR_INVALID_NAME))),
    ("MPI_T_event_handle_alloc", INVALID_INDEX),
    ("MPI_T_event_handle_free", INVALID_HANDLE),
    ("MPI_T_event_handle_get_info", INVALID_HANDLE),
    ("MPI_T_event_handle_set_info", INVALID_HANDLE),
    ("MPI_T_event_register_callback", INVALID_HANDLE),
    ("MPI_T_event_callback_get_info", INVALID_HANDLE),
    ("MPI_T_event_callback_set_info", INVALID_HANDLE),
    ("MPI_T_event_set_dropped_handler", INVALID_HANDLE),
    ("MPI_T_event_read", INVALID_HANDLE),
    ("MPI_T_event_copy", INVALID_HANDLE),
    ("MPI_T_event_get_source", INVALID_HANDLE),
    ("MPI_T_event_get_timestamp", INVALID_HANDLE),
];

const ZERO: MpiHandler = Now(|cx, args| write_count(cx, args.ptr(0), 0));
const INVALID_INDEX: MpiHandler = Now(|cx, _| reject(cx, c::MPI_T_ERR_INVALID_INDEX));
const INVALID_HANDLE: MpiHandler = Now(|cx, _| reject(cx, c::MPI_T_ERR_INVALID_HANDLE));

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

/// Returns a string through the buffer that is argument `first`, and the length that follows it.
/// The length includes the NUL. Without a buffer, or with a length of 0, only the length is set.
fn write_text(memory: &RankMemory, args: &CallArguments, first: usize, text: &str) -> Result<()> {
    let (buffer, length) = (args.ptr(first), args.ptr(first + 1));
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

/// Writes values to the arguments from `first` on, except to those that are null.
fn write_outputs(
    memory: &RankMemory,
    args: &CallArguments,
    first: usize,
    values: &[i32],
) -> Result<()> {
    let outputs = (first..).map(|index| args.ptr(index)).zip(values);
    outputs.filter(|(at, _)| *at != 0).try_for_each(|(at, value)| memory.write_i32(at, *value))
}

/// Writes the index of the entry whose name is the first argument. `names` has `None` for entries
/// that are not eligible.
fn write_index(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    output: usize,
    mut names: impl Iterator<Item = Option<&'static str>>,
) -> Result<()> {
    state(cx)?;
    if args.ptr(0) == 0 {
        return Err(MpiError::Code(c::MPI_T_ERR_INVALID));
    }
    let wanted = cx.memory().read_string(args.ptr(0), MAX_NAME_BYTES)?.unwrap_or_default();
    let index = names.position(|name| name.is_some_and(|name| name.as_bytes() == wanted));
    let index = index.ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_NAME))?;
    cx.memory().write_i32(args.ptr(output), int(index))
}

fn control_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let variable = &CONTROL_VARIABLES[checked_index(cx, CONTROL_VARIABLES, args.i32(0))?];
    let memory = cx.memory();
    write_text(memory, args, 1, variable.description.name)?;
    let properties = [c::MPI_T_VERBOSITY_USER_BASIC, c::MPI_INT, c::MPI_T_ENUM_NULL];
    write_outputs(memory, args, 3, &properties)?;
    write_text(memory, args, 6, variable.description.text)?;
    write_outputs(memory, args, 8, &[c::MPI_T_BIND_NO_OBJECT, c::MPI_T_SCOPE_CONSTANT])
}

fn control_index(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    write_index(cx, args, 1, CONTROL_VARIABLES.iter().map(|it| Some(it.description.name)))
}

fn performance_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let variable = &PERFORMANCE_VARIABLES[checked_index(cx, PERFORMANCE_VARIABLES, args.i32(0))?];
    let memory = cx.memory();
    let is_level = variable.is_level();
    let datatype = if is_level { c::MPI_UNSIGNED } else { c::MPI_UNSIGNED_LONG_LONG };
    let bind =
        if variable.by_destination { c::MPI_T_BIND_MPI_COMM } else { c::MPI_T_BIND_NO_OBJECT };
    write_text(memory, args, 1, variable.description.name)?;
    let properties =
        [c::MPI_T_VERBOSITY_USER_BASIC, variable.class(), datatype, c::MPI_T_ENUM_NULL];
    write_outputs(memory, args, 3, &properties)?;
    write_text(memory, args, 7, variable.description.text)?;
    let (read_only, continuous, atomic) = (is_level, is_level, !is_level);
    write_outputs(memory, args, 9, &[bind, read_only.into(), continuous.into(), atomic.into()])
}

fn performance_index(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let all = PERFORMANCE_VARIABLES.iter();
    let names = all.map(|it| (it.class() == args.i32(1)).then_some(it.description.name));
    write_index(cx, args, 2, names)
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

fn category_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let category = checked_index(cx, &CATEGORIES, args.i32(0))?;
    let (name, text) = CATEGORIES[category];
    write_text(cx.memory(), args, 1, name)?;
    write_text(cx.memory(), args, 3, text)?;
    let counts = [control_members(category).len(), performance_members(category).len(), 0];
    write_outputs(cx.memory(), args, 5, &counts.map(int))
}

fn category_index(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    write_index(cx, args, 1, CATEGORIES.iter().map(|(name, _)| Some(*name)))
}

fn category_members(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
    members_of: fn(usize) -> Vec<i64>,
) -> Result<()> {
    let mut members = members_of(checked_index(cx, &CATEGORIES, args.i32(0))?);
    let capacity = usize::try_from(args.i32(1)).or(Err(MpiError::Code(c::MPI_T_ERR_INVALID)))?;
    members.truncate(capacity);
    if !members.is_empty() && args.ptr(2) == 0 {
        return Err(MpiError::Code(c::MPI_T_ERR_INVALID));
    }
    cx.memory().write_array(args.ptr(2), &members, false)
}

fn category_event_count(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    checked_index(cx, &CATEGORIES, args.i32(0))?;
    write_count(cx, args.ptr(1), 0)
}
